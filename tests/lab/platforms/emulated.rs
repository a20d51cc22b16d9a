//! Tests of clusters in which one host is an emulated machine.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use harness::backend::ask;
use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::VERSION as ETCD;
use harness::lab::program::run;
use harness::lab::stacked::{BACKUP, Stacked};
use harness::lab::virtual_machine::{Image, VirtualMachine};
use harness::processes::until;

use super::until_healthy;
use crate::load_balancer::front::Front;

/// Returns the module's arguments for the hosts h0, h1 and the machine, whose name comes first.
fn hosts(on: &Stacked, machine: &VirtualMachine<'_>) -> String {
    format!(
        r#"hosts = {{ emulated = {{ address = "{}" }}, h0 = {{ address = "{}" }}, h1 = {{ address = "{}" }} }}"#,
        machine.address(),
        on.lab().address(0),
        on.lab().address(1)
    )
}

#[test]
#[ignore = "emulates a machine for many minutes: run by `make soak`"]
fn serves_with_selinux_enforcing() {
    let Some(image) = Image::with_selinux() else { return };
    let Some(lab) = Lab::with_hosts(2) else { return };
    let on = &Stacked::on(lab, Engine::Terraform);
    let mut machine = VirtualMachine::start(on.lab(), &image);
    on.configure_ssh(r#"connect_timeout = "2m""#);
    let roles = r#"control_plane_nodes = ["emulated", "h0"]
        load_balancer_nodes = ["emulated", "h1"]"#;
    on.set(&format!("{}\n{roles}", hosts(on, &machine)));
    on.configure(&[0, 1], &[], BACKUP);
    machine.wait_for_boot();
    on.at().apply();

    let serves = |machine: &VirtualMachine<'_>| {
        until_healthy(on.at());
        on.lab().ssh(1, "systemctl stop keepalived-prod");
        on.until_kubectl("get namespaces --request-timeout=10s", |it| it.contains("kube-system"));
        on.lab().ssh(1, "systemctl start keepalived-prod");
        assert_eq!(machine.ssh("getenforce"), "Enforcing\n");
        let log = machine.ssh("cat /var/log/audit/audit.log");
        assert!(log.contains("unit=etcd-prod"), "the audit log is incomplete");
        let ours = ["etcd", "kube", "haproxy", "keepalived", "ha-", "/ha/", "-prod", "initrc_t"];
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
#[ignore = "emulates a machine for minutes: run by `make soak`"]
fn names_rules_that_apparmor_needs() {
    let Some(image) = Image::with_apparmor() else { return };
    let Some(on) = &Front::new(Engine::Tofu, 1) else { return };
    let mut machine = VirtualMachine::start(&on.lab, &image);
    let provider = fs::read_to_string(on.at.path("provider.tf")).unwrap();
    on.at.provider(&provider.replace(r#""5s""#, r#""2m""#));
    let node = format!("nodes = {{ vm = {{ host = {{ address = {:?} }} }} }}", machine.address());
    let resource = format!("resource \"ha_load_balancer\" \"this\" {{\n{node}\n}}\n");
    fs::write(on.at.path("override.tf"), resource).unwrap();
    on.spec_with(&[], &[0], "");
    machine.wait_for_boot();
    let reload = "apparmor_parser -r /etc/apparmor.d/usr.sbin.haproxy";
    let profile = include_str!("haproxy.apparmor");
    machine.ssh(&format!("cat >/etc/apparmor.d/usr.sbin.haproxy <<END\n{profile}END\n{reload}"));

    let local = "/etc/apparmor.d/local/usr.sbin.haproxy";
    let refused = on.at.apply_fails().prints(local).prints(reload);
    let lines = refused.text.lines().map(str::trim);
    let rules: Vec<_> = lines.filter(|line| line.starts_with('/') && line.ends_with(',')).collect();
    machine.ssh(&format!("echo '{}' >{local} && {reload}", rules.join("\n")));
    on.at.apply();
    // This change reloads HAProxy.
    on.spec_with(&[], &[0, 1], r#"balance = "source""#);
    on.at.apply();
    until_healthy(&on.at);
    let front = format!("{}:6443", machine.address()).parse().unwrap();
    until("an answer", || ask(front, &on.trust));
    assert_eq!(machine.ssh("cat /proc/$(pgrep -nx haproxy)/attr/current"), "haproxy (enforce)\n");
}

#[test]
#[ignore = "emulates a machine for many minutes: run by `make soak`"]
fn backs_up_and_restores_on_arm64() {
    let Some(image) = Image::arm64(ETCD) else { return };
    let Some(lab) = Lab::with_plain_hosts(2) else { return };
    let on = &Stacked::on(lab, Engine::Terraform);
    let cluster = &on.env.control_plane.on;
    let mut machine = VirtualMachine::start(on.lab(), &image);
    let name = Path::new(&image.archive).file_name().unwrap();
    fs::copy(&image.archive, cluster.artifacts().join(name)).unwrap();
    let digest = run("sha256sum", &[&image.archive]).unwrap();
    let mut sums =
        File::options().append(true).open(cluster.artifacts().join("SHA256SUMS")).unwrap();
    writeln!(sums, "{}  {}", &digest[..64], name.display()).unwrap();
    on.configure_ssh(r#"connect_timeout = "2m""#);
    let hosts = hosts(on, &machine);
    let apply = |restore: &str, trigger: u8| {
        on.at().config(&format!(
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
        on.at().apply();
    };
    machine.wait_for_boot();
    assert_eq!(machine.ssh("uname -m"), "aarch64\n");
    apply("", 1);
    cluster.etcdctl(0, &["put", "key", "saved"]);
    apply("", 2);
    assert_eq!(machine.ssh("ls /srv/etcd/*.json | wc -l"), "2\n");
    cluster.etcdctl(0, &["put", "key", "later"]);
    apply(harness::lab::stacked::RESTORE, 2);
    until_healthy(on.at());
    // The quorum needs the emulated member now.
    on.lab().shut_down(1);
    let value = cluster.etcdctl(0, &["get", "key", "--print-value-only", "--command-timeout=30s"]);
    assert_eq!(value.trim(), "saved");
}
