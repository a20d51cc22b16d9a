//! Tests of clusters in which one host is an emulated machine.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use harness::backend::{Trust, ask};
use harness::engine::Engine;
use harness::guide::blocks;
use harness::lab::Lab;
use harness::lab::program::run;
use harness::lab::stacked::Stacked;
use harness::lab::virtual_machine::{Image, VirtualMachine};
use harness::processes::{until, until_within};
use harness::versions::ETCD;

use super::{GUIDE, RECOVERY};
use crate::load_balancer::front::Front;
use crate::load_balancer::servers::Servers;

/// HAProxy reads all CAs of the system when it starts, which takes a minute under emulation.
const FEW_CAS: &str = "find /etc/ssl/certs -mindepth 1 ! -name 'ISRG*' -delete";

/// Returns the HCL for the hosts h0, h1 and the machine, whose name comes first.
fn hosts(on: &Stacked, machine: &VirtualMachine<'_>) -> String {
    format!(
        r#"hosts = {{ emulated = {{ address = "{}" }}, h0 = {{ address = "{}" }}, h1 = {{ address = "{}" }} }}"#,
        machine.address(),
        on.lab.address(0),
        on.lab.address(1)
    )
}

/// Makes fapolicyd deny all programs below `/usr/local`, except those that `rule` allows, and waits until it does.
fn allow_by_fapolicyd(machine: &VirtualMachine<'_>, rule: &str) {
    let deny = "deny perm=execute all : dir=/usr/local/\nallow perm=any all : all";
    machine.ssh(&format!(
        "cd /etc/fapolicyd/rules.d && echo '{deny}' >90-deny.rules && echo '{rule}' >25-ha.rules &&
        cp /bin/true /usr/local/bin/denied && systemctl reset-failed && systemctl restart fapolicyd &&
        while setpriv --reuid=1 /usr/local/bin/denied; do systemctl is-active fapolicyd || exit; sleep 1; done"
    ));
}

mod soak {
    use super::*;

    #[test]
    fn serves_with_selinux_enforcing() {
        let Some(mut image) = Image::with_selinux() else { return };
        image.setup = Some(format!("{FEW_CAS}\n{}", blocks(GUIDE, "## SELinux", "shell")[0]));
        let Some(lab) = Lab::with_hosts(2) else { return };
        let on = &Stacked::on(lab, Engine::Terraform);
        let mut machine = VirtualMachine::start(&on.lab, &image);
        on.configure_ssh(r#"connect_timeout = "2m""#);
        // Emulation is too slow for an API server, and for the writes of one that runs elsewhere.
        let trust = Trust::new();
        fs::write(on.at.path("ca.crt"), &trust.pem).unwrap();
        let backend = Servers::start(&on.lab, 0, &trust, 1).address(&on.lab, 0);
        let virtual_ip = on.lab.virtual_ip();
        let hosts = hosts(on, &machine);
        on.at.config(&format!(
            r#"locals {{
          {hosts}
        }}
        resource "ha_etcd_cluster" "this" {{
          name               = "prod"
          version            = "{ETCD}"
          members            = {{ for name, host in local.hosts : name => {{ host = host }} }}
          heartbeat_interval = "500ms"
          election_timeout   = "5s"
        }}
        resource "ha_etcd_backup" "this" {{
          name      = "yearly"
          cluster   = ha_etcd_cluster.this.access
          schedule  = "0 0 1 1 *"
          directory = "/srv/etcd"
          retention = {{ last = 2 }}
        }}
        resource "ha_load_balancer" "this" {{
          name         = "prod"
          port         = 6443
          nodes        = {{ for name in ["emulated", "h1"] : name => {{ host = local.hosts[name] }} }}
          backends     = {{ server = "{backend}" }}
          virtual_ip   = {{ address = "{virtual_ip}/24", router_id = 71 }}
          health_check = {{ ca_certificate = file("ca.crt") }}
          depends_on   = [ha_etcd_backup.this]
        }}"#
        ));
        machine.wait_for_boot();
        on.at.apply();
        // From now on, the quorum and the virtual IP depend on the emulated host.
        on.lab.shut_down(1);

