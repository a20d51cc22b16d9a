//! Preflight checks of individual hosts: architecture, identity, clock, privileges, disk space, ports and directory access.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

use host::messages::{FactsRequest, Obstacle, Passage};
use host::{Facts, HostError, HostName, Locked};
use planner::health::clocks::{Offset, check_for_certificates};
use planner::host::RENEW_IDENTITY;

use crate::engine::{Fleet, FleetKey, Stopped, by_spelling, most_severe};

/// The requirements that one host must meet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// True if the agent must run as root. That is not required when the agent is confined to its own root directory.
    pub root: bool,
    /// True if the host is about to get certificates, for which its clock must be nearly right.
    pub certificates: bool,
    /// Bytes that must be free on the file system of each path.
    pub space: Vec<(String, u64)>,
    /// TCP ports that must be unused, each with an address. An empty address means any address.
    pub ports: Vec<(String, u16)>,
    /// Directories that services must be able to reach.
    pub passages: Vec<Access>,
}

/// A directory that a service must be able to reach, and the identity of that service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The path of the directory.
    pub path: String,
    /// The user that the service runs as.
    pub user: String,
    /// The primary group of the service.
    pub group: String,
    /// Directories that the service's systemd unit hides from the service.
    pub hidden: Vec<String>,
}

/// The reason why a host failed the preflight checks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PreflightError {
    /// No binaries exist for the host's CPU architecture.
    #[error("its architecture is {0}, but only x86_64 and aarch64 are supported")]
    Architecture(String),
    /// The agent needs root privileges and does not have them.
    #[error("the agent does not run as root: log in as root, or allow the SSH user to use sudo")]
    NotRoot,
    /// A file system is too full.
    #[error("{path} has {available} bytes free, but {needed} are needed")]
    Space {
        /// A path on the file system.
        path: String,
        /// Bytes available to unprivileged users.
        available: u64,
        /// Bytes required.
        needed: u64,
    },
    /// A required path is on a read-only file system.
    #[error(
        "{path} is on a read-only file system: choose another directory; for binaries, set `install_directory` in the provider block"
    )]
    ReadOnly {
        /// The path that must be writable.
        path: String,
    },
    /// The free space of a file system could not be determined.
    #[error("cannot determine the free space at {path}: {reason}")]
    UnknownSpace {
        /// A path on the file system.
        path: String,
        /// The error that the host reported.
        reason: String,
    },
    /// The permissions of a parent directory prevent a service from reaching its directory.
    #[error(
        "{user} cannot enter {directory} (mode {mode:04o}) to reach {path}: run `chmod o+x {directory}` there"
    )]
    Closed {
        /// The user that the service runs as.
        user: String,
        /// The directory that the service needs.
        path: String,
        /// The parent directory that the user cannot enter.
        directory: String,
        /// The permission bits of `directory`.
        mode: u32,
    },
    /// The systemd unit hides a directory that the service needs.
    #[error(
        "{path} is below {directory}, which systemd hides from services: choose another directory, such as one below /var/lib"
    )]
    Hidden {
        /// The directory that the service needs.
        path: String,
        /// The hidden directory that contains `path`.
        directory: String,
    },
    /// A service's access to its directory could not be checked.
    #[error("cannot determine whether {user} can access {path}: {reason}")]
    UnknownAccess {
        /// The user that the service runs as.
        user: String,
        /// The directory that the service needs.
        path: String,
        /// The error that the host reported.
        reason: String,
    },
    /// Another process already listens on a required port.
    #[error("port {port} of {address} is already in use")]
    Port {
        /// The address that the other process listens on.
        address: String,
        /// The TCP port number.
        port: u16,
    },
    /// The host's clock differs too much from the clock of the machine that runs the provider.
    #[error(
        "its clock is {0} the machine that runs Terraform, and its certificates tolerate 5 minutes: run `timedatectl set-ntp true` on the machine whose time is wrong"
    )]
    Clock(Offset),
    /// The host has the same machine ID as another host, whose key is given.
    #[error(
        "it has the same machine-id as {0}: if it was cloned, run `{renew}` there, and reboot it",
        renew = RENEW_IDENTITY
    )]
    SameMachine(String),
    /// The host has no machine ID, so it cannot be distinguished from other hosts.
    #[error("it has no machine-id: run `systemd-machine-id-setup` there")]
    NoMachine,
}

