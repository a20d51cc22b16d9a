//! A working directory with the provider `ha`, and directories that act as hosts.

use std::fmt::Display;
use std::net::IpAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::directory::Directory;
use crate::engine::Engine;
use crate::{agents, mount, spare_disk};

/// A working directory with local hosts. Dropping it kills all processes of these hosts.
pub struct LocalHosts {
    directory: Directory,
    network: u8,
    has_spare_disk: bool,
}

impl LocalHosts {
    /// Creates the directory. `network` is 64, 128 or 192, and keeps the loopback addresses of the test suites apart.
    pub fn new(engine: Engine, network: u8) -> Self {
        let mut directory = Directory::with_ha(engine);
        let agents = agents::agents_in(directory.path("agents"), agents::agent());
        directory.environment.push(("HA_AGENT_DIRECTORY".to_owned(), agents));
        let network = if engine == Engine::Terraform { network } else { network | 32 };
        let has_spare_disk = spare_disk::create_directory(&directory.path("hosts"));
        Self { directory, network, has_spare_disk }
    }

    /// Returns the directory that acts as `/` of a host.
    pub fn root(&self, node: &str) -> PathBuf {
        self.path("hosts").join(node)
    }

    /// Returns the log of a service, such as `etcd-prod`, or `None` if the service has never started.
    pub fn service_log(&self, node: &str, service: &str) -> Option<String> {
        fs::read_to_string(self.root(node).join(format!("var/log/ha/{service}.log"))).ok()
    }

    /// Starts a service, such as `etcd-prod`, without the provider. A real host would start it at boot.
    pub fn start_service(&self, node: &str, service: &str) {
        let mut supervisor = Command::new(agents::agent());
        supervisor.args(["supervise", "--unit", &format!("{service}.service"), "--root"]);
        supervisor
            .arg(self.root(node))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut supervisor = supervisor.spawn().unwrap();
        // The supervisor closes its output once it has started the service.
        io::read_to_string(supervisor.stdout.take().unwrap()).unwrap();
        std::thread::spawn(move || supervisor.wait());
    }

    /// Kills all processes of a host, and makes it unreachable.
    pub fn power_off(&self, node: &str) {
        let root = self.root(node);
        for (pid, _) in processes_of(&format!("{}/", root.display())) {
            // The process may have exited with its supervisor.
            let _ = kill_process(pid, Signal::KILL);
        }
        fs::rename(&root, root.with_extension("off")).unwrap();
        // A local host whose root is not a directory is unreachable.
        fs::write(root, "").unwrap();
    }

    /// Makes a host reachable again after [`Self::power_off`]. It starts no service.
    pub fn power_on(&self, node: &str) {
        let root = self.root(node);
        fs::remove_file(&root).unwrap();
        fs::rename(root.with_extension("off"), root).unwrap();
    }

    /// Returns the loopback address with this last octet. Each test process has its own addresses.
    pub fn number(&self, number: u8) -> IpAddr {
        let [.., high, low] = std::process::id().to_be_bytes();
        IpAddr::from([127, self.network | (high & 31), low, number])
    }

    /// Returns the HCL of a local host as an element of `members` or `nodes`.
    pub fn element(&self, node: &str, address: impl Display) -> String {
        let root = self.root(node);
        format!(
            "    {node} = {{ host = {{ address = \"{address}\", transport = \"local\", root = \"{}\" }} }}\n",
            root.display()
        )
    }

    /// Returns the attributes of the first resource in the state.
    pub fn attributes(&self) -> Value {
        self.state()["resources"][0]["instances"][0]["attributes"].clone()
    }
}

impl Deref for LocalHosts {
    type Target = Directory;

    fn deref(&self) -> &Directory {
        &self.directory
    }
}

impl Drop for LocalHosts {
    fn drop(&mut self) {
        let hosts = format!("{}/", self.path("hosts").display());
        let named = processes_of(&hosts).into_iter().map(|it| it.0);
        for pid in named.chain(working_in(&hosts)).collect::<Vec<_>>() {
            // The process may have exited already.
            let _ = kill_process(pid, Signal::KILL);
        }
        if self.has_spare_disk {
            mount::detach(&self.path("hosts"));
        }
    }
}

/// Returns the processes whose command line contains `path`, each with that line. Its arguments are separated by `/ `.
pub fn processes_of(path: &str) -> Vec<(Pid, String)> {
    let line = |pid: Pid| {
        let line = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).ok()?;
        let line = String::from_utf8_lossy(&line).replace('\0', "/ ");
        line.contains(path).then_some((pid, line))
    };
    processes().filter_map(line).collect()
}

/// Returns the processes whose working directory is below `path`. This finds Nginx, which rewrites its command line.
fn working_in(path: &str) -> impl Iterator<Item = Pid> {
    processes().filter(move |pid| {
        let directory = fs::read_link(format!("/proc/{}/cwd", pid.as_raw_nonzero()));
        directory.is_ok_and(|it| it.starts_with(path))
    })
}

fn processes() -> impl Iterator<Item = Pid> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    all.filter_map(|it| Pid::from_raw(it.file_name().to_str()?.parse().ok()?))
}
