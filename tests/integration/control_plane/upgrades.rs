//! Upgrades of the module on three hosts, and their ways back, while the clients of the availability benchmark write.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use harness::binaries::{COMPONENTS, binaries};
use harness::engine::Engine;
use harness::guide::{IDENTITY, RECIPIENT};
use harness::lab::clients::{Clients, Lap, Place};
use harness::local_control_plane::{ControlPlaneEnv, NODES};
use harness::local_hosts::processes_of;
use harness::paths;
use harness::processes::{Running, children, until_within};
use harness::run::Run;
use harness::versions::{
    ETCD, ETCD_MINORS, ETCD_PREVIOUS_PATCH, KUBERNETES, KUBERNETES_NEWEST,
    KUBERNETES_PREVIOUS_MINOR, KUBERNETES_PREVIOUS_PATCH, minor,
};
use rustix::process::{Pid, Signal, kill_process};

use super::published::has_haproxy;

/// The versions of etcd and Kubernetes.
type Versions = [&'static str; 2];

const NEWEST: Versions = [ETCD, KUBERNETES_NEWEST];
/// The patch releases before [`NEWEST`].
const OLDER_PATCHES: Versions = [ETCD_PREVIOUS_PATCH, KUBERNETES_PREVIOUS_PATCH];

/// The time in which each writer verifies all of its earlier writes.
const ROUND: Duration = Duration::from_secs(4);
const LIMIT: Duration = Duration::from_mins(3);

struct Cluster {
    clients: Clients,
    on: ControlPlaneEnv,
}

fn configure(on: &ControlPlaneEnv, [etcd, kubernetes]: Versions, more: &str) {
    for (name, version) in [("etcd", etcd), ("kubernetes", kubernetes)] {
        for entry in fs::read_dir(binaries(name, version).unwrap()).unwrap().map(Result::unwrap) {
            let offered = on.path("programs").join(entry.file_name());
            let _ = fs::remove_file(&offered);
            symlink(entry.path(), offered).unwrap();
        }
    }
    let host = |name: &str, address: String| {
        let root = on.root(name);
        format!(
            "{name} = {{ address = \"{address}\", transport = \"local\", root = \"{}\" }}",
            root.display()
        )
    };
    let hosts = NODES.map(|it| host(it, on.address(it))).join(", ");
    let (front, module) = (on.address("front"), paths::repository().join("modules/control-plane"));
    on.config(&format!(
        r#"
module "control_plane" {{
  source = "{}"

  name                = "prod"
  etcd_version        = "{etcd}"
  kubernetes_version  = "{kubernetes}"
  endpoint            = "{front}:6443"
  recovery_recipients = []
  hosts               = {{ {hosts}, {} }}
  etcd_members        = ["a", "b", "c"]
  control_plane_nodes = ["a", "b", "c"]
  load_balancer_nodes = ["front"]
  {more}
}}

resource "ha_kubeconfig_file" "admin" {{
  control_plane = module.control_plane.control_plane
  path          = "{}"
}}
"#,
        module.display(),
        host("front", front.clone()),
        on.path("kubeconfig").display()
    ));
}

impl Cluster {
    fn start(engine: Engine, versions: Versions, more: &str) -> Option<Self> {
        let on = ControlPlaneEnv::new(engine).filter(|_| has_haproxy())?;
        configure(&on, versions, more);
        let mut get = on.bare();
        get.arg("get");
        on.output("get", get).succeeds();
        on.apply();
        Some(Self { clients: Clients::start(&on.path("kubeconfig"), &Place::Outside), on })
    }

    /// Counts the hosts on which a program runs in this version.
    fn hosts_with(&self, program: &str, version: &str) -> usize {
        let ending = format!("/{version}/{program}/");
        let runs = |node: &&str| {
            let all = processes_of(&format!("{}/", self.on.root(node).display()));
            all.iter().any(|it| it.1.split(' ').next().unwrap().ends_with(&ending))
        };
        NODES.into_iter().filter(runs).count()
    }

    /// Asserts that all hosts run the configured versions. Returns what the clients have seen since the last call.
    #[track_caller]
    fn settles(&mut self, versions: Versions) -> Lap {
        sleep(ROUND);
        let lap = self.clients.lap();
        eprintln!("{versions:?}: {lap:?}");
        self.on.plan_is_empty();
        assert_eq!(self.hosts_with("etcd", versions[0]), 3);
        assert_eq!(COMPONENTS.map(|it| self.hosts_with(it, versions[1])), [3; 3]);
        lap
    }

    /// Applies a change that must lose no acknowledged write, and during which nearly all writes must succeed.
    #[track_caller]
    fn change(&mut self, versions: Versions, more: &str) -> Run {
        configure(&self.on, versions, more);
        let run = self.on.apply();
        let lap = self.settles(versions);
        assert!(lap.lost == 0 && lap.failed * 20 < lap.writes, "{lap:?}");
        run
    }

    /// Starts an apply, and kills the provider once one host runs `program` in this version.
    #[track_caller]
    fn kill_half_way(&self, program: &str, version: &str) {
        let mut apply = self.on.command(&["apply", "-auto-approve"]);
        let running =
            Running::new(apply.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        let has_one = || (0 < self.hosts_with(program, version)).then_some(());
        until_within(LIMIT, "the first changed host", has_one);
        for provider in children(running.pid()) {
            kill_process(Pid::from_raw(provider.try_into().unwrap()).unwrap(), Signal::KILL)
                .unwrap();
        }
        assert!(!running.end_within(LIMIT).status.success());
        assert_eq!(self.hosts_with(program, version), 1);
    }

    /// Returns the minor version of the binary of an API server, and the one as which it acts.
    fn minors(&self) -> [String; 2] {
        let version = self.on.kubectl("a", &["get", "--raw", "/version"]);
        let version: serde_json::Value = serde_json::from_str(&version).unwrap();
        ["minor", "emulationMinor"].map(|it| version[it].as_str().unwrap().to_owned())
    }
}

mod soak {
    use super::*;

    #[test]
    fn moves_etcd_up_and_down() {
        let old = [ETCD_MINORS[1], KUBERNETES.as_str()];
        let Some(mut it) = Cluster::start(Engine::Tofu, old, "") else { return };
        let servers = NODES.map(|node| it.on.processes(node, "kube-apiserver"));

        configure(&it.on, NEWEST, "");
        it.kill_half_way("etcd", ETCD);
        it.change(old, "").never_prints("start etcd's downgrade");
        it.change(NEWEST, "");
        it.change([OLDER_PATCHES[0], KUBERNETES.as_str()], "")
            .prints(&format!("downgrade to {ETCD_PREVIOUS_PATCH}"));
        it.change(NEWEST, "");

        configure(&it.on, old, "");
        it.kill_half_way("etcd", old[0]);
        it.change(NEWEST, "").prints("cancel etcd's unfinished downgrade");
        it.change(old, "").prints("start etcd's downgrade to 3.6");
        assert_eq!(NODES.map(|node| it.on.processes(node, "kube-apiserver")), servers);
    }

    #[test]
    fn moves_kubernetes_up_and_down() {
        let backup = |round: u8| {
            format!(
                r#"backup = {{
  schedule = "0 0 1 1 *", directory = "/srv/etcd", retention = {{ last = 1 }}
  triggers = {{ round = "{round}" }}, encryption = {{ recipients = ["{RECIPIENT}"] }}
}}"#
            )
        };
        let old = [ETCD, KUBERNETES_PREVIOUS_MINOR];
        let [old_minor, new_minor] = [KUBERNETES_PREVIOUS_MINOR, KUBERNETES_NEWEST].map(minor);
        let [old_number, new_number] = [old_minor, new_minor].map(|it| it.trim_start_matches("1."));
        let emulated = &*format!("emulated_version = {old_minor:?}");
        let Some(mut it) = Cluster::start(Engine::Terraform, old, "backup = null") else { return };
        configure(&it.on, NEWEST, "backup = null");
        it.on
            .plan()
            .prints(&format!("It is safer to set `{emulated}`"))
            .prints("There is no way back from this upgrade");

        configure(&it.on, NEWEST, emulated);
        it.kill_half_way("kube-apiserver", KUBERNETES.as_str());
        it.change(old, "");
        it.change(NEWEST, emulated).never_prints("cannot be reverted");
        assert_eq!(it.minors(), [new_number, old_number]);
        it.change(old, "");
        it.change(NEWEST, &format!("{emulated}\n{}", backup(0)));

        it.on.kubectl("a", &["create", "secret", "generic", "before", "--from-literal=text=kept"]);
        it.change(NEWEST, &backup(0))
            .prints(&format!("only a restore leads back to {old_minor}"))
            .never_prints("no way back");
        assert_eq!(it.minors(), [new_number, new_number]);
        it.on.kubectl("a", &["create", "secret", "generic", "after"]);
        for (versions, more) in [(old, ""), (NEWEST, emulated)] {
            configure(&it.on, versions, more);
            it.on.plan_fails().prints(&format!("an API server has run as Kubernetes {new_minor}"));
        }

        // After three more snapshots, retention would have deleted the one from before the upgrade.
        it.change([ETCD, OLDER_PATCHES[1]], &backup(1))
            .prints(&format!("downgrade to {KUBERNETES_PREVIOUS_PATCH}"));
        it.change(NEWEST, &backup(2));
        it.change(NEWEST, &backup(3));
        let restore = |snapshot: &str| {
            let source = format!(r#"directory = "/srv/etcd", snapshot = "{snapshot}""#);
            format!(
                "{}\nrestore = {{ generation = 1, {source}, discard_current_data = true }}",
                backup(3)
            )
        };
        configure(&it.on, old, &restore("latest"));
        it.on.plan_fails().prints("The restore does not lead back to that Kubernetes version");
        configure(&it.on, old, &restore("before-upgrade"));
        let mut apply = it.on.command(&["apply", "-auto-approve"]);
        apply.env("HA_RECOVERY_IDENTITY", IDENTITY);
        it.on.output("apply", apply).succeeds().never_prints("not checked completely");
        // This also shows that the clients notice a loss.
        assert!(0 < it.settles(old).lost);
        let text = it.on.kubectl("b", &["get", "secret", "before", "-o", "jsonpath={.data.text}"]);
        assert_eq!(text, "a2VwdA==");
        assert_eq!(it.on.kubectl("b", &["get", "secret", "after", "--ignore-not-found"]), "");
    }
}
