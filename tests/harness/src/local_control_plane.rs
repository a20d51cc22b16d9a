//! A test environment with local hosts and the binaries of etcd and Kubernetes.

use std::fs;
use std::ops::Deref;
use std::os::unix::fs::symlink;
use std::process::{Command, Output};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::binaries::{COMPONENTS, binaries};
use crate::engine::Engine;
use crate::local_hosts::{LocalHosts, processes_of};
use crate::processes::{gogc, until_within};
use crate::run::Run;
use crate::versions::{ETCD, KUBERNETES};

/// The keys of the nodes.
pub const NODES: [&str; 3] = ["a", "b", "c"];
/// The port of API servers.
pub const PORT: u16 = 6443;

/// Timeout of waits. Several API servers start at once on a few busy cores.
const LIMIT: Duration = Duration::from_mins(1);

/// [`LocalHosts`] with etcd and Kubernetes.
pub struct ControlPlaneEnv {
    hosts: LocalHosts,
}

impl ControlPlaneEnv {
    /// Creates the environment. If the binaries are unavailable, prints why and returns `None`.
    pub fn new(engine: Engine) -> Option<Self> {
        let (etcd, kubernetes) =
            (binaries("etcd", ETCD)?, binaries("kubernetes", KUBERNETES.as_str())?);
        let at = Self { hosts: LocalHosts::new(engine, 192) };
        // Put all binaries into one directory, as an offline mirror has them.
        fs::create_dir(at.path("programs")).unwrap();
        for entry in [etcd, kubernetes].iter().flat_map(|it| fs::read_dir(it).unwrap()) {
            let entry = entry.unwrap();
            symlink(entry.path(), at.path("programs").join(entry.file_name())).unwrap();
        }
        let block = format!(
            "terraform {{\n  required_providers {{\n    ha = {{ source = \"terraform-ha/ha\" }}\n  }}\n}}\n\
             provider \"ha\" {{\n  artifacts = {{ directory = \"{}\" }}\n}}\n",
            at.path("programs").display()
        );
        at.provider(&block);
        Some(at)
    }

    /// Returns the address of a node, or for any other name that of the single etcd member.
    pub fn address(&self, node: &str) -> String {
        let number = NODES.iter().zip(20..).find(|it| *it.0 == node).map_or(10, |it| it.1);
        self.number(number).to_string()
    }

