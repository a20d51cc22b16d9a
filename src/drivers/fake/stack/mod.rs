//! Simulated etcd and Kubernetes on the same in-memory hosts.
//!
//! An API server is ready only while it and a serving etcd member trust each other's certificates. Snapshots contain the Kubernetes
//! objects, and a restore brings them back.
#![allow(clippy::disallowed_methods, reason = "a snapshot has the time at which it was taken")]

mod data;
mod server;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use testkit::sequences::{Credential, Key};
use tokio::io::DuplexStream;
use tokio::time::Instant;

use self::data::Snapshot;
pub(crate) use self::data::member_objects;
use self::server::{Server, is_trusted};
use super::machines::{self, Hosts, SimulatedPrograms};
use crate::drivers::control_plane::fake as kubernetes;
use crate::drivers::etcd::fake as etcd;

pub(crate) type Machines = machines::Machines<Stack>;

/// The processes on all hosts.
#[derive(Clone, Default)]
pub(crate) struct Stack {
    etcd: etcd::Programs,
    pub(crate) kubernetes: kubernetes::Programs,
    /// The running etcd members, by host address.
    members: BTreeMap<String, Arc<Server>>,
    api_servers: BTreeMap<String, Arc<Server>>,
    /// API servers that have started since a test last cleared this list.
    pub(crate) started: Vec<Arc<Server>>,
    /// The hosts of the members that no proxy can connect to.
    pub(crate) closed_to_proxies: BTreeSet<String>,
    /// The ID of the etcd cluster that stores the objects of `kubernetes`.
    pub(crate) cluster: Option<u64>,
    /// True if each member keeps its own copy of the objects, which may be outdated or wrong.
    pub(crate) tracks_members: bool,
    /// The host that was just asked for a snapshot, and the path of its settings.
    requested_snapshot: Option<(String, String)>,
    /// The Unix time of the last snapshot. Snapshots are at least a second apart, because their names contain the time.
    last_snapshot: i64,
    /// The seconds by which the clock of the next snapshot is ahead.
    pub(crate) clock_ahead: i64,
    /// The snapshots in the order in which they were taken.
    pub(crate) snapshots: Vec<Snapshot>,
    /// The time of the last update, and the number of updates since the last change.
    updated: Option<(Instant, usize)>,
}

impl AsMut<etcd::Programs> for Stack {
    fn as_mut(&mut self) -> &mut etcd::Programs {
        &mut self.etcd
    }
}

impl AsMut<kubernetes::Programs> for Stack {
    fn as_mut(&mut self) -> &mut kubernetes::Programs {
        &mut self.kubernetes
    }
}

impl SimulatedPrograms for Stack {
    fn advance(&mut self, hosts: &Hosts, now: Instant) {
        if self.kubernetes.bundles != self.etcd.bundles {
            self.kubernetes.bundles.clone_from(&self.etcd.bundles);
            self.updated = None;
        }
        // Most calls change nothing. A change of etcd's members takes effect only after the first update that follows it.
        match &mut self.updated {
            Some((at, 2..)) if *at == now => return,
            Some((at, count)) => (*at, *count) = (now, *count + 1),
            None => self.updated = Some((now, 1)),
        }
        self.etcd.advance(hosts, now);
        for (at, host) in hosts {
            Server::follow(&mut self.members, (at, host), "etcd-prod");
            let started = Server::follow(&mut self.api_servers, (at, host), "kube-apiserver-prod");
            self.started.extend(started);
        }
        self.follow_data(hosts);
        self.teach_proxies(hosts);
        let cut_off = self.api_servers.keys().filter(|at| !self.reaches_etcd(hosts, at));
        self.kubernetes.cut_off = cut_off.cloned().collect();
        self.kubernetes.advance(hosts, now);
        if let Some((at, settings)) = self.requested_snapshot.take() {
            self.take_snapshot(&at, &hosts[&at], &settings);
        }
        if self.tracks_members {
            self.update_members(hosts);
        }
    }

    fn picture(&self) -> String {
        self.etcd.picture() + &self.kubernetes.picture()
    }

    /// Returns only the violations of etcd. The Kubernetes invariants assume that etcd always answers.
    fn violations(&mut self) -> &mut Vec<String> {
        self.etcd.violations()
    }

    fn ends(&self) -> &[String] {
        self.kubernetes.ends()
    }

    fn connect(machines: &Arc<Machines>, at: &str, address: &str) -> Option<DuplexStream> {
        etcd::connect(machines, at, address).or_else(|| kubernetes::connect(machines, at, address))
    }

    fn done(&mut self, what: &str) {
        self.updated = None;
        self.kubernetes.done(what);
        self.etcd.has_objects = !self.kubernetes.objects().is_empty();
        if let Some((at, settings)) = what.split_once(": take a snapshot with ") {
            self.requested_snapshot = Some((at.to_owned(), settings.to_owned()));
        }
    }
}

