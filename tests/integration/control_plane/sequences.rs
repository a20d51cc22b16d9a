//! [Random sequences of operations](testkit::sequences) with real Terraform, etcd and Kubernetes on local hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::local_control_plane::{ControlPlaneEnv, PORT};
use harness::local_hosts::processes_of;
use harness::processes::{children, gogc, until};
use harness::versions::{ETCD, KUBERNETES};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use testkit::sequences::{
    self, Config, Credential, Error, IDENTITY, Interrupt, Key, Machine, Outcome, Resource, System,
    Versions,
};

/// The largest number of runs that shorten a failing sequence. Each takes minutes.
const RETRIES: usize = 3;
/// The time that an API server may need to reconnect after etcd has restarted.
const RECONNECT: Duration = Duration::from_secs(30);
const NAMESPACE: &str = "--namespace=kube-public";

fn run(seeds: impl IntoIterator<Item = u64>, retries: usize) {
    if ControlPlaneEnv::new(Engine::Terraform).is_some() {
        sequences::run(seeds, retries, Real::new);
    }
}

mod soak {
    use super::*;

    /// Without retries, which would exceed the time limit of this test.
    #[test]
    fn passes_fixed_sequence() {
        run([0], 0);
    }

    #[test]
    fn passes_seeds_1_to_7() {
        run(1..=7, RETRIES);
    }

    #[test]
    fn passes_seeds_8_to_15() {
        run(8..=15, RETRIES);
    }
}

/// A line of the output of `terraform apply -json`.
#[derive(Deserialize)]
struct Message {
    diagnostic: Option<Diagnostic>,
}

#[derive(Deserialize)]
struct Diagnostic {
    severity: String,
    summary: String,
    detail: String,
    address: Option<String>,
}

fn errors_in(output: &str) -> Vec<Error> {
    let messages = output.lines().filter_map(|it| serde_json::from_str::<Message>(it).ok());
    let errors = messages.filter_map(|it| it.diagnostic).filter(|it| it.severity == "error");
    let error = |Diagnostic { summary, detail, address, .. }| {
        let address = address.unwrap_or_default();
        let resource = Resource::ALL.into_iter().find(|it| address.starts_with(it.type_name()));
        let resource = resource.unwrap_or(Resource::ControlPlane);
        Error { resource, text: format!("{summary}: {detail}") }
    };
    errors.map(error).collect()
}

fn pid(number: u32) -> Pid {
    Pid::from_raw(number.try_into().unwrap()).unwrap()
}

fn target_option(target: Option<Resource>) -> Option<String> {
    target.map(|it| match it {
        Resource::ControlPlane => "-target=ha_kubeconfig_file.admin".to_owned(),
        _ => format!("-target={}.this", it.type_name()),
    })
}

fn read_files(directory: &Path, prefix: &str, files: &mut BTreeMap<String, Vec<u8>>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = format!("{prefix}{}", entry.file_name().display());
        match fs::read(entry.path()) {
            Ok(content) => drop(files.insert(name, content)),
            Err(_) => read_files(&entry.path(), &format!("{name}/"), files),
        }
    }
}

struct Real {
    on: ControlPlaneEnv,
}

impl Real {
    fn new() -> Self {
        let on = ControlPlaneEnv::new(Engine::Terraform).unwrap();
        let identity = format!("provider \"ha\" {{ recovery_identity = \"{IDENTITY}\" }}");
        fs::write(on.path("provider_override.tf"), identity).unwrap();
        fs::create_dir(on.path("safe")).unwrap();
        Self { on }
    }

    fn root(&self, machine: Machine) -> PathBuf {
        self.on.root(&machine.0.to_string())
    }

    fn address(&self, machine: Machine) -> String {
        self.on.number(100 + machine.0).to_string()
    }

