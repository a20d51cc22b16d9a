//! A directory with the provider that is shipped, and directories that stand for hosts.

use std::fmt::Display;
use std::fs;
use std::net::IpAddr;
use std::ops::Deref;
use std::path::PathBuf;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::agents;
use crate::directory::Directory;
use crate::engine::Engine;

/// All that runs there ends when this is dropped.
pub struct LocalHosts {
    directory: Directory,
    network: u8,
}

impl LocalHosts {
    /// `network` is one of 64, 128 and 192: of its own for each kind of test.
    pub fn new(engine: Engine, network: u8) -> Self {
        let mut directory = Directory::with_ha(engine);
        let agents = agents::agents_in(directory.path("agents"), agents::agent());
        directory.environment.push(("HA_AGENT_DIRECTORY".to_owned(), agents));
        let network = if engine == Engine::Terraform { network } else { network | 32 };
        Self { directory, network }
    }

    /// What stands for `/` on a host.
    pub fn root(&self, node: &str) -> PathBuf {
        self.path("hosts").join(node)
    }

    /// The address with this last number, one of its own for each test process.
    pub fn number(&self, number: u8) -> IpAddr {
        let [.., high, low] = std::process::id().to_be_bytes();
        IpAddr::from([127, self.network | (high & 31), low, number])
    }

    /// A member or node of its own, as an element of a map.
    pub fn element(&self, node: &str, address: impl Display) -> String {
        let root = self.root(node);
        format!(
            "    {node} = {{ host = {{ address = \"{address}\", transport = \"local\", root = \"{}\" }} }}\n",
            root.display()
        )
    }

    /// The stored attributes of the first resource.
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
            // It may have ended on its own.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// Processes with this path in their command lines, in which `/ ` stands between two arguments.
pub fn processes_of(path: &str) -> Vec<(Pid, String)> {
    let line = |pid: Pid| {
        let line = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).ok()?;
        let line = String::from_utf8_lossy(&line).replace('\0', "/ ");
        line.contains(path).then_some((pid, line))
    };
    processes().filter_map(line).collect()
}

/// Processes in a directory that begins so: those of Nginx have command lines of their own.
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
