//! Simulated etcd processes on in-memory hosts. Each process uses the data files of its host.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clients::etcd::Transfers;
use clients::etcd::fake::identity;
use rustls::ServerConfig;
use testkit::hosts::FakeHost;
use tokio::time::Instant;

use super::cluster::{Cluster, Present};
use super::flags::Flags;
use crate::drivers::fake::machines::Hosts;

/// From this minor version on, etcd exits if its log has entries that etcd 3.5 wrote.
const READS_NO_V2: u16 = 7;

/// The error of a member whose data cannot be read.
const DAMAGED: &str = "walpb: crc mismatch";

/// The simulated clusters and their running processes.
#[derive(Clone, Default)]
pub(crate) struct Programs {
    /// The clusters, by cluster ID.
    pub(super) clusters: BTreeMap<u64, Cluster>,
    /// The running processes, by host address.
    pub(super) running: BTreeMap<String, Process>,
    /// The reasons why processes exited, oldest first.
    pub(super) ends: Vec<String>,
    /// Violations of safety invariants.
    pub(super) violations: Vec<String>,
    /// The number of no-op entries that were requested.
    pub(super) asked: usize,
    /// True if a control plane has written objects.
    pub(crate) has_objects: bool,
    /// The recovery bundles of control planes, by their keys.
    pub(crate) bundles: BTreeMap<String, String>,
    /// The time that a member needs to hash its data.
    pub(crate) hash_time: Duration,
    /// The times at which members were asked for a hash, oldest first.
    pub(crate) hash_requests: Vec<Instant>,
}

#[derive(Clone)]
pub(super) struct Process {
    pub(super) number: u32,
    pub(super) unit: String,
    pub(super) cluster: u64,
    pub(super) member: u64,
    /// True if the process listens at the peer URL that the member list has for it.
    is_reachable: bool,
    since: Instant,
    /// The number of no-op entries that the cluster had when the process started.
    pub(super) skipped: u64,
    /// The databases that the process has sent and received.
    pub(super) transfers: Transfers,
    pub(super) flags: Flags,
}

impl Programs {
    /// Describes the state without process IDs and times, for comparing two states.
    pub(super) fn in_words(&self) -> String {
        let process = |(at, it): (&String, &Process)| {
            format!("{at} {} {:x} {} {:?}", it.unit, it.member, it.is_reachable, it.flags)
        };
        let running: Vec<_> = self.running.iter().map(process).collect();
        format!("{:?} {running:?}", self.clusters)
    }

    /// Updates the simulation to match the units that are now running on the hosts.
    pub(super) fn catch_up(&mut self, hosts: &Hosts, now: Instant) {
        let mut begun = Vec::new();
        for (at, host) in hosts {
            let is_member =
                |unit: &str| unit.starts_with("etcd-") && !unit.starts_with("etcd-backup-");
            let found = host.processes().into_iter().find(|it| is_member(&it.0));
            let known = self.running.get(at).map(|it| it.number);
            if found.as_ref().map(|it| it.1) == known {
                continue;
            }
            if let Some(stopped) = self.running.remove(at) {
                // A restore stops all members before it replaces their data, so losing the quorum is no violation then.
                let prepared = stopped.flags.prepared();
                let is_prepared =
                    |it: &FakeHost| prepared.iter().any(|path| it.file(path).is_some());
                if !hosts.values().any(is_prepared) {
                    self.judge(hosts, at);
                }
            }
            if let Some((unit, number, text)) = found {
                match Flags::read(&unit, &text) {
                    Ok(flags) if !host.has_address(flags.client.ip()) => {
                        self.end(host, at, &unit, "bind: cannot assign requested address");
                    }
                    Ok(flags) => begun.push((at, unit, number, flags)),
                    Err(why) => self.end(host, at, &unit, &why),
                }
            }
        }
        // Boot the members that bootstrap first, so that members that join can find them.
        begun.sort_by_key(|(at, .., flags)| (!flags.is_new, (*at).clone()));
        for (at, unit, number, flags) in begun {
            match self.boot(hosts, at, &flags) {
                Ok((cluster, member)) => {
                    let found = self.clusters.get(&cluster);
                    let skipped = found.map(|it| it.entries).unwrap_or_default();
                    let listed = found.and_then(|it| it.members.get(&member));
                    let is_reachable = listed.is_some_and(|it| it.peer_url == flags.peer_url);
                    let process = Process {
                        number,
                        unit,
                        cluster,
                        member,
                        is_reachable,
                        since: now,
                        skipped,
                        transfers: Transfers::default(),
                        flags,
                    };
                    self.running.insert(at.clone(), process);
                    self.keep_up(hosts);
                }
                Err(why) => self.end(&hosts[at], at, &unit, &why),
            }
        }
        self.keep_up(hosts);
    }

