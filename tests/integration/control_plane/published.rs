//! Tests of the published module and example, run from their directories in the repository.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use harness::bind::Bind;
use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, NODES};
use harness::processes::until;
use harness::published::Published;
use harness::run::Run;
use harness::versions::fill;
use rustix::process::{Signal, kill_process};
use serde_json::json;

/// The last octet of the load balancer's address.
const FRONT: u8 = 30;

/// A configuration of the module with everything except a DNS record. Planning it connects to no host.
const THREE_HOSTS: &str = r#"
terraform {
  required_providers {
    ha = { source = "terraform-ha/ha" }
  }
}

module "control_plane" {
  source = "./modules/control-plane"

  name               = "prod"
  etcd_version       = "@ETCD@"
  kubernetes_version = "@KUBERNETES@"
  endpoint           = "api.example.test:6443"

  recovery_recipients = []

  hosts = {
    for at, name in ["a", "b", "c"] :
    name => { address = "127.20.0.2${at}", transport = "local", root = "/nonexistent/${name}" }
  }
  load_balancer_nodes = ["a", "b", "c"]
  load_balancer_port  = 8443
  backup              = { schedule = "0 2 * * *", directory = "/srv/backups", retention = { daily = 14 } }
}
"#;

/// The maximum number of lines in the first plan of [`THREE_HOSTS`], so that the plan cannot grow unnoticed.
const MAX_LINES: usize = 580;

/// Returns true if HAProxy is installed. Otherwise prints a notice, or fails in CI.
pub(super) fn has_haproxy() -> bool {
    let has = Path::new("/usr/sbin/haproxy").exists();
    if !has {
        harness::skipped::record_or_fail_in_ci(
            "HAProxy is not installed; `scripts/setup` installs it",
        );
    }
    has
}

/// Runs test files of the module that need no hosts.
fn passes(engine: Engine, files: &[&str]) {
    let Some(on) = ControlPlaneEnv::new(engine) else { return };
    let module = Published::new(&on, "modules/control-plane", &on.path("programs"));
    let only: Vec<_> = files.iter().map(|it| format!("-filter=tests/{it}.tftest.hcl")).collect();
    let only: Vec<_> = only.iter().map(String::as_str).collect();
    let tested = module.run("test", &only).succeeds();
    let passed = |run: Run, it: &&str| run.prints(&format!("tests/{it}.tftest.hcl... pass"));
    files.iter().fold(tested, passed);
}

mod ci {
    use super::*;

    #[test]
    fn passes_module_tests() {
        passes(Engine::Tofu, &["mock", "nodes", "plan", "refuse"]);
    }

    #[test]
    fn validates_module_usage() {
        for engine in [Engine::Terraform, Engine::Tofu] {
            let Some(on) = ControlPlaneEnv::new(engine) else { return };
            let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
            let page =
                fs::read_to_string(repository.join("modules/control-plane/README.md")).unwrap();
            let (_, usage) = page.split_once("```terraform\n").unwrap();
            let (usage, _) = usage.split_once("```").unwrap();
            fs::remove_file(on.path("provider.tf")).unwrap();
            on.config(usage);
            fs::write(on.path("recovery.pub"), crate::control_plane::recovery::RECIPIENT).unwrap();
            symlink(repository.join("modules"), on.path("modules")).unwrap();
            for verb in ["get", "validate"] {
                let mut command = on.bare();
                command.args([verb, "-no-color"]);
                on.output(verb, command).succeeds();
            }
            on.config(&fill(THREE_HOSTS));
            let plan = on.plan();
            let (_, shown) = plan.text.split_once("used the selected providers").unwrap();
            let lines = shown.lines().count();
            assert!(lines <= MAX_LINES, "{lines} lines:\n{shown}");
            // Each step is in one warning. Only etcd has no unknown input, so only its steps are also in `planned_steps`.
            for (step, count) in [
                ("start the initial members a, b, c", 2),
                ("start the first API servers on a, b, c", 1),
                ("install the load balancer packages on a, b, c", 1),
            ] {
                assert_eq!(shown.matches(step).count(), count, "{step}:\n{shown}");
            }
            let addresses =
                shown.lines().filter_map(|it| it.strip_prefix("  with module.control_plane."));
            let mut types: Vec<_> = addresses.map(|it| it.split('.').next().unwrap()).collect();
            types.dedup();
            let expected =
                ["ha_etcd_cluster", "ha_control_plane", "ha_load_balancer", "ha_etcd_backup"];
            assert_eq!(types, expected, "{shown}");
        }
    }
}