impl Fleet {
    /// Checks each host in `keys` against the requirements that `needs` returns for it, which may depend on the host's current state.
    /// Unreachable hosts are skipped and left to the planner.
    ///
    /// # Errors
    /// Returns [`Stopped::PreflightFailed`] with every unsuitable host, or [`Stopped::StateUnknown`] if a host answers a query with an
    /// error.
    pub async fn preflight<F, A>(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        needs: F,
    ) -> Result<(), Stopped>
    where
        F: Fn(FleetKey, Locked) -> A + Sync,
        A: Future<Output = Result<Needs, HostError>> + Send,
    {
        let needs = &needs;
        let asked = self.some(keys, async |key, host| {
            let needs = needs(key, host.clone()).await?;
            let request = FactsRequest {
                disks: needs.space.iter().map(|(path, _)| path.clone().into()).collect(),
                listeners: !needs.ports.is_empty(),
                passages: needs.passages.iter().map(passage).collect(),
                ..FactsRequest::default()
            };
            Ok((host.facts(request).await?, needs))
        });
        let mut seen = BTreeMap::new();
        for (key, answer) in asked.await {
            match answer {
                Ok(answer) => drop(seen.insert(key, answer)),
                Err(error @ HostError::Failed { .. }) => return Err(Stopped::StateUnknown(error)),
                Err(_) => {}
            }
        }
        let found = unsuitable(&seen);
        if found.is_empty() { Ok(()) } else { Err(Stopped::PreflightFailed(found)) }
    }

    /// Checks that a certificate which is issued now would be valid on the hosts in `keys`, and on this machine. `called` names the
    /// resource in the error.
    ///
    /// # Errors
    /// Fails if two clocks are too far apart, or if a host does not answer.
    pub async fn check_clocks(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        called: &HostName,
    ) -> Result<(), HostError> {
        let asked = self.some(keys, async |_, host| {
            Ok(Offset(host.facts(FactsRequest::default()).await?.ahead))
        });
        check_for_certificates(&by_spelling(most_severe(asked.await)?)).map_err(|it| {
            HostError::Failed {
                host: called.clone(),
                call: "issue certificates".to_owned(),
                reason: it.to_string(),
            }
        })
    }
}

/// Returns every failed check, each with the key of its host. Only the observed hosts in `hosts` are checked.
fn unsuitable(hosts: &BTreeMap<FleetKey, (Facts, Needs)>) -> Vec<(FleetKey, PreflightError)> {
    let mut machines = BTreeMap::new();
    let mut found = Vec::new();
    for (key, (facts, needs)) in hosts {
        let mut report = |it| found.push((key.clone(), it));
        if !["x86_64", "aarch64"].contains(&facts.architecture.as_str()) {
            report(PreflightError::Architecture(facts.architecture.clone()));
        }
        if facts.machine_id.is_empty() {
            report(PreflightError::NoMachine);
        } else if let Some(other) = machines.insert(facts.machine_id.clone(), key.to_string()) {
            report(PreflightError::SameMachine(other));
        }
        if needs.certificates && Offset(facts.ahead).breaks_certificates() {
            report(PreflightError::Clock(Offset(facts.ahead)));
        }
        if needs.root && facts.user != 0 {
            report(PreflightError::NotRoot);
        }
        needs.space.iter().filter_map(|it| space(facts, it)).for_each(&mut report);
        needs.ports.iter().filter_map(|it| port(facts, it)).for_each(&mut report);
        let passages = needs.passages.iter().zip(&facts.obstacles);
        passages.filter_map(|(access, it)| closed(access, it)).for_each(&mut report);
    }
    found
}

fn space(facts: &Facts, (path, needed): &(String, u64)) -> Option<PreflightError> {
    let path = path.clone();
    let Some(disk) = facts.disks.iter().find(|it| it.path == path) else {
        return Some(PreflightError::UnknownSpace {
            path,
            reason: "the host did not report it".to_owned(),
        });
    };
    if !disk.error.is_empty() {
        return Some(PreflightError::UnknownSpace { path, reason: disk.error.clone() });
    }
    if disk.is_read_only {
        return Some(PreflightError::ReadOnly { path });
    }
    let (available, needed) = (disk.available, *needed);
    (available < needed).then_some(PreflightError::Space { path, available, needed })
}

fn passage(access: &Access) -> Passage {
    let Access { path, user, group, hidden } = access.clone();
    Passage { path: path.into(), user, group, hidden }
}

fn closed(access: &Access, obstacle: &Obstacle) -> Option<PreflightError> {
    let Access { path, user, .. } = access.clone();
    if !obstacle.error.is_empty() {
        let reason = obstacle.error.clone();
        return Some(PreflightError::UnknownAccess { user, path, reason });
    }
    let directory = String::from_utf8_lossy(&obstacle.directory).into_owned();
    match obstacle.mode {
        _ if directory.is_empty() => None,
        _ if obstacle.hidden => Some(PreflightError::Hidden { path, directory }),
        mode => Some(PreflightError::Closed { user, path, directory, mode }),
    }
}

fn port(facts: &Facts, (address, port): &(String, u16)) -> Option<PreflightError> {
    let is_any = |it: &str| it.is_empty() || it == "0.0.0.0" || it == "::";
    let taken = facts.listeners.iter().find(|it| {
        it.protocol() == host::messages::listener::Protocol::Tcp
            && it.port == u32::from(*port)
            && (it.address == *address || is_any(&it.address) || is_any(address))
    })?;
    Some(PreflightError::Port { address: taken.address.clone(), port: *port })
}

