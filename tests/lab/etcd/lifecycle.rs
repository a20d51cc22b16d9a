//! The lifecycle of an etcd cluster, from bare hosts to its destroy.

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED, Written, written};
use harness::versions::ETCD;

use super::certificates::{Wrong, spoil, yesterday};
use super::client::{Client, WAIT_LIMIT};

/// The longest write pause during a planned change. It is below 150 ms on an idle machine, but the hosts share two cores with another
/// lab of five Kubernetes hosts. The stricter check is that no election takes place.
const PLANNED_OUTAGE: Duration = Duration::from_secs(2);

/// Applies a change, and asserts that it causes no election and no long write pause.
pub(crate) fn planned(on: &Cluster, client: &Client, hosts: &[usize], what: &str) {
    within(PLANNED_OUTAGE, on, client, hosts, what);
}

/// Like [`planned`], for a change that removes members. A removed member keeps listening for a second without responding (etcd v3.6,
/// server/etcdserver/server.go, `stopWithDelay`), so a client that is connected to it waits for its full timeout.
fn planned_leave(on: &Cluster, client: &Client, hosts: &[usize], what: &str) {
    within(WAIT_LIMIT + PLANNED_OUTAGE, on, client, hosts, what);
}

fn within(bound: Duration, on: &Cluster, client: &Client, hosts: &[usize], what: &str) {
    let (since, began) = (SystemTime::now(), Instant::now());
    client.lap();
    on.at.apply_until_clean();
    let lap = client.lap();
    eprintln!("{what}: {:?}, {lap:?}", began.elapsed());
    on.assert_no_election(hosts, since);
    assert!(lap.outage < bound, "{what}: {lap:?}");
}

mod soak {
    use super::*;

    #[test]
    fn creates_and_destroys_with_terraform() {
        let Some(on) = Cluster::new(Engine::Terraform, 5) else { return };
        let all = [0, 1, 2, 3, 4];
        let began = Instant::now();
        on.spec(ETCD, &ABC, "");
        on.at.plan().run.prints("start the initial members a, b, c");
        on.at.apply_until_clean();
        eprintln!("bring-up: {:?}", began.elapsed());
        let client = Client::start(&on, &all);

        on.spec(ETCD, &[&ABC[..], &[("d", 3), ("e", 4)]].concat(), "");
        planned(&on, &client, &all, "from three to five");
        assert_eq!(on.members(4).len(), 5);
        assert!(on.members(4).values().all(|is_learner| !is_learner));

        on.spec(ETCD, &[("a", 0), ("d", 3), ("e", 4)], "");
        planned_leave(&on, &client, &all, "from five to three");
        assert_eq!(on.members(0).len(), 3);
        is_bare(&on, 1);

        on.spec(ETCD, &[("z", 0), ("d", 3), ("e", 4)], "");
        on.at.plan().run.prints("restart etcd on z");
        planned(&on, &client, &all, "a key renamed");
        assert!(on.members(0).contains_key("z"));

        let more = "quota_backend_bytes = 1073741824";
        on.spec(ETCD, &[("z", 0), ("d", 3), ("e", 4)], more);
        planned(&on, &client, &all, "an argument changed");

        certificates_are_renewed(&on, &client);
        imports_after_lost_state(&on, &client);
        changes_address(&on, &client, more);
        machines_die(&on, &client, more);

        eprintln!("{} writes", client.end());
        a_lost_host_does_not_stop_the_end(&on);
    }
}

/// Asserts that an apply replaces invalid certificates, even if no member has a valid one.
fn certificates_are_renewed(on: &Cluster, client: &Client) {
    let all = [0, 3, 4];
    let before = all.map(|it| on.pid(it));
    spoil(on, 0, Wrong::OtherAddress);
    assert!(on.try_etcdctl(0, &["member", "list"]).is_err());
    on.at.plan().run.prints("z: server certificate covers 192.0.2.1 instead of");
    planned(on, client, &all, "one certificate for another address");
    on.members(0);

    spoil(on, 0, Wrong::Expired);
    spoil(on, 3, Wrong::OtherAddress);
    spoil(on, 4, Wrong::OtherCa);
    for host in all {
        assert!(on.try_etcdctl(host, &["member", "list"]).is_err());
    }
    let plan = on.at.plan().run;
    let plan = plan.prints(&format!("z: server certificate expired on {}", yesterday()));
    let plan = plan.prints("d: server certificate covers 192.0.2.1 instead of");
    plan.prints("e: server certificate was signed by another CA");
    planned(on, client, &all, "certificates renewed");
    for host in all {
        on.members(host);
    }
    assert_eq!(all.map(|it| on.pid(it)), before, "nothing restarts");
}