mod soak {
    use super::*;

    /// Omits `refuse`, because variable validation is the same in both engines. The plans are checked with both.
    #[test]
    fn passes_module_tests_with_terraform() {
        passes(Engine::Terraform, &["mock", "nodes", "plan"]);
    }

    #[test]
    fn runs_local_example() {
        let (Some(on), Some(bind)) = (ControlPlaneEnv::new(Engine::Terraform), Bind::start())
        else {
            return;
        };
        if !has_haproxy() {
            return;
        }
        let mut example = Published::new(&on, "examples/local", &on.path("programs"));
        let hosts = on.path("hosts").display().to_string();
        example.variables.insert("directory", hosts);
        let three = ["a", "b", "c"].map(|it| (it, on.address(it)));
        example.variables.insert("hosts", json!(BTreeMap::from(three)).to_string());
        let front = on.number(FRONT).to_string();
        example.variables.insert("load_balancer_address", front.clone());
        let applied = example.apply_until_clean();
        applied.prints("start the first API servers on a, b, c").prints("start HAProxy on front");

        // Add a DNS name, which is also added to the certificates. Then kill one API server behind the load balancer.
        example.variables.insert("dns_zone", "example.test".to_owned());
        example.variables.insert("dns_server", bind.server.to_string());
        example.secret = Some(bind.secret.clone());
        example.apply_until_clean().prints("1 added");
        assert_eq!(bind.shows("api", "A"), format!("30: {front}"));
        let through = |name: &str| {
            let output = Command::new(on.path("programs/kubectl"))
                .arg(format!("--kubeconfig={}", on.path("hosts/kubeconfig").display()))
                .arg(format!("--server=https://{front}:6443"))
                .args([&format!("--tls-server-name={name}"), "get", "--raw", "/readyz"])
                .output()
                .unwrap();
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        };
        assert_eq!(through("api.example.test"), "ok");
        for pid in on.processes("b", "kube-apiserver") {
            kill_process(pid, Signal::KILL).unwrap();
        }
        // One request may still reach the API server that is being killed.
        let answers: Vec<_> = (0..5).map(|_| through("api.example.test")).collect();
        assert!(4 <= answers.iter().filter(|it| *it == "ok").count(), "{answers:?}");

        example.variables.insert("etcd_quota_backend_bytes", "1073741824".to_owned());
        example.apply_until_clean().prints("restart etcd on");

        example.run_on_state("destroy", &["-auto-approve"]).succeeds().prints("9 destroyed");
        assert_eq!(bind.shows("api", "A"), "-");
        for node in NODES.into_iter().chain(["front"]) {
            // The agent of a local host exits with the provider, and the engine does not wait for that.
            until("the last process", || on.processes(node, "").is_empty().then_some(()));
            assert!(!on.root(node).join("var/lib/etcd/local").exists(), "{node}");
            assert!(!on.root(node).join("etc/kubernetes-local").exists(), "{node}");
            assert!(!on.root(node).join("etc/balancer-local").exists(), "{node}");
        }
    }

    /// Runs the module's tests that create clusters on this machine.
    #[test]
    fn passes_module_tests_on_hosts() {
        let Some(on) = ControlPlaneEnv::new(Engine::Tofu) else { return };
        if !has_haproxy() {
            return;
        }
        let mut module = Published::new(&on, "modules/control-plane", &on.path("programs"));
        let hosts = on.path("hosts");
        module.variables.insert("scratch_directory", hosts.display().to_string());
        let address = on.address("a");
        let network = address.rsplit_once('.').unwrap().0;
        module.variables.insert("network", network.to_owned());
        let tested = module.run("test", &["-filter=tests/life.tftest.hcl"]).succeeds();
        tested.prints("tests/life.tftest.hcl... pass");
        assert_eq!(fs::read_dir(hosts).unwrap().count(), 0, "the tests leave something behind");
    }
}