    /// Configures a control plane of these nodes on one etcd member. `more` has further arguments of the control plane, and `rest` is
    /// appended to the file.
    pub fn spec(&self, nodes: &[&str], more: &str, rest: &str) {
        let element = |it: &str| self.element(it, self.address(it));
        let nodes: String = nodes.iter().map(|it| element(it)).collect();
        let endpoint = format!("{}:{PORT}", self.address("a"));
        let (etcd, path) = (element("etcd"), self.path("kubeconfig"));
        let more = with_recipients(&with_gogc(more));
        self.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"store\"\n  version = \"{ETCD}\"\n  \
             deletion_protection = false\n  on_destroy = \"purge\"\n  members = {{\n{etcd}  }}\n}}\n\
             resource \"ha_control_plane\" \"this\" {{\n  name = \"prod\"\n  version = \"{KUBERNETES}\"\n  \
             endpoint = \"{endpoint}\"\n  etcd = ha_etcd_cluster.this.access\n  deletion_protection = false\n  \
             {more}\n  nodes = {{\n{nodes}  }}\n}}\n\
             resource \"ha_kubeconfig_file\" \"admin\" {{\n  control_plane = ha_control_plane.this.access\n  \
             path = \"{}\"\n}}\n{rest}\n",
            path.display()
        ));
    }

    /// Returns the attributes of the control plane in the state.
    pub fn attributes(&self) -> Value {
        self.stored_of("ha_control_plane", "this").unwrap()["attributes"].clone()
    }

    /// Removes a resource from the state.
    #[track_caller]
    pub fn forget(&self, address: &str) {
        let mut command = self.bare();
        command.args(["state", "rm", address]);
        self.output("state rm", command).succeeds();
    }

    /// Runs a destroy that must succeed and remove the kubeconfig.
    #[track_caller]
    pub fn destroy_all(&self) -> Run {
        let run = self.destroy();
        assert!(!self.path("kubeconfig").exists());
        run
    }

    /// Runs `kubectl` against the API server of a node.
    pub fn ask(&self, node: &str, arguments: &[&str]) -> Output {
        self.ask_by("kubeconfig", node, arguments)
    }

    /// Like [`Self::ask`], with the kubeconfig `file`.
    pub fn ask_by(&self, file: &str, node: &str, arguments: &[&str]) -> Output {
        Command::new(self.path("programs/kubectl"))
            .arg(format!("--kubeconfig={}", self.path(file).display()))
            .arg(format!("--server=https://{}:{PORT}", self.address(node)))
            .arg("--request-timeout=10s")
            .args(arguments)
            .env("HOME", self.path("home"))
            .env("PATH", self.path("programs"))
            .output()
            .unwrap()
    }

    /// Runs `kubectl` against the API server of a node, and returns its output. It must succeed.
    #[track_caller]
    pub fn kubectl(&self, node: &str, arguments: &[&str]) -> String {
        let output = self.ask(node, arguments);
        assert!(output.status.success(), "{arguments:?} through {node}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Waits until `kubectl` prints exactly `printed`.
    #[track_caller]
    pub fn until_kubectl(&self, node: &str, arguments: &[&str], printed: &str) {
        let what = format!("{arguments:?} through {node} prints {printed:?}");
        let asked = || {
            let output = self.ask(node, arguments);
            let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            (text == printed).then_some(())
        };
        until_within(LIMIT, &what, asked);
    }

    /// Returns the HTTP status of an anonymous request to an API server.
    pub fn status(&self, node: &str, path: &str) -> String {
        let output = Command::new("curl")
            .args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"])
            .arg(self.root(node).join("etc/kubernetes-prod/pki/ca.crt"))
            .arg(format!("https://{}:{PORT}{path}", self.address(node)))
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the value of a key as etcd stores it.
    pub fn raw(&self, key: &str) -> Vec<u8> {
        self.etcdctl(&["get", key, "--print-value-only"], b"")
    }

    /// Runs `etcdctl` with this input, and returns its output. It must succeed.
    #[track_caller]
    pub fn etcdctl(&self, arguments: &[&str], input: &[u8]) -> Vec<u8> {
        let keys = self.root("etcd").join("etc/etcd-store");
        let file = self.path("etcdctl-input");
        fs::write(&file, input).unwrap();
        let output = Command::new(self.path("programs/etcdctl"))
            .arg(format!("--endpoints=https://{}:2379", self.address("etcd")))
            .arg(format!("--cacert={}", keys.join("ca.crt").display()))
            .arg(format!("--cert={}", keys.join("server.crt").display()))
            .arg(format!("--key={}", keys.join("server.key").display()))
            .args(arguments)
            .stdin(fs::File::open(file).unwrap())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    }

    /// Returns the processes of a node whose binary's name begins with `program`.
    pub fn processes(&self, node: &str, program: &str) -> Vec<Pid> {
        let root = format!("{}/", self.root(node).display());
        let all = processes_of(&root).into_iter();
        let runs_program = |process: &(Pid, String)| {
            let path = process.1.split(' ').next().unwrap_or_default();
            path.trim_end_matches('/').rsplit('/').next().is_some_and(|it| it.starts_with(program))
        };
        all.filter(runs_program).map(|(pid, _)| pid).collect()
    }

    /// Returns the process of each of the [`COMPONENTS`] on a node.
    #[track_caller]
    pub fn components(&self, node: &str) -> [Pid; 3] {
        COMPONENTS.map(|program| match self.processes(node, program)[..] {
            [one] => one,
            ref all => panic!("{program} on {node}: {all:?}"),
        })
    }

    /// Kills the components of a node and the supervisors that would restart them, as a power loss does.
    pub fn end(&self, node: &str) {
        for program in ["ha-agent", "kube-"] {
            for pid in self.processes(node, program) {
                // The process may have exited with its supervisor.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

/// Adds an empty `recovery_recipients` to the arguments of a control plane or of the module, unless they set it.
pub fn with_recipients(arguments: &str) -> String {
    if arguments.contains("recovery_recipients") {
        return arguments.to_owned();
    }
    format!("{arguments}\n  recovery_recipients = []")
}

/// Adds [`gogc`] to the arguments of a control plane, for each component that they do not configure.
fn with_gogc(arguments: &str) -> String {
    let Some(percent) = gogc() else { return arguments.to_owned() };
    let components = ["api_server", "controller_manager", "scheduler"].into_iter();
    let unset = components.filter(|it| !arguments.contains(&format!("{it} =")));
    unset.fold(arguments.to_owned(), |all, it| {
        format!("{all}\n  {it} = {{ environment = {{ GOGC = \"{percent}\" }} }}")
    })
}

impl Deref for ControlPlaneEnv {
    type Target = LocalHosts;

    fn deref(&self) -> &LocalHosts {
        &self.hosts
    }
}