    fn write(&self, config: &Config) {
        let host =
            |it| json!({"address": self.address(it), "transport": "local", "root": self.root(it)});
        let kubeconfig = json!({"control_plane": "${ha_control_plane.this.access}", "path": self.on.path("kubeconfig")});
        let mut resources = json!({"ha_kubeconfig_file": {"admin": kubeconfig}});
        let versions = Versions { etcd: ETCD, kubernetes: KUBERNETES.as_str() };
        for resource in Resource::ALL {
            let mut arguments = config.arguments(resource, versions, host);
            if let Some(name) = resource.etcd_attribute() {
                arguments[name] = "${ha_etcd_cluster.this.access}".into();
            }
            resources[resource.type_name()]["this"] = arguments;
        }
        let control_plane = &mut resources["ha_control_plane"]["this"];
        for component in ["api_server", "controller_manager", "scheduler"] {
            control_plane[component]["environment"] =
                gogc().map_or(Json::Null, |it| json!({"GOGC": it}));
        }
        let text = json!({"resource": resources}).to_string();
        fs::write(self.on.path("main.tf.json"), text).unwrap();
    }

    /// Runs `kubectl` with the kubeconfig that Terraform has written. Retries a failure for up to [`RECONNECT`].
    fn kubectl(&self, node: Machine, arguments: &[&str]) -> Result<String, String> {
        let deadline = Instant::now() + RECONNECT;
        loop {
            let output = Command::new(self.on.path("programs/kubectl"))
                .arg(format!("--kubeconfig={}", self.on.path("kubeconfig").display()))
                .arg(format!("--server=https://{}:{PORT}", self.address(node)))
                .args(["--request-timeout=10s", NAMESPACE])
                .args(arguments)
                .env("HOME", self.on.path("home"))
                .output()
                .unwrap();
            let complaint = String::from_utf8_lossy(&output.stderr);
            if output.status.success() || complaint.contains("already exists") {
                return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
            }
            if deadline < Instant::now() {
                return Err(complaint.into_owned());
            }
            sleep(Duration::from_secs(1));
        }
    }

    /// Returns whether aggregated API servers are told to accept clients of a CA.
    fn publishes(&self, node: Machine, ca: &str) -> bool {
        let name = "extension-apiserver-authentication";
        let get = ["get", "configmap", name, "--namespace=kube-system", "-o=jsonpath={.data.*}"];
        self.kubectl(node, &get).unwrap().contains(ca.trim())
    }

    /// Kills all processes of a machine, and deletes its files.
    fn wipe(&self, machine: Machine) {
        let root = self.root(machine);
        until("the processes of a machine have ended", || {
            let processes = processes_of(&format!("{}/", root.display()));
            for (pid, _) in &processes {
                // It may have ended with its supervisor.
                let _ = kill_process(*pid, Signal::KILL);
            }
            processes.is_empty().then_some(())
        });
        fs::remove_dir_all(root).unwrap();
    }
}

impl System for Real {
    /// Each node needs half a gigabyte of memory.
    const MAX_NODES: usize = 2;
    /// `host.root` of a local host cannot change.
    const MOVES_KEYS: bool = false;

    fn apply(
        &mut self,
        config: &Config,
        target: Option<Resource>,
        interrupt: Option<Interrupt>,
    ) -> Outcome {
        self.write(config);
        let (log, output) = (self.on.path("apply.log"), self.on.path("apply.json"));
        fs::write(&log, "").unwrap();
        let mut command = self.on.command(&["apply", "-auto-approve", "-json"]);
        command.args(target_option(target)).env("TF_LOG_PROVIDER", "INFO").env("TF_LOG_PATH", &log);
        command.stdout(fs::File::create(&output).unwrap()).stderr(Stdio::null()).process_group(0);
        let mut child = command.spawn().unwrap();

        let mut is_interrupted = false;
        while let Some(Interrupt { progress, kills }) = interrupt
            && !is_interrupted
            && child.try_wait().unwrap().is_none()
        {
            // Most applies have a few steps, and the longest have a few dozen.
            let steps = fs::read_to_string(&log).unwrap_or_default().matches(": done").count();
            is_interrupted = progress.pow(2) / 600 < steps;
            if is_interrupted && kills {
                for provider in children(child.id()) {
                    // It may have ended by now.
                    let _ = kill_process(pid(provider), Signal::KILL);
                }
            } else if is_interrupted {
                kill_process_group(pid(child.id()), Signal::INT).unwrap();
            }
            sleep(Duration::from_millis(100));
        }
        if child.wait().unwrap().success() {
            return Outcome::Done;
        }
        let output = fs::read_to_string(output).unwrap();
        let errors = errors_in(&output);
        assert!(is_interrupted || !errors.is_empty(), "it failed without an error: {output}");
        if is_interrupted { Outcome::Interrupted } else { Outcome::Failed(errors) }
    }

