//! Plans in which Terraform destroys machines that have data or keys, before the provider runs.

use std::fmt::Write as _;
use std::fs;

use harness::engine::Engine;
use harness::lab::cluster::{Cluster, UNPROTECTED, Written};
use harness::lab::program::run;
use harness::versions::{ETCD, KUBERNETES};
use testkit::sequences::IDENTITY;

use super::provisioners::{MACHINES, with_machines};

const LOSES_QUORUM: &str = "Replacing these machines would lose the etcd quorum";
const HOSTS: &str = "{ for key, it in terraform_data.machine : key => { host = { address = it.output, instance_id = it.id } } }";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const OTHER_IDENTITY: &str =
    "AGE-SECRET-KEY-1TXRCGUKQQ0X49LJ9RNEH2KFRHPEDWCX76TNC04UJZ6JN426ATHSSUNGQ9L";

/// Returns the machines of a configuration. Each word of `entries` has a key, a host and an image, as in `a01`.
fn machines(on: &Cluster, entries: &str) -> String {
    let mut text = format!("{MACHINES}\nlocals {{\n  machines = {{\n");
    for entry in entries.split(' ') {
        let (key, address) = (&entry[..1], on.lab.address(entry[1..2].parse().unwrap()));
        writeln!(text, "    {key} = {{ address = {address:?}, image = {:?} }}", &entry[1..])
            .unwrap();
    }
    text + "  }\n}\n"
}

/// Configures etcd and its backup. `restore` has the arguments that select the data to restore, or is empty.
fn configure(on: &Cluster, machines: &str, restore: &str) {
    let restore = match restore {
        "" => "null".to_owned(),
        it => format!("{{ discard_current_data = true, {it} }}"),
    };
    on.at.config(&format!(
        r#"{machines}
resource "ha_etcd_cluster" "this" {{
  name    = "prod"
  version = "{ETCD}"
  members = {HOSTS}
  restore = {restore}
  {UNPROTECTED}
}}
"#
    ));
}

/// Takes a snapshot into a directory on the hosts. Returns the path of a copy on this machine.
fn back_up(on: &Cluster) -> String {
    let backup = r#"resource "ha_etcd_backup" "this" {
  name      = "x"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 0 1 1 *"
  retention = { last = 9 }
  directory = "/srv/etcd"
}"#;
    fs::write(on.at.path("backup.tf"), backup).unwrap();
    on.at.apply();
    let (from, to) = (on.lab.hosts[0].root().join("srv/etcd"), on.at.path("copy"));
    run("cp", &["-r", from.to_str().unwrap(), to.to_str().unwrap()]).unwrap();
    let mut files = fs::read_dir(to).unwrap().map(|it| it.unwrap().path().display().to_string());
    files.find(|it| it.ends_with(".db.zst")).unwrap()
}

#[track_caller]
fn assert_serves_fruit(on: &Cluster, hosts: [usize; 3], fruit: &str) {
    on.at.plan_is_empty();
    for host in hosts {
        assert_eq!(on.members(host).into_values().collect::<Vec<_>>(), [false; 3], "h{host}");
        assert_eq!(on.etcdctl(host, &["get", "fruit", "--print-value-only"]), fruit, "h{host}");
    }
}

fn configure_control_plane(on: &Cluster, entries: &str, more: &str) {
    let (machines, address) = (machines(on, entries), on.lab.address(1));
    on.at.config(&format!(
        r#"{machines}
locals {{
  hosts = {HOSTS}
}}
resource "ha_etcd_cluster" "this" {{
  name    = "prod"
  version = "{ETCD}"
  members = {{ e = local.hosts.e }}
}}
resource "ha_control_plane" "this" {{
  name                = "prod"
  version             = "{KUBERNETES}"
  endpoint            = "{address}:6443"
  etcd                = ha_etcd_cluster.this.access
  nodes               = {{ for key, it in local.hosts : key => it if key != "e" }}
  shutdown_delay      = "0s"
  recovery_recipients = ["{RECIPIENT}"]
  {more}
}}
resource "ha_kubeconfig_file" "admin" {{
  control_plane = ha_control_plane.this.access
  path          = "kubeconfig"
}}
"#
    ));
}

mod soak {
    use super::*;

    #[test]
    fn keeps_member_whose_volume_moves() {
        let Some(on) = &Cluster::new(Engine::Tofu, 3) else { return };
        let configure = |id: &str| {
            let ids = ["i-a", id, "i-c"].map(|it| format!("instance_id = {it:?}"));
            let member = |(host, key)| Written { key, host, of_host: &ids[host], of_member: "" };
            let members: Vec<_> = ["a", "b", "c"].into_iter().enumerate().map(member).collect();
            on.spec_of(ETCD, &members, UNPROTECTED);
        };
        configure("i-1");
        on.at.apply();
        on.etcdctl(0, &["put", "fruit", "apple"]);
        let members = on.etcdctl(0, &["member", "list"]);

        configure("i-2");
        on.at.run(&["plan", "-out=saved"]).succeeds();
        on.lab.cut_power(1);
        let [mounted, volume] = [on.lab.hosts[1].root().join("var/lib/etcd"), on.at.path("volume")]
            .map(|it| it.display().to_string());
        run("cp", &["-a", &mounted, &volume]).unwrap();
        on.lab.rebuild(1);
        run("cp", &["-a", &volume, &mounted]).unwrap();
        on.at.run(&["apply", "saved"]).succeeds();
        assert_serves_fruit(on, [0, 1, 2], "apple");
        assert_eq!(on.etcdctl(0, &["member", "list"]), members);
    }

