//! Plans that let Terraform destroy the machines with the last good copy of the data. Each machine is a resource here.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::processes::{Running, children, until_within};
use harness::versions::ETCD;
use rustix::process::{Pid, Signal, kill_process};

use crate::etcd::backups::{ABC, manifests};
use crate::etcd::corruption::{change_fruit, wait_for_alarm};
use crate::etcd::repairs::{end, holds_the_fruit};

const LOST_QUORUM: &str = "Replacing these machines would lose the etcd quorum";
const FROM_SURVIVOR: &str =
    "restore = { generation = 1, from = \"survivor\", discard_current_data = true }";
const FROM_DIRECTORY: &str =
    "restore = { generation = 1, directory = \"/srv/etcd\", discard_current_data = true }";
const LIMIT: Duration = Duration::from_mins(2);

/// Configures three members and their backup. The machines in `replaced` are replaced at the same addresses.
fn configure(on: &Local, replaced: &[&str], more: &str) {
    let machine = |node: &str| {
        let image = usize::from(replaced.contains(&node));
        format!("{node} = {{ image = {image}, address = {:?} }}", on.address(node))
    };
    let machines = ABC.map(machine).join(", ");
    let hosts = on.path("hosts").display().to_string();
    let pattern = hosts.replace("/hosts", "/[h]osts");
    on.config(&format!(
        r#"
locals {{ machines = {{ {machines} }} }}

resource "terraform_data" "machine" {{
  for_each         = local.machines
  triggers_replace = each.value
  provisioner "local-exec" {{
    when    = destroy
    command = "pkill -KILL -f '{pattern}/${{each.key}}(/| |$)'; cd {hosts} && rm -rf ${{each.key}}"
  }}
}}

resource "ha_etcd_cluster" "this" {{
  name    = "prod"
  version = "{ETCD}"
  members = {{ for key, machine in local.machines : key => {{ host = {{
    address = machine.address, transport = "local", root = "{hosts}/${{key}}"
    instance_id = terraform_data.machine[key].id
  }} }} }}
  {more}
}}

resource "ha_etcd_backup" "this" {{
  name      = "x"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 0 1 1 *"
  directory = "/srv/etcd"
  every_member = false
  retention = {{ last = 9 }}
  triggers  = {{ now = file("trigger") }}
}}
"#
    ));
}

/// Creates the cluster with one value, and a snapshot from before that value.
fn create(more: &str) -> Option<Local> {
    let on = Local::new(Engine::Terraform)?;
    fs::write(on.path("trigger"), "").unwrap();
    configure(&on, &[], more);
    on.apply();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    Some(on)
}

fn take_snapshot(on: &Local) {
    fs::write(on.path("trigger"), "now").unwrap();
    on.apply();
}

mod ci {
    use super::*;

