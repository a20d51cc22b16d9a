//! The diagnostics for hosts that reject the provider, as a table of types, operations and causes.

use std::process::Command;
use std::{fs, thread};

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::Cluster;
use harness::lab::program::run;
use harness::paths;
use harness::versions::{KUBERNETES, fill};
use harness::workspace::Workspace;
use serde_json::{Value, json};

use crate::nodes::pool;

/// A reason why the login fails.
struct Cause {
    user: &'static str,
    /// The name of the private key and of the known hosts file in the lab's directory.
    files: [&'static str; 2],
    /// The text that names the cause.
    text: &'static str,
    /// True if the text is repeated for each host, with the key that the user has to verify.
    is_per_host: bool,
}

const CAUSES: [Cause; 4] = [
    Cause {
        user: "root",
        files: ["key", "empty"],
        text: "is not known: add it to",
        is_per_host: true,
    },
    Cause {
        user: "root",
        files: ["wrong", "known_hosts"],
        text: "the key is not accepted",
        is_per_host: false,
    },
    Cause {
        user: "opspw",
        files: ["key", "known_hosts"],
        text: "sudo: a password is required",
        is_per_host: false,
    },
    Cause {
        user: "ops",
        files: ["key", "known_hosts"],
        text: "`Defaults:ops !requiretty`",
        is_per_host: false,
    },
];

const ON_HOSTS: &str =
    "ha_etcd_cluster ha_control_plane ha_load_balancer ha_etcd_backup ha_node_pool";

/// Each operation, with the engine's command and the types that must report the cause in addition to [`ON_HOSTS`].
const OPERATIONS: [(&str, &str, &str); 4] = [
    (
        "refresh",
        "plan",
        "data.ha_etcd_status data.ha_control_plane_status data.ha_load_balancer_status data.ha_etcd_snapshots",
    ),
    ("create", "apply -auto-approve -refresh=false", "ha_kubeconfig_file"),
    ("update", "apply -auto-approve -refresh=false", "ha_kubeconfig_file ha_maintenance"),
    ("destroy", "destroy -auto-approve -refresh=false", ""),
];

mod soak {
    use super::*;

    #[test]
    fn names_cause_in_every_operation() {
        let Some(lab) = Lab::with_nodes(3) else { return };
        let on = Cluster::in_lab(lab, Engine::Terraform);
        on.offer_of("node", KUBERNETES.as_str());
        let (lab, at) = (&on.lab, &on.at);
        let mut variables = json!({ "hosts": { "a": lab.address(0), "b": lab.address(1), "c": lab.address(2) }, "node_pool": pool() });
        let references = ["ha_etcd_cluster", "ha_control_plane", "ha_load_balancer"]
            .map(|it| format!("{it}.this[\"prod\"].access"));
        configure(at, &variables, references);
        at.apply();
        variables["links"] = at.state()["outputs"]["links"]["value"].clone();
        let links =
            || ["etcd", "control_plane", "load_balancer"].map(|it| format!("var.links.{it}"));
        // This apply removes the dependencies from the state.
        configure(at, &variables, links());
        at.apply();
        let mut state = at.state();
        // The private state has the host keys that the first apply has pinned.
        for resource in state["resources"].as_array_mut().unwrap() {
            resource["instances"][0].as_object_mut().unwrap().remove("private");
        }

        fs::write(lab.directory().join("empty"), "").unwrap();
        run(
            "ssh-keygen",
            &[
                "-q",
                "-t",
                "ed25519",
                "-N",
                "",
                "-f",
                lab.directory().join("wrong").to_str().unwrap(),
            ],
        )
        .unwrap();
        for host in 0..3 {
            lab.ssh(host, "echo 'Defaults:ops requiretty' >/etc/sudoers.d/tty && systemctl stop kubelet kube-apiserver-prod; true");
        }
        thread::scope(|scope| {
            for cause in &CAUSES {
                let environment =
                    at.environment.iter().filter(|it| it.0 == "HA_AGENT_DIRECTORY").cloned();
                let mut at = cause.workspace(lab);
                at.environment.extend(environment);
                configure(&at, &variables, links());
                let state = &state;
                scope.spawn(move || {
                    cause.check_operations(&at, state);
                    cause.check_commands(&at, lab);
                    cause.check_imports(&at, lab);
                });
            }
        });
    }
}

fn configure(at: &Workspace, variables: &Value, [etcd, control_plane, load_balancer]: [String; 3]) {
    let locals = format!(
        "locals {{\netcd = {etcd}\ncontrol_plane = {control_plane}\nload_balancer = {load_balancer}\n}}\n"
    );
    at.config(&(locals + &fill(include_str!("main.tf"))));
    fs::write(at.path("terraform.tfvars.json"), variables.to_string()).unwrap();
}

/// Returns the words by which messages name a type.
fn noun(name: &str) -> String {
    name.trim_start_matches("ha_").replace("etcd_backup", "backup").replace('_', " ")
}

/// Runs a command of the engine, and returns its diagnostics.
fn diagnostics(at: &Workspace, command: &str) -> Vec<Value> {
    let run = at.run(&command.split(' ').chain(["-json"]).collect::<Vec<_>>());
    let messages = run.text.lines().filter_map(|it| it.parse::<Value>().ok());
    messages.filter_map(|it| it.get("diagnostic").cloned()).collect()
}

impl Cause {
    fn workspace(&self, lab: &Lab) -> Workspace {
        let [key, known_hosts] = self.files.map(|it| lab.directory().join(it));
        let ssh = json!({ "user": self.user, "private_key_file": key, "known_hosts_file": known_hosts, "boot_wait": "1s" });
        let required =
            "terraform {\nrequired_providers {\nha = { source = \"terraform-ha/ha\" }\n}\n}";
        Workspace::serving(
            Engine::Terraform,
            "ha",
            &format!("{required}\nprovider \"ha\" {{\nssh = {ssh}\n}}\n"),
        )
    }