    fn plan_is_empty(&mut self, config: &Config, target: Option<Resource>) -> Result<(), String> {
        self.write(config);
        let mut command = self.on.command(&["plan", "-detailed-exitcode"]);
        command.args(target_option(target));
        let run = self.on.output("plan", command);
        if run.code == Some(0) { Ok(()) } else { Err(run.text) }
    }

    fn import(&mut self, config: &Config, resource: Resource, from: Machine) -> Result<(), String> {
        self.write(config);
        let id = resource.import_id(&format!("local:{}", self.root(from).display()));
        let run = self.on.run(&["import", &format!("{}.this", resource.type_name()), &id]);
        if run.code == Some(0) { Ok(()) } else { Err(run.text) }
    }

    fn lose_state(&mut self) {
        for file in ["terraform.tfstate", "kubeconfig"] {
            // It may be lost already.
            let _ = fs::remove_file(self.on.path(file));
        }
    }

    fn recovery_bundle(&self) -> Option<String> {
        self.on.attributes()["recovery_bundle"].as_str().map(str::to_owned)
    }

    fn destroy(&mut self, machine: Machine) {
        self.wipe(machine);
        // A link to nowhere keeps the provider from creating the directory again.
        symlink("destroyed", self.root(machine)).unwrap();
    }

    fn reinstall(&mut self, machine: Machine) {
        self.wipe(machine);
        fs::create_dir(self.root(machine)).unwrap();
    }

    fn files(&self, machine: Machine, directory: &str) -> BTreeMap<String, Vec<u8>> {
        let mut files = BTreeMap::new();
        read_files(&self.root(machine).join(&directory[1..]), "", &mut files);
        files
    }

    fn safe_place(&self) -> PathBuf {
        self.on.path("safe")
    }

    fn secrets(&mut self, node: Machine) -> Result<BTreeSet<String>, String> {
        let names =
            self.kubectl(node, &["get", "secrets", "-o=jsonpath={.items[*].metadata.name}"])?;
        let names: Vec<_> = names.split_whitespace().collect();
        // The list may come from the cache of the server. A request by name reads from etcd, and decrypts.
        if !names.is_empty() {
            self.kubectl(node, &[&["get", "secrets"], &names[..]].concat())?;
        }
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn write_secret(&mut self, node: Machine, name: &str) -> Result<(), String> {
        self.kubectl(node, &["create", "secret", "generic", name, "--from-literal=a=b"]).map(drop)
    }

    fn token(&mut self, node: Machine) -> Result<String, String> {
        self.kubectl(node, &["create", "token", "default", "--duration=24h"])
    }

    fn accepts(&mut self, machine: Machine, credential: &Credential) -> bool {
        let Credential { signer, text, ca } = credential;
        let port = if *signer == Key::EtcdCa { 2379 } else { PORT };
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--insecure", "--max-time", "20", "--output", "/dev/null"]);
        curl.args(["--write-out", "%{http_code}", "--header", "X-Remote-User: anna"]);
        if *signer == Key::ServiceAccount {
            curl.args(["--oauth2-bearer", text]);
        } else {
            fs::write(self.on.path("client.pem"), text).unwrap();
            curl.arg("--cert").arg(self.on.path("client.pem"));
        }
        // Every authenticated client may read this path of an API server, and etcd has it too.
        let output = curl.arg(format!("https://{}:{port}/version", self.address(machine))).output();
        output.unwrap().stdout == b"200"
            || matches!(signer, Key::Ca | Key::FrontProxyCa) && self.publishes(machine, ca)
    }
}