    #[test]
    fn refuses_to_replace_machines_with_restored_data() {
        let Some(on) = &create("") else { return };
        take_snapshot(on);
        configure(on, &[], FROM_DIRECTORY);
        let log = on.path("restore.log");
        let mut apply = on.command(&["apply", "-auto-approve"]);
        apply.env("TF_LOG_PROVIDER", "INFO").env("TF_LOG_PATH", &log);
        let running =
            Running::new(apply.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        until_within(LIMIT, "the switch to the restored data", || {
            let log = fs::read_to_string(&log).unwrap_or_default();
            log.contains("moved the data from before the restore aside").then_some(())
        });
        for provider in children(running.pid()) {
            kill_process(Pid::from_raw(provider.try_into().unwrap()).unwrap(), Signal::KILL)
                .unwrap();
        }
        assert!(!running.end_within(LIMIT).status.success());

        configure(on, &ABC, FROM_DIRECTORY);
        on.apply_fails().prints("generation 1 has already replaced the data");
        configure(on, &[], FROM_DIRECTORY);
        on.apply_until_clean();
        holds_the_fruit(on, "c");
    }

    #[test]
    fn refuses_damaged_survivor() {
        let Some(on) = &create("") else { return };
        end(on, "c");
        fs::write(on.root("c").join("var/lib/etcd/prod/member/snap/db"), vec![7; 1 << 16]).unwrap();
        on.start_service("c", "etcd-prod");
        until_within(LIMIT, "the report of the damage", || {
            on.plan().has("c: the member's data is damaged").then_some(())
        });

        configure(on, &["a", "b"], FROM_SURVIVOR);
        on.apply_fails().prints(LOST_QUORUM).prints("the data of c is damaged");
        holds_the_fruit(on, "a");
    }

    #[test]
    fn compares_survivor_without_alarm() {
        let Some(on) = &create("") else { return };
        change_fruit(on, "c");
        configure(on, &["a", "b"], FROM_SURVIVOR);
        on.apply_fails().prints("the data of c differs from that of a majority");

        configure(on, &["b", "c"], FROM_SURVIVOR);
        on.apply_until_clean().prints("The restore will keep the data of a");
        for node in ABC {
            holds_the_fruit(on, node);
        }
    }

    #[test]
    fn refuses_to_move_entries_while_their_ids_are_removed() {
        let Some(on) = &create("") else { return };
        let element = |key: &str, node: &str| on.element(key, on.address(node));
        let members = [element("a", "a"), element("b", "d"), element("c", "e")].concat();
        on.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"prod\"\n  version = \"{ETCD}\"\n  members = {{\n{members}  }}\n}}\n"
        ));
        on.plan_fails().prints(LOST_QUORUM).prints("the machines of b, c");
    }

    #[test]
    fn warns_of_tainted_cluster_with_protection() {
        let Some(on) = &create("") else { return };
        let mark = |verb: &str| {
            let mut command = on.bare();
            command.args([verb, "ha_etcd_cluster.this"]);
            on.output(verb, command).succeeds();
        };
        mark("taint");
        on.plan().prints("the apply is expected to fail").prints("`terraform untaint`");
        mark("untaint");
        on.plan_is_empty();
    }
}

mod soak {
    use super::*;

    #[test]
    fn refuses_latest_snapshot_on_replaced_machine() {
        let Some(on) = &create("") else { return };
        // The name of a snapshot has its second.
        std::thread::sleep(Duration::from_secs(1));
        take_snapshot(on);
        let all = manifests(on);
        assert_eq!(all.len(), 2);
        for ((_, data), node) in all.iter().zip(["c", "a"]) {
            for file in [data.clone(), data.with_extension("").with_extension("json")] {
                let directory = on.root(node).join("srv/etcd");
                fs::create_dir_all(&directory).unwrap();
                fs::rename(&file, directory.join(file.file_name().unwrap())).unwrap();
            }
        }
        let newest = all[1].0["name"].as_str().unwrap();

        for replaced in [&["a", "b"][..], &["a"]] {
            configure(on, replaced, FROM_DIRECTORY);
            on.apply_fails()
                .prints(&format!("{newest}, which is only on a"))
                .prints("`restore.snapshot`");
        }
        configure(on, &["b", "c"], FROM_DIRECTORY);
        on.apply_until_clean().prints(&format!("`latest` stands for the snapshot {newest}"));
        holds_the_fruit(on, "c");
    }

    #[test]
    fn refuses_outvoted_survivor() {
        const CHECKED: &str = "extra_args = [\"--corrupt-check-time=1s\"]";
        let Some(on) = &create(CHECKED) else { return };
        change_fruit(on, "c");
        wait_for_alarm(on, "c");
        on.plan().prints("c: the member's data differs");

        configure(on, &["a", "b"], &format!("{CHECKED}\n{FROM_SURVIVOR}"));
        on.apply_fails()
            .prints(LOST_QUORUM)
            .prints("the data of c differs from that of a majority");
    }
}