    fn check_operations(&self, at: &Workspace, state: &Value) {
        let table = OPERATIONS
            .map(|(operation, command, more)| (operation, command, format!("{ON_HOSTS} {more}")));
        let ephemeral = "ephemeral.ha_etcd_client ephemeral.ha_kubeconfig ephemeral.ha_node_join";
        for (operation, command, types) in
            table.into_iter().chain([("open", "plan -refresh=false", ephemeral.to_owned())])
        {
            fs::write(at.path("terraform.tfstate"), state.to_string()).unwrap();
            let found = diagnostics(at, &format!("{command} -var=operation={operation}"));
            for name in types.split_whitespace() {
                let address = if operation == "create" { "this[\"new\"]" } else { "this" };
                let is_own = |it: &&Value| match it["address"].as_str() {
                    Some(it) => it.starts_with(&format!("{name}.{address}")),
                    // Terraform gives no address during a destroy.
                    None => it["summary"].as_str().unwrap().contains(&noun(name)),
                };
                let text: String = found.iter().filter(is_own).map(Value::to_string).collect();
                self.check(&format!("{operation} of {name}"), &text, &found);
                assert!(!text.contains("stop and remove"), "nothing was written: {text}");
                assert!(operation != "create" || !text.contains("unchanged"), "{text}");
            }
        }
    }

    fn check_commands(&self, at: &Workspace, lab: &Lab) {
        let provider = |arguments: &[&str]| {
            let mut command = Command::new(paths::built().join("terraform-provider-ha"));
            command.args(arguments).current_dir(at.path(""));
            command.envs(at.bare().get_envs().filter_map(|it| Some((it.0, it.1?))));
            at.output(arguments[0], command)
        };
        let status = provider(&["status", "--json"]).json();
        assert_eq!(
            status["layers"].as_array().unwrap().len(),
            ON_HOSTS.split(' ').count(),
            "{status}"
        );
        for layer in status["layers"].as_array().unwrap() {
            self.check(
                &format!("status of {}", layer["type"]),
                &layer["problems"].to_string(),
                &[],
            );
        }
        self.check("support", &provider(&["support"]).succeeds().text, &[]);
        let [key, known_hosts] =
            self.files.map(|it| lab.directory().join(it).display().to_string());
        let login =
            ["--user", self.user, "--private-key-file", &key, "--known-hosts-file", &known_hosts];
        let migrate = provider(
            &[&["migrate", "--snapshot", lab.address(0), lab.address(1)][..], &login].concat(),
        );
        self.check("migrate", &migrate.text, &[]);
    }

    fn check_imports(&self, at: &Workspace, lab: &Lab) {
        fs::remove_file(at.path("terraform.tfstate")).unwrap();
        for name in ON_HOSTS.split(' ') {
            let id = if name == "ha_etcd_backup" { "prod/prod" } else { "prod" };
            let id = format!("{id}@{}@{}", self.user, lab.address(0));
            let block = format!("import {{\nto = {name}.this[\"prod\"]\nid = \"{id}\"\n}}\n");
            fs::write(at.path("import.tf"), block).unwrap();
            let found = diagnostics(at, &format!("plan -target={name}.this"));
            self.check(&format!("import of {name}"), &json!(found).to_string(), &found);
        }
    }

    /// Asserts that `text` has the cause, and does not repeat it.
    #[track_caller]
    fn check(&self, cell: &str, text: &str, all: &[Value]) {
        let (count, most) = (text.matches(self.text).count(), if self.is_per_host { 3 } else { 1 });
        assert!(
            (1..=most).contains(&count),
            "{cell} has {:?} {count} times: {text}\n{:#}",
            self.text,
            all.iter()
                .map(|it| json!([it["address"], it["summary"], it["detail"]]))
                .collect::<Value>()
        );
    }
}