impl Stack {
    /// Replaces the Kubernetes objects when a different etcd cluster starts serving: with the objects of its snapshot, or with none.
    fn follow_data(&mut self, hosts: &Hosts) {
        let served = hosts.iter().find_map(|(at, it)| Some((self.etcd.served_cluster(at)?, it)));
        let Some((cluster, host)) = served.filter(|it| Some(it.0) != self.cluster) else { return };
        self.cluster = Some(cluster);
        let objects = match host.file("/var/lib/etcd/prod/member/snapshot") {
            // The snapshot of a surviving member contains no objects, which means that the current objects are kept.
            Some(snapshot) => {
                serde_json::from_slice(&snapshot).unwrap_or(self.kubernetes.objects())
            }
            None => kubernetes::Objects::default(),
        };
        self.etcd.has_objects = !objects.is_empty();
        self.kubernetes.restore(objects);
        self.etcd.bundles.clone_from(&self.kubernetes.bundles);
    }

    /// Gives each running proxy the serving members of the cluster that it reaches.
    fn teach_proxies(&mut self, hosts: &Hosts) {
        self.kubernetes.follow_proxies(hosts);
        let served =
            |at: &String| Some((format!("{at}:2379").parse().ok()?, self.etcd.served_cluster(at)?));
        let served: BTreeMap<SocketAddr, u64> = hosts.keys().filter_map(served).collect();
        for proxy in self.kubernetes.proxies.values_mut().filter(|it| it.runs()) {
            match proxy.members.keys().find_map(|it| served.get(it)) {
                Some(cluster) => {
                    proxy.members = served
                        .iter()
                        .filter(|it| it.1 == cluster)
                        .map(|it| (*it.0, !self.closed_to_proxies.contains(&it.0.ip().to_string())))
                        .collect();
                }
                None => proxy.members = proxy.members.keys().map(|it| (*it, false)).collect(),
            }
        }
    }

    /// Returns whether the API server of a host could open a new connection to one of its etcd endpoints.
    fn reaches_etcd(&self, hosts: &Hosts, at: &str) -> bool {
        let server = &self.api_servers[at];
        let client = server.current(&hosts[at], "etcd-certfile");
        let proxy = self.kubernetes.proxies.get(at).filter(|it| it.runs());
        let knows = |on: &String| match server.flag("etcd-servers") {
            list if !list.starts_with("unixs:") => list.contains(&format!("//{on}:")),
            _ => {
                proxy.is_some_and(|it| it.members.keys().any(|known| known.ip().to_string() == *on))
            }
        };
        self.members.iter().any(|(on, member)| {
            knows(on)
                && self.etcd.served_cluster(on).is_some()
                && is_trusted(&client, member.loaded("trusted-ca-file"))
                && is_trusted(
                    &member.current(&hosts[on], "cert-file"),
                    server.loaded("etcd-cafile"),
                )
        })
    }

    /// Fails unless a client that trusts `ca` gets answers from the API server of a host.
    pub(crate) fn answers(&self, hosts: &Hosts, at: &str, ca: &str) -> Result<(), String> {
        let server = self.api_servers.get(at).ok_or("it does not run")?;
        let members = || self.members.iter();
        let peers_agree = members().all(|(on, member)| {
            let certificate = member.current(&hosts[on], "peer-cert-file");
            members().all(|it| is_trusted(&certificate, it.1.loaded("peer-trusted-ca-file")))
        });
        let certificate = server.current(&hosts[at], "tls-cert-file");
        let conditions = [
            (
                is_trusted(&certificate, ca.as_bytes()),
                "its certificate is not signed by `ca_certificate`",
            ),
            (peers_agree, "the members of etcd do not trust each other"),
            (self.reaches_etcd(hosts, at), "it cannot use etcd"),
            (self.kubernetes.can_decrypt(at), "it cannot decrypt all Secrets"),
            (self.kubernetes.is_ready(at, Instant::now()), "it is not ready"),
        ];
        conditions.iter().find(|it| !it.0).map_or(Ok(()), |it| Err(it.1.to_owned()))
    }

    /// Returns true if an API server runs in this version.
    pub(crate) fn runs_api_server(&self, version: &str) -> bool {
        self.api_servers.values().any(|server| server.has_version(version))
    }

    /// Returns a token of the API server of a host. It is the public half of the key that would sign a real one.
    pub(crate) fn token(&self, at: &str) -> Option<String> {
        let key = self.api_servers.get(at)?.loaded("service-account-signing-key-file");
        Some(rcgen::KeyPair::from_pem(str::from_utf8(key).ok()?).ok()?.public_key_pem())
    }

    /// Returns whether the member or the API server of a host accepts a credential.
    pub(crate) fn accepts(&self, at: &str, credential: &Credential) -> bool {
        let servers =
            if credential.signer == Key::EtcdCa { &self.members } else { &self.api_servers };
        servers.get(at).is_some_and(|it| it.accepts(credential))
    }
}
