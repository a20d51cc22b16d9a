//! An etcd member that runs without the provider, as the source and the destination of snapshots.

use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::processes::{Daemon, stdout_of, until};

/// A single member without TLS. Dropping it kills the process.
pub struct HandMadeEtcd {
    programs: PathBuf,
    /// The URL for clients.
    pub endpoint: String,
    _process: Daemon,
}

impl HandMadeEtcd {
    /// Starts `etcd` from the directory `programs` on a loopback address, and waits until it serves. Its log is written next to `data`.
    #[track_caller]
    pub fn start(programs: &Path, address: IpAddr, data: &Path) -> Self {
        Self::start_with(programs, address, data, &[])
    }

    /// Starts `etcd` like [`Self::start`], with further flags.
    #[track_caller]
    pub fn start_with(programs: &Path, address: IpAddr, data: &Path, flags: &[&str]) -> Self {
        let (endpoint, peer) = (format!("http://{address}:2379"), format!("http://{address}:2380"));
        let process = Daemon::start(
            Command::new(programs.join("etcd"))
                .arg(format!("--data-dir={}", data.display()))
                .arg(format!("--listen-client-urls={endpoint}"))
                .arg(format!("--advertise-client-urls={endpoint}"))
                .arg(format!("--listen-peer-urls={peer}"))
                .arg(format!("--initial-advertise-peer-urls={peer}"))
                .arg(format!("--initial-cluster=default={peer}"))
                .args(flags)
                .stderr(File::create(format!("{}.log", data.display())).unwrap()),
        );
        let member = Self { programs: programs.to_owned(), endpoint, _process: process };
        until("the hand-made etcd serves", || {
            member.command(&["endpoint", "health"]).output().unwrap().status.success().then_some(())
        });
        // The member records the cluster version shortly after its election. An earlier snapshot would have no version.
        until("the hand-made etcd has a cluster version", || {
            let url = format!("{}/version", member.endpoint);
            let versions = stdout_of(Command::new("curl").args(["-sS", "--noproxy", "*", &url]));
            (!versions.contains("not_decided")).then_some(())
        });
        member
    }

    /// Returns an `etcdctl` command for this member.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.programs.join("etcdctl"));
        command.arg(format!("--endpoints={}", self.endpoint)).args(arguments);
        command
    }

    /// Runs the `etcdctl` of the member's own release, and returns its output. It must succeed.
    #[track_caller]
    pub fn etcdctl(&self, arguments: &[&str]) -> String {
        stdout_of(&mut self.command(arguments))
    }

    /// Saves a snapshot with `etcdctl snapshot save`.
    #[track_caller]
    pub fn save(&self, file: &Path) {
        self.etcdctl(&["snapshot", "save", file.to_str().unwrap()]);
    }
}
