//! Regression tests for the disks, addresses, logins and units of etcd hosts.

use std::time::{Duration, Instant};
use std::{fs, thread};

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED, Written, written};
use harness::lab::network::End;
use harness::processes::until;
use harness::versions::ETCD;

const DATA: &str = "/var/lib/etcd/prod";

fn configured(hosts: usize, more: &str) -> Option<Cluster> {
    let on = Cluster::new(Engine::Terraform, hosts)?;
    on.spec(ETCD, &ABC[..hosts], &arguments(more));
    Some(on)
}

/// Adds short timeouts, so that a stuck apply fails soon.
fn arguments(more: &str) -> String {
    format!("{UNPROTECTED}\ntimeouts = {{ create = \"60s\", update = \"150s\" }}\n{more}")
}

/// Adds an address with this prefix to each host, and configures it as the member's address.
fn move_members(on: &Cluster, prefix: &str, more: &str) {
    let addresses = [0, 1, 2].map(|it| {
        on.lab.ssh(it, &format!("ip address replace {prefix}{it}/24 dev host0"));
        format!("address = \"{prefix}{it}\"")
    });
    let members =
        ABC.map(|(key, host)| Written { of_member: &addresses[host], ..written(key, host) });
    on.spec_of(ETCD, &members, &arguments(more));
}

#[test]
fn restores_from_rebooted_survivor() {
    let Some(on) = configured(3, "") else { return };
    on.at.apply();
    on.etcdctl(2, &["put", "fruit", "apple"]);
    // The commit index of a write reaches the disk with the next write, or after up to 100 ms.
    on.etcdctl(2, &["put", "next", "pear"]);
    for host in [2, 1, 0] {
        on.lab.cut_power(host);
    }
    on.lab.start(2);
    let restore = "lost_hosts = [\"a\", \"b\"]\nrestore = { generation = 1, from = \"survivor\" }";
    on.spec(ETCD, &ABC[2..], &arguments(restore));
    on.at.apply_until_clean();
    assert_eq!(on.etcdctl(2, &["get", "fruit"]), "fruit\napple");
}

mod soak {
    use super::*;

    #[test]
    fn names_closed_parent_directory() {
        let Some(on) = configured(1, "data_dir = \"/data/etcd\"") else { return };
        on.lab.ssh(0, "mkdir -m 0700 /data");
        on.at.apply_fails().prints("chmod o+x /data");
        on.lab.ssh(0, "test ! -e /etc/etcd-prod");
    }

    #[test]
    fn destroys_data_on_mount_point() {
        let Some(on) = configured(1, "") else { return };
        on.lab.small_disk(0, DATA, 32_000);
        on.at.apply();
        on.at.destroy();
        on.lab.ssh(0, &format!("test ! -e {DATA}/member && ls {DATA}/*.aside-*"));
    }

    #[test]
    fn leaves_host_without_its_disk() {
        let Some(on) = configured(3, "") else { return };
        on.lab.small_disk(2, DATA, 32_000);
        on.at.apply();
        on.lab.reboot(2);
        on.at.run(&["apply", "-auto-approve"]).prints("not mounted at");
        on.lab.ssh(2, &format!("test ! -e {DATA}/member"));
    }

    #[test]
    fn moves_all_members_to_new_subnet() {
        let Some(on) = configured(3, "") else { return };
        let etcdctl = |address: &str, words: &str| {
            let tls = "--cacert=ca.crt --cert=server.crt --key=server.key";
            let program = format!("/usr/local/lib/ha/etcd/{ETCD}/etcdctl");
            on.lab.ssh(
                0,
                &format!(
                    "cd /etc/etcd-prod && {program} {tls} --endpoints=https://{address}:2379 {words}"
                ),
            )
        };
        move_members(&on, "192.0.2.1", "");
        on.at.apply();
        etcdctl("192.0.2.10", "put fruit apple");
        for (_, host) in ABC {
            on.lab.ssh(host, "ip address flush dev host0 to 192.0.2.0/24");
        }
        move_members(&on, "198.51.100.1", "");
        on.at.apply_fails().prints("the hosts no longer have the addresses of their members");
        move_members(&on, "198.51.100.1", "restore = { generation = 1, from = \"survivor\" }");
        on.at.apply_until_clean();
        assert_eq!(etcdctl("198.51.100.12", "get fruit"), "fruit\napple\n");
    }

    #[test]
    fn names_other_source_address() {
        let Some(on) = configured(3, "") else { return };
        move_members(&on, on.lab.virtual_ip().strip_suffix('0').unwrap(), "");
        on.at.apply_fails().prints("a connects to b from");
        on.lab.ssh(0, &format!("test ! -e {DATA}/member"));
    }

    #[test]
    fn restarts_terminated_member() {
        let Some(on) = configured(1, "") else { return };
        on.at.apply();
        let before = on.pid(0);
        on.lab.ssh(0, &format!("kill {before}"));
        until("the service is restarted", || {
            Some(on.pid(0)).filter(|it| it != "0" && *it != before)
        });
    }