/// Loses the state and imports the cluster. The apply in between must not create a second cluster, and nothing may restart.
fn imports_after_lost_state(on: &Cluster, client: &Client) {
    let all = [0, 3, 4];
    let before = all.map(|it| on.pid(it));
    let state = on.at.path("terraform.tfstate");
    fs::rename(&state, on.at.path("lost.tfstate")).unwrap();
    let command = |host| format!("ha_etcd_cluster.NAME prod@{}", on.lab.address(host));
    on.at.apply_fails().prints("belongs to the etcd_cluster \"prod\"").prints(&command(3));
    assert_eq!(all.map(|it| on.pid(it)), before, "nothing restarts");

    let id = command(4).replace("ha_etcd_cluster.NAME ", "");
    on.at.run(&["import", "ha_etcd_cluster.this", &id]).succeeds().prints("Import successful!");
    on.at.plan_is_empty();
    assert_eq!(all.map(|it| on.pid(it)), before, "nothing restarts");
    eprintln!("a state lost: {:?}", client.lap());
}

fn changes_address(on: &Cluster, client: &Client, more: &str) {
    let other = on.lab.address(3).replace(".13", ".43");
    on.lab.ssh(3, &format!("ip address add {other}/24 dev host0"));
    let of_member = format!("address = \"{other}\"");
    let d = Written { of_member: &of_member, ..written("d", 3) };
    on.spec_of(ETCD, &[written("z", 0), d, written("e", 4)], more);
    on.at.plan().run.prints(&format!("change the peer URL of d to https://{other}:2380"));
    planned(on, client, &[0, 3, 4], "an address changed");
    assert!(on.etcdctl(0, &["member", "list"]).contains(&format!("https://{other}:2379")));
    on.spec(ETCD, &[("z", 0), ("d", 3), ("e", 4)], more);
    planned(on, client, &[0, 3, 4], "and changed back");
}

fn machines_die(on: &Cluster, client: &Client, more: &str) {
    on.lab.cut_power(3);
    on.at.plan().run.prints("d cannot be checked");
    on.spec(ETCD, &[("z", 0), ("b", 1), ("e", 4)], more);
    // The dead host may have been the leader, so an election is allowed here.
    on.at.apply_until_clean();
    assert_eq!(on.members(0).into_keys().collect::<Vec<_>>(), ["b", "e", "z"]);
    eprintln!("a dead host replaced: {:?}", client.lap());

    // A new machine with the same name and address.
    on.lab.cut_power(1);
    on.lab.rebuild(1);
    let refused = on.at.plan().run.prints("b cannot be checked");
    assert!(2 <= refused.text.matches("SHA256:").count(), "{}", refused.text);
    let key = on.host_key(1);
    let b = Written { of_host: &key, ..written("b", 1) };
    on.spec_of(ETCD, &[written("z", 0), b, written("e", 4)], more);
    on.at.apply_until_clean();
    assert_eq!(on.members(1).len(), 3);
    eprintln!("a rebuilt machine: {:?}", client.lap());
    // The new key is now pinned in the state.
    on.spec(ETCD, &[("z", 0), ("b", 1), ("e", 4)], more);
    on.at.apply_until_clean();
}

fn a_lost_host_does_not_stop_the_end(on: &Cluster) {
    let zbe = [("z", 0), ("b", 1), ("e", 4)];
    on.spec(ETCD, &zbe, UNPROTECTED);
    on.at.apply_until_clean();
    on.lab.cut_power(1);
    let refused = on.at.run(&["destroy", "-auto-approve"]).fails();
    refused.prints("the destroy must clean up b, but cannot connect").prints(
        "restore the connection, or add each host that is permanently gone to `lost_hosts`",
    );
    on.spec(ETCD, &zbe, &format!("{UNPROTECTED}\n  lost_hosts = [\"b\"]"));
    on.at.apply_until_clean();
    on.at.destroy().prints("The data of the etcd cluster was kept");
    for host in [0, 4] {
        is_bare(on, host);
    }
}

/// Asserts that the host has no etcd process, unit, configuration, data directory or record.
fn is_bare(on: &Cluster, host: usize) {
    on.lab.ssh(
        host,
        "test ! -e /etc/etcd-prod && test ! -e /etc/systemd/system/etcd-prod.service && \
         test ! -e /var/lib/etcd/prod && ! pgrep -x etcd && test -z \"$(ls /var/lib/ha-agent/records 2>/dev/null)\"",
    );
}