#[cfg(test)]
mod tests {
    use host::messages::{Disk, FactsReply, Listener};

    use super::*;

    fn host(machine: &str) -> FactsReply {
        FactsReply {
            machine_id: machine.to_owned(),
            architecture: "x86_64".to_owned(),
            disks: vec![Disk { path: "/".into(), available: 100, ..Disk::default() }],
            listeners: vec![
                Listener { address: "10.0.0.1".to_owned(), port: 2379, ..Listener::default() },
                Listener { address: "::".to_owned(), port: 22, ..Listener::default() },
                Listener { address: "10.0.0.1".to_owned(), port: 53, protocol: 1 },
            ],
            ..FactsReply::default()
        }
    }

    fn check(facts: &FactsReply, ahead: i128, needs: &Needs, expected: &[&str]) {
        let facts = Facts::new(facts.clone(), ahead);
        let other = Facts::new(host("m0"), 0);
        let hosts = BTreeMap::from([
            ("a".into(), (other, Needs::default())),
            ("b".into(), (facts, needs.clone())),
        ]);
        let found: Vec<_> =
            unsuitable(&hosts).into_iter().map(|(key, it)| format!("{key}: {it}")).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn reports_unsuitable_host_early() {
        let none = Needs::default();
        let fine = host("m1");
        check(&fine, 4_999_000_000, &none, &[]);
        let same = "b: it has the same machine-id as a: if it was cloned, run `rm -f /etc/machine-id /var/lib/dbus/machine-id /etc/ssh/ssh_host_* && systemd-machine-id-setup && ssh-keygen -A` there, and reboot it";
        check(&host("m0"), 0, &none, &[same]);
        check(
            &host(""),
            0,
            &none,
            &["b: it has no machine-id: run `systemd-machine-id-setup` there"],
        );
        let certificates = Needs { certificates: true, ..none.clone() };
        check(&fine, -307_260_000_000, &none, &[]);
        check(&fine, -290_000_000_000, &certificates, &[]);
        check(
            &fine,
            -307_260_000_000,
            &certificates,
            &[
                "b: its clock is 307.2 s behind the machine that runs Terraform, and its certificates tolerate 5 minutes: run `timedatectl set-ntp true` on the machine whose time is wrong",
            ],
        );
        let user = FactsReply { user: 1000, architecture: "riscv64".to_owned(), ..fine.clone() };
        check(
            &user,
            0,
            &Needs { root: true, ..none.clone() },
            &[
                "b: its architecture is riscv64, but only x86_64 and aarch64 are supported",
                "b: the agent does not run as root: log in as root, or allow the SSH user to use sudo",
            ],
        );
        let space = |path: &str, needed| Needs {
            space: vec![(path.to_owned(), needed)],
            ..Needs::default()
        };
        check(&fine, 0, &space("/", 100), &[]);
        check(&fine, 0, &space("/", 101), &["b: / has 100 bytes free, but 101 are needed"]);
        check(
            &fine,
            0,
            &space("/x", 1),
            &["b: cannot determine the free space at /x: the host did not report it"],
        );
        let mut fixed = fine.clone();
        fixed.disks[0].is_read_only = true;
        let text = "b: / is on a read-only file system: choose another directory; for binaries, set `install_directory` in the \
                    provider block";
        check(&fixed, 0, &space("/", 1), &[text]);
        let blocked = |directory: &str, mode, hidden| FactsReply {
            obstacles: vec![Obstacle {
                directory: directory.to_owned().into(),
                mode,
                hidden,
                ..Obstacle::default()
            }],
            ..fine.clone()
        };
        let path = |path: &str| {
            let (path, user) = (path.to_owned(), "etcd".to_owned());
            let access = Access { path, user, ..Access::default() };
            Needs { passages: vec![access], ..Needs::default() }
        };
        check(&blocked("", 0, false), 0, &path("/var/lib/etcd"), &[]);
        check(
            &blocked("/data", 0o700, false),
            0,
            &path("/data/etcd"),
            &[
                "b: etcd cannot enter /data (mode 0700) to reach /data/etcd: run `chmod o+x /data` there",
            ],
        );
        check(
            &blocked("/home", 0, true),
            0,
            &path("/home/etcd"),
            &[
                "b: /home/etcd is below /home, which systemd hides from services: choose another directory, such as one below /var/lib",
            ],
        );
        let port = |address: &str, port| Needs {
            ports: vec![(address.to_owned(), port)],
            ..Needs::default()
        };
        check(&fine, 0, &port("10.0.0.2", 2379), &[]);
        check(&fine, 0, &port("10.0.0.1", 53), &[]);
        let taken = "b: port 2379 of 10.0.0.1 is already in use";
        check(&fine, 0, &port("10.0.0.1", 2379), &[taken]);
        check(&fine, 0, &port("", 2379), &[taken]);
        let taken = "b: port 22 of :: is already in use";
        check(&fine, 0, &port("10.0.0.2", 22), &[taken]);
    }
}