        let front = format!("{virtual_ip}:6443").parse().unwrap();
        let serves = |machine: &VirtualMachine<'_>| {
            let limit = Duration::from_mins(5);
            until_within(limit, "an answer at the virtual IP", || ask(front, &trust));
            let cluster = &on;
            until_within(limit, "a write", || {
                cluster.try_etcdctl(0, &["put", "key", "value"]).ok()
            });
            assert_eq!(machine.ssh("getenforce"), "Enforcing\n");
            let log = machine.ssh("cat /var/log/audit/audit.log");
            assert!(log.contains("unit=etcd-prod"), "the audit log is incomplete");
            let ours =
                ["etcd", "kube", "haproxy", "keepalived", "ha-", "/ha/", "-prod", "initrc_t"];
            let denials = log.lines().filter(|line| line.contains("denied"));
            let denials: Vec<_> =
                denials.filter(|line| ours.iter().any(|it| line.contains(it))).collect();
            assert!(denials.is_empty(), "{}", denials.join("\n"));
        };
        serves(&machine);
        eprintln!("{}", machine.ssh("ps -eo label,comm | grep -v kernel_t"));
        machine.reboot();
        serves(&machine);
    }

    #[test]
    fn names_rules_that_apparmor_needs() {
        let Some(mut image) = Image::with_apparmor() else { return };
        image.setup = Some(FEW_CAS.to_owned());
        let Some(on) = &Front::new(Engine::Tofu, 1) else { return };
        let mut machine = VirtualMachine::start(&on.lab, &image);
        let provider = fs::read_to_string(on.at.path("provider.tf")).unwrap();
        on.at.provider(&provider.replace(r#""5s""#, r#""2m""#));
        let node =
            format!("nodes = {{ vm = {{ host = {{ address = {:?} }} }} }}", machine.address());
        let resource = format!("resource \"ha_load_balancer\" \"this\" {{\n{node}\n}}\n");
        fs::write(on.at.path("override.tf"), resource).unwrap();
        on.spec_with(&[], &[0], "");
        machine.wait_for_boot();
        let reload = "apparmor_parser -r /etc/apparmor.d/usr.sbin.haproxy";
        let profile = include_str!("haproxy.apparmor");
        machine
            .ssh(&format!("cat >/etc/apparmor.d/usr.sbin.haproxy <<END\n{profile}END\n{reload}"));

        let local = "/etc/apparmor.d/local/usr.sbin.haproxy";
        let refused = on.at.apply_fails().prints(local).prints(reload);
        let lines = refused.text.lines().map(str::trim);
        let rules: Vec<_> =
            lines.filter(|line| line.starts_with('/') && line.ends_with(',')).collect();
        machine.ssh(&format!("echo '{}' >{local} && {reload}", rules.join("\n")));
        on.at.apply();
        // This change reloads HAProxy.
        on.spec_with(&[], &[0, 1], r#"balance = "source""#);
        on.at.apply();
        on.at.until_healthy(RECOVERY);
        let front = format!("{}:6443", machine.address()).parse().unwrap();
        until("an answer", || ask(front, &on.trust));
        assert_eq!(
            machine.ssh("cat /proc/$(pgrep -nx haproxy)/attr/current"),
            "haproxy (enforce)\n"
        );
    }

    #[test]
    fn names_rule_that_fapolicyd_needs() {
        let Some(mut image) = Image::with_fapolicyd() else { return };
        image.setup = Some(FEW_CAS.to_owned());
        let Some(lab) = Lab::with_hosts(1) else { return };
        let on = &Stacked::on(lab, Engine::Tofu);
        let mut machine = VirtualMachine::start(&on.lab, &image);
        on.configure_ssh(r#"connect_timeout = "2m""#);
        let (address, other) = (machine.address(), on.lab.address(0));
        let virtual_ip = on.lab.virtual_ip();
        on.at.config(&format!(
            r#"locals {{
                 hosts = {{ vm = {{ host = {{ address = "{address}" }} }} }}
               }}
               resource "ha_etcd_cluster" "this" {{
                 name    = "prod"
                 version = "{ETCD}"
                 members = local.hosts
               }}
               resource "ha_load_balancer" "this" {{
                 name         = "prod"
                 port         = 6443
                 nodes        = merge(local.hosts, {{ h0 = {{ host = {{ address = "{other}" }} }} }})
                 backends     = {{ server = "{other}:22" }}
                 virtual_ip   = {{ address = "{virtual_ip}/24", router_id = 71 }}
                 health_check = {{ protocol = "tcp" }}
               }}"#
        ));
        let rule = formats::fapolicyd::ADVICE.split('`').nth(1).unwrap();
        assert!(blocks(GUIDE, "## fapolicyd", "shell")[0].contains(rule));
        // The default rules have this effect, but need the database of the packages.
        let only_root = "allow perm=any uid=0 : all";
        machine.wait_for_boot();

        allow_by_fapolicyd(&machine, "");
        on.apply_fails()
            .prints("the agent cannot be installed: the host runs fapolicyd")
            .prints(rule);
        allow_by_fapolicyd(&machine, only_root);
        on.apply_fails().prints("cannot start etcd").prints(rule);
        allow_by_fapolicyd(&machine, rule);
        on.apply();
    }

    #[test]
    fn backs_up_and_restores_on_arm64() {
        let Some(image) = Image::arm64(ETCD) else { return };
        let Some(lab) = Lab::with_plain_hosts(2) else { return };
        let on = &Stacked::on(lab, Engine::Terraform);
        let cluster = &on;
        let mut machine = VirtualMachine::start(&on.lab, &image);
        let name = Path::new(&image.archive).file_name().unwrap();
        fs::copy(&image.archive, cluster.artifacts().join(name)).unwrap();
        let digest = run("sha256sum", &[&image.archive]).unwrap();
        let mut sums =
            File::options().append(true).open(cluster.artifacts().join("SHA256SUMS")).unwrap();
        writeln!(sums, "{}  {}", &digest[..64], name.display()).unwrap();
        on.configure_ssh(r#"connect_timeout = "2m""#);
        let hosts = hosts(on, &machine);
        let apply = |restore: &str, trigger: u8| {
            on.at.config(&format!(
                r#"locals {{
              {hosts}
            }}
            resource "ha_etcd_cluster" "this" {{
              name    = "prod"
              version = "{ETCD}"
              members = {{ for name, host in local.hosts : name => {{ host = host }} }}
              {restore}
            }}
            resource "ha_etcd_backup" "this" {{
              name      = "yearly"
              cluster   = ha_etcd_cluster.this.access
              schedule  = "0 0 1 1 *"
              directory = "/srv/etcd"
              retention = {{ last = 2 }}
              triggers  = {{ round = "{trigger}" }}
            }}"#
            ));
            on.at.apply();
        };
        machine.wait_for_boot();
        assert_eq!(machine.ssh("uname -m"), "aarch64\n");
        apply("", 1);
        cluster.etcdctl(0, &["put", "key", "saved"]);
        apply("", 2);
        assert_eq!(machine.ssh("ls /srv/etcd/*.json | wc -l"), "2\n");
        cluster.etcdctl(0, &["put", "key", "later"]);
        apply(harness::lab::stacked::RESTORE, 2);
        on.until_healthy(RECOVERY);
        // The quorum needs the emulated member now.
        on.lab.shut_down(1);
        let value =
            cluster.etcdctl(0, &["get", "key", "--print-value-only", "--command-timeout=30s"]);
        assert_eq!(value.trim(), "saved");
    }
}