    #[test]
    fn replaces_all_machines_only_with_snapshot_that_stays() {
        let Some(on) = &Cluster::new(Engine::Terraform, 3) else { return };
        with_machines(on, || {
            configure(on, &machines(on, "a01 b11 c21"), "");
            on.at.apply();
            on.etcdctl(0, &["put", "fruit", "apple"]);
            let copy = back_up(on);
            let new = machines(on, "a02 b12 c22");
            configure(on, &new, "generation = 1, directory = \"/srv/etcd\"");
            on.at.plan_fails().prints("The snapshot to restore would be destroyed");
            for (source, cause) in [
                ("from = \"survivor\"", "no member would be left to restore from"),
                ("file = \"missing.db\"", "No such file"),
            ] {
                configure(on, &new, &format!("generation = 1, {source}"));
                on.at.plan_fails().prints(LOSES_QUORUM).prints(cause);
            }
            configure(on, &new, &format!("generation = 1, file = {copy:?}"));
            on.at.run(&["plan", "-out=saved"]).succeeds();
            on.at.run(&["apply", "saved"]).succeeds();
            assert_serves_fruit(on, [0, 1, 2], "apple");
        });
    }

    #[test]
    fn removes_majority_only_with_restore() {
        let Some(on) = &Cluster::new(Engine::Tofu, 5) else { return };
        with_machines(on, || {
            configure(on, &machines(on, "a01 b11 c21"), "");
            on.at.apply();
            on.etcdctl(0, &["put", "fruit", "apple"]);
            let new = machines(on, "a01 d31 e41");
            configure(on, &new, "");
            on.at.plan_fails().prints(LOSES_QUORUM).prints("may destroy the machines of b, c");
            configure(on, &new, "generation = 1, from = \"survivor\"");
            on.at.apply();
            assert_serves_fruit(on, [0, 3, 4], "apple");
        });
    }

    /// With `create_before_destroy`, Terraform updates the cluster while the old machine still runs.
    #[test]
    fn keeps_old_machine_with_create_before_destroy() {
        let Some(on) = &Cluster::new(Engine::Terraform, 5) else { return };
        let lifecycle = "for_each = local.machines\n  lifecycle { create_before_destroy = true }";
        let machines =
            |entries| machines(on, entries).replace("for_each = local.machines", lifecycle);
        let assert_order = |run: harness::run::Run| {
            let position = |text| run.text.find(text).unwrap_or_else(|| panic!("{}", run.text));
            let updated = position("ha_etcd_cluster.this: Modifications complete");
            assert!(updated < position("Destroying..."), "{}", run.text);
        };
        with_machines(on, || {
            configure(on, &machines("a01 b11 c21"), "");
            on.at.apply();
            on.etcdctl(0, &["put", "fruit", "apple"]);
            for entries in ["a01 b31 c21", "a01 b31 d41"] {
                configure(on, &machines(entries), "");
                assert_order(on.at.apply());
            }
            assert_serves_fruit(on, [0, 3, 4], "apple");
            // The provider cannot see the setting.
            configure(on, &machines("a01 b11 d21"), "");
            on.at.plan_fails().prints(LOSES_QUORUM);
        });
    }

    #[test]
    fn replaces_last_node_only_with_bundle_that_opens() {
        let Some(on) = &Cluster::with_kubernetes(Engine::Terraform, 3) else { return };
        let kubectl = |line: &str| on.kubectl(line).unwrap();
        let save_bundle = |name: &str| {
            let stored = on.at.stored_of("ha_control_plane", "this").unwrap();
            fs::write(on.at.path(name), stored["attributes"]["recovery_bundle"].as_str().unwrap())
                .unwrap();
        };
        let with_identity = |identity: &str, arguments: &[&str]| {
            let mut command = on.at.command(arguments);
            command.env("HA_RECOVERY_IDENTITY", identity);
            on.at.output(arguments[0], command)
        };
        let rotated = "rotations = { encryption_key = 2 }";
        let recover = |bundle: &str| format!("{rotated}\n  recover_from = file({bundle:?})");
        with_machines(on, || {
            configure_control_plane(on, "e01 a11", "");
            on.at.apply();
            save_bundle("outdated");
            configure_control_plane(on, "e01 a11", rotated);
            on.at.apply();
            save_bundle("latest");
            kubectl("create secret generic fruit --from-literal=name=apple");

            configure_control_plane(on, "e01 a12", &recover("latest"));
            with_identity(OTHER_IDENTITY, &["plan"]).fails().prints("recovery_identity");
            configure_control_plane(on, "e01 a12", &recover("outdated"));
            with_identity(IDENTITY, &["plan"])
                .fails()
                .prints("sealed before `rotations.encryption_key`");
            configure_control_plane(on, "e01 z21", rotated);
            on.at.plan_fails().prints("would lose the control plane's keys");

            configure_control_plane(on, "e01 a12", &recover("latest"));
            with_identity(IDENTITY, &["apply", "-auto-approve"]).succeeds();
            assert_eq!(kubectl("get secret fruit -o jsonpath={.data.name}"), "YXBwbGU=");
        });
    }
}