    #[test]
    fn retries_login_of_booting_host() {
        let Some(on) = configured(1, "") else { return };
        let keys = on.lab.hosts[0].root().join("root/.ssh/authorized_keys");
        let content = fs::read(&keys).unwrap();
        // Without the key, the test cannot log in to read the journal.
        on.lab.ssh(
            0,
            "systemd-run --quiet -p StandardOutput=file:/root/journal journalctl -f -n 0 -o cat",
        );
        let journal = on.lab.hosts[0].root().join("root/journal");
        fs::write(&keys, "").unwrap();
        let began = Instant::now();
        thread::scope(|scope| {
            scope.spawn(|| on.at.apply());
            until("sshd rejects a login", || {
                fs::read_to_string(&journal)
                    .ok()?
                    .contains("authenticating user root")
                    .then_some(())
            });
            // About as long as cloud-init takes to install the key.
            thread::sleep(Duration::from_secs(8).saturating_sub(began.elapsed()));
            fs::write(&keys, content).unwrap();
        });
    }

    #[test]
    fn hides_environment_from_other_users() {
        let Some(on) = configured(1, "environment = { TOKEN = \"hunter2\" }") else { return };
        on.at.apply();
        let search =
            "grep -rs TOKEN /etc/systemd/system; systemctl show -p Environment,LimitCORE etcd-prod";
        let seen = String::from_utf8(on.lab.ssh_as("ops", 0, search).stdout).unwrap();
        assert!(!seen.contains("hunter2") && seen.contains("LimitCORE=0"), "{seen}");
    }

    #[test]
    fn backs_up_after_small_revision_bump() {
        let Some(on) = configured(1, "") else { return };
        on.at.apply();
        on.etcdctl(0, &["put", "fruit", "apple"]);
        let snapshot = on.lab.hosts[0].root().join("root/it.db");
        on.etcdctl(0, &["snapshot", "save", snapshot.to_str().unwrap()]);
        let (peer, etcdutl) = (
            format!("https://{}:2380", on.lab.address(0)),
            format!("/usr/local/lib/ha/etcd/{ETCD}/etcdutl"),
        );
        on.lab.ssh(0, &format!(
            "systemctl stop etcd-prod && rm -r {DATA} && {etcdutl} snapshot restore it.db --data-dir {DATA} --name a \
             --initial-cluster a={peer} --initial-advertise-peer-urls {peer} --bump-revision 1000 --mark-compacted && \
             chown -R etcd: {DATA} && systemctl start etcd-prod"
        ));
        until("it serves", || on.try_etcdctl(0, &["get", "fruit"]).ok());
        let backup = r#"resource "ha_etcd_backup" "this" {
      name      = "x"
      cluster   = ha_etcd_cluster.this.access
      schedule  = "0 0 1 1 *"
      retention = { last = 2 }
      directory = "/srv/etcd"
    }"#;
        fs::write(on.at.path("backup.tf"), backup).unwrap();
        on.at.run(&["apply", "-auto-approve", "-refresh=false"]).succeeds();
    }

    #[test]
    fn names_mtu_of_path_that_drops_large_packets() {
        let Some(on) = configured(3, "") else { return };
        // Only one direction is affected, so one host loses its probe and the other one the echo.
        on.lab.limit_mtu(1400, End::Host(0), End::Host(1));
        let mut refused = on.at.apply_fails().prints("`ip link set dev INTERFACE mtu 1400`");
        for (from, to, host) in [("a", "b", 1), ("b", "a", 0)] {
            let address = on.lab.address(host);
            refused = refused
                .prints(&format!("{from} {to} {address}:2380 packets above 1400 bytes are lost"));
        }
        for host in 0..3 {
            // The bridge sees a packet before it is segmented, unless segmentation offload is off.
            on.lab.ssh(
                host,
                &format!("test ! -e {DATA} && ip link set dev host0 mtu 1400 gso_max_segs 1"),
            );
        }
        on.at.apply().never_prints("Network problems");
    }

    #[test]
    fn waits_for_address_that_arrives_after_boot() {
        let Some(on) = configured(1, "") else { return };
        let member = Written { of_member: "address = \"192.0.2.10\"", ..written("a", 0) };
        on.spec_of(ETCD, &[member], &arguments(""));
        let (mut apply, log) =
            (on.at.command(&["apply", "-auto-approve"]), on.at.path("apply.log"));
        apply.env("TF_LOG_PROVIDER", "INFO").env("TF_LOG_PATH", &log);
        thread::scope(|scope| {
            scope.spawn(|| on.at.output("apply", apply).succeeds());
            let waits =
                |text: &String| text.contains("waiting for a to get the address 192.0.2.10");
            until("the apply waits", || fs::read_to_string(&log).ok().filter(waits));
            on.lab.ssh(0, "ip address add 192.0.2.10/24 dev host0");
        });
    }
}