    pub(super) fn end(&mut self, host: &FakeHost, at: &str, unit: &str, why: &str) {
        self.ends.push(format!("{at}: {why}"));
        if why == DAMAGED {
            host.restart_in_loop(unit, &format!("panic: {why}"));
        } else {
            host.crash(unit);
        }
    }

    /// Records a violation if stopping the member on `at` costs a cluster of three or more voters its quorum.
    fn judge(&mut self, hosts: &Hosts, at: &str) {
        for cluster in self.clusters.clone().into_values() {
            let present = self.present(hosts, &cluster);
            let voters = cluster.voters().count();
            if cluster.has_quorum && 3 <= voters && !cluster.has_majority(&present) {
                self.violations.push(format!(
                    "{} of {voters} members are left when the one on {at} stops",
                    present.len()
                ));
            }
        }
    }

    pub(super) fn keep_up(&mut self, hosts: &Hosts) {
        let ids: Vec<_> = self.clusters.keys().copied().collect();
        for id in ids {
            let Some(mut cluster) = self.clusters.get(&id).cloned() else { continue };
            let present = self.present(hosts, &cluster);
            cluster.keep_up(&present);
            if cluster.has_quorum {
                let there = self.running.values().filter(|it| it.cluster == id);
                for process in there.filter(|it| present.contains_key(&it.member)) {
                    if let Some(simulated) = cluster.members.get_mut(&process.member) {
                        simulated.name.clone_from(&process.flags.name);
                    }
                }
                let minors = self.running.values().filter(|it| it.cluster == id);
                cluster.follow(&minors.map(|it| it.flags.version.minor).collect());
            }
            self.clusters.insert(id, cluster);
        }
    }

    /// Returns the members that are running and that their peers can reach.
    pub(super) fn present(&self, hosts: &Hosts, cluster: &Cluster) -> Present {
        let is_there = |(at, it): &(&String, &Process)| {
            let is_alone = cluster.members.len() == 1;
            cluster.members.contains_key(&it.member)
                && (it.is_reachable || is_alone)
                && !hosts.get(*at).is_none_or(FakeHost::is_unreachable)
        };
        self.running.iter().filter(is_there).map(|(_, it)| (it.member, it.since)).collect()
    }

    /// Simulates the start of a process. Returns its cluster and member IDs, or the reason why it exits.
    fn boot(&mut self, hosts: &Hosts, at: &str, flags: &Flags) -> Result<(u64, u64), String> {
        let host = &hosts[at];
        let version = flags.version.to_string();
        if !host.has_installed("etcd", &version) {
            return Err(format!("there is no etcd {version}"));
        }
        if let Some(missing) = flags.files().find(|it| host.file(it).is_none()) {
            return Err(format!("there is no {missing}"));
        }
        if let Some(found) = host.file(&flags.data()) {
            return self.resume(flags, &String::from_utf8_lossy(&found));
        }
        if let Some(found) = host.file(&flags.restored()) {
            let (cluster, member) = self.restore(flags, &String::from_utf8_lossy(&found))?;
            host.edit(&flags.data(), format!("{cluster:x} {member:x}").as_bytes());
            return Ok((cluster, member));
        }
        if !flags.lists_itself() {
            return Err(format!("{} is not in its ETCD_INITIAL_CLUSTER", flags.name));
        }
        let (cluster, member) =
            if flags.is_new { self.found(flags) } else { self.join(hosts, flags)? };
        if let Some(it) = self.clusters.get_mut(&cluster) {
            it.started.insert(member);
            if READS_NO_V2 <= flags.version.minor {
                it.is_readable.insert(member);
            }
        }
        host.make_directory(&format!("{}/member", flags.data_dir));
        self.copy_wrong_data(hosts, cluster, (host, flags));
        host.edit(&flags.data(), format!("{cluster:x} {member:x}").as_bytes());
        if let Some(log) = &flags.wal_dir {
            host.edit(&format!("{log}/0.wal"), format!("{member:x}").as_bytes());
        }
        Ok((cluster, member))
    }

    fn resume(&mut self, flags: &Flags, data: &str) -> Result<(u64, u64), String> {
        let ids = data.split_once(' ').and_then(|(cluster, member)| {
            Some((u64::from_str_radix(cluster, 16).ok()?, u64::from_str_radix(member, 16).ok()?))
        });
        let (cluster, member) = ids.ok_or(DAMAGED)?;
        let known = self
            .clusters
            .get(&cluster)
            .ok_or("its data belongs to a cluster that no longer exists")?;
        if !known.members.contains_key(&member) {
            return Err("the member has been permanently removed from the cluster".to_owned());
        }
        if flags.version.minor < known.minor {
            return Err(format!("the cluster is at 3.{} already", known.minor));
        }
        if known.minor + 1 < flags.version.minor {
            self.violations.push(format!("{} skips a minor version", flags.name));
        }
        if READS_NO_V2 <= flags.version.minor && !known.is_readable.contains(&member) {
            return Err("its log has entries that it cannot read".to_owned());
        }
        if self.running.values().any(|it| it.cluster != cluster) {
            self.violations
                .push(format!("{} runs next to a member of another cluster", flags.name));
        }
        if self.running.values().any(|it| it.member == member) {
            self.violations.push(format!("{} runs twice", flags.name));
        }
        Ok((cluster, member))
    }

    fn join(&mut self, hosts: &Hosts, flags: &Flags) -> Result<(u64, u64), String> {
        let reported: Vec<_> = flags.initial.values().map(ToString::to_string).collect();
        let is_it = |cluster: &Cluster| {
            let present = self.present(hosts, cluster);
            let mut listed = cluster.members.iter().filter(|(id, _)| present.contains_key(id));
            cluster.has_majority(&present) && listed.any(|(_, it)| reported.contains(&it.peer_url))
        };
        let found = self.clusters.iter().find(|(_, it)| is_it(it));
        let (id, cluster) = found.ok_or("none of the peers that it was given answers")?;
        let mut listed: Vec<_> = cluster.members.values().map(|it| it.peer_url.clone()).collect();
        let mut reported = reported;
        listed.sort();
        reported.sort();
        if listed != reported {
            return Err(format!(
                "its initial peers are {reported:?}, but the members are {listed:?}"
            ));
        }
        let own = cluster.members.iter().find(|(_, it)| it.peer_url == flags.peer_url);
        let (member, _) = own.ok_or("its peer URL is not in the member list")?;
        if cluster.started.contains(member) {
            // Real etcd panics: the leader expects the member to have entries that it has lost.
            self.violations.push(format!("{} starts again without its data", flags.name));
        }
        Ok((*id, *member))
    }

    /// Returns the process that runs on this host.
    pub(super) fn on(&self, at: &str) -> Option<&Process> {
        self.running.get(at)
    }

    /// Returns the ID of the cluster that the member on a host serves, or `None` if the member is down, a learner or without a quorum.
    pub(crate) fn served_cluster(&self, at: &str) -> Option<u64> {
        let process = self.running.get(at)?;
        let cluster = self.clusters.get(&process.cluster)?;
        (cluster.has_quorum && cluster.is_voter(process.member)).then_some(process.cluster)
    }

    /// Returns the TLS configuration of the member. Like etcd, it reads the certificate files again for each connection.
    pub(super) fn identity(&self, host: &FakeHost, at: &str) -> Option<Arc<ServerConfig>> {
        let Flags { ca, certificate, key, .. } = &self.on(at)?.flags;
        let [ca, certificate, key] =
            [ca, certificate, key].map(|it| host.file(it).unwrap_or_default());
        identity(&ca, &certificate, &key)
    }
}
