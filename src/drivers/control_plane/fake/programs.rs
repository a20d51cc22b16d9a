//! The simulated processes of a control plane on in-memory hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use clients::kubernetes::fake::{Received, lease};
use planner::control_plane::Component;
use testkit::hosts::FakeHost;
use tokio::time::Instant;

use super::ETCD;
use super::leases::Lease;
use super::process::Process;
use super::proxy::Proxy;
use super::tenants::Tenants;
use crate::drivers::fake::machines::Hosts;

/// The time from the start of an API server until it is ready. Longer than one observation waits.
const WARMS_UP: Duration = Duration::from_secs(5);
/// The time for which an API server already listens before it is ready.
const LISTENS_FOR: Duration = Duration::from_millis(150);

/// The running processes and the content of etcd.
#[derive(Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Programs {
    /// The processes, by host and component.
    pub(super) running: BTreeMap<(String, Component), Process>,
    /// The digest of the keys of the control plane whose objects are in etcd. `None` if etcd is empty.
    pub(super) data: Option<String>,
    pub(super) has_admins: bool,
    /// The recovery bundles in etcd, by their keys.
    pub(crate) bundles: BTreeMap<String, String>,
    /// True if etcd refuses to store a recovery bundle.
    pub(crate) is_etcd_full: bool,
    /// The keys that Secrets may be encrypted with.
    secrets: BTreeSet<String>,
    /// The hosts and process numbers of API servers that have loaded an encryption configuration with `identity` first.
    plaintext_writers: BTreeSet<(String, u32)>,
    /// True if etcd has unencrypted Secrets.
    has_plaintext: bool,
    /// The key that each Secret of a test is encrypted with, by the name of the Secret.
    pub(super) stored_secrets: BTreeMap<String, String>,
    /// Hosts whose API servers cannot use etcd.
    pub(crate) cut_off: BTreeSet<String>,
    /// The etcd proxies, by host.
    pub(crate) proxies: BTreeMap<String, Proxy>,
    /// True if the members' certificates lack the name that proxies verify, as those of an earlier provider version do.
    pub(crate) lacks_server_name: bool,
    /// The number of leases that have expired because their holder was gone.
    pub(crate) expired_leases: usize,
    /// Makes servers ready and leases expire immediately, which saves most observations of an apply.
    pub(crate) skips_delays: bool,
    pub(crate) tenants: Tenants,
    /// Hosts on which the settings that make an API server refuse writes have no effect.
    pub(crate) immune: BTreeSet<String>,
    leases: [Lease; 2],
    /// True if both leases have been held at some time since the first API server became ready.
    was_led: bool,
    /// The hosts whose API server has been ready at some time and has not been removed.
    established: BTreeSet<String>,
    /// The exit messages of processes, oldest first.
    pub(super) ends: Vec<String>,
    /// The invariants that have been violated.
    pub(super) violations: Vec<String>,
}

fn unit(component: Component) -> String {
    format!("{}-prod.service", component.program())
}

impl Programs {
    /// Describes the state without process numbers and times, for comparisons.
    pub(super) fn in_words(&self) -> String {
        let process =
            |(at, it): (&(String, Component), &Process)| format!("{at:?} {}", it.in_words());
        let running: Vec<_> = self.running.iter().map(process).collect();
        let holder = |lease: &Lease| lease.holder.as_ref().map(|it| it.0.clone());
        let holders: Vec<_> = self.leases.iter().map(holder).collect();
        let Self { data, has_admins, established, has_plaintext, .. } = self;
        format!("{running:?} {data:?} {has_admins} {holders:?} {established:?} {has_plaintext}")
    }

    /// Lets the API server of a host write Secrets unencrypted until it is restarted.
    pub(crate) fn write_plaintext(&mut self, at: &str) {
        let number = self.running[&(at.to_owned(), Component::ApiServer)].number;
        self.plaintext_writers.insert((at.to_owned(), number));
        self.has_plaintext = true;
    }

    pub(crate) fn has_plaintext(&self) -> bool {
        self.has_plaintext
    }

    /// Describes the running processes and whether the administrators' binding exists.
    pub(crate) fn processes(&self) -> Vec<String> {
        let process =
            |(at, it): (&(String, Component), &Process)| format!("{at:?} {}", it.in_words());
        let running = self.running.iter().map(process);
        running.chain([format!("it has administrators: {}", self.has_admins)]).collect()
    }

    /// Advances the simulation to `now`, starting and stopping processes to match the units on the hosts.
    pub(super) fn catch_up(&mut self, hosts: &Hosts, now: Instant) {
        // Record the servers that were ready until now, before applying any stop or restart.
        self.establish(now);
        self.follow_proxies(hosts);
        for (at, host) in hosts.iter().filter(|(at, _)| *at != ETCD) {
            for component in Component::ALL.iter().copied() {
                self.follow(hosts, (at, host), component, now);
            }
            if host.file(&FakeHost::unit_path(&unit(Component::ApiServer))).is_none() {
                self.established.remove(at);
            }
        }
        self.establish(now);
        self.elect(hosts, now);
        let is_led = self.leases.iter().all(|it| it.holder.is_some());
        self.was_led = !self.established.is_empty() && (self.was_led || is_led);
    }

    fn establish(&mut self, now: Instant) {
        let servers = self.running.keys().filter(|it| it.1 == Component::ApiServer);
        let ready: Vec<_> =
            servers.map(|it| it.0.clone()).filter(|it| self.is_ready(it, now)).collect();
        self.established.extend(ready);
    }

    fn follow(
        &mut self,
        hosts: &Hosts,
        (at, host): (&String, &FakeHost),
        component: Component,
        now: Instant,
    ) {
        let unit = unit(component);
        let found = host.processes().into_iter().find(|it| it.0 == unit);
        let key = (at.clone(), component);
        let known = self.running.get(&key).map(|it| it.number);
        if found.as_ref().map(|it| it.1) == known {
            return;
        }
        if component == Component::ApiServer && known.is_some() {
            self.judge(hosts, at, now);
        }
        self.running.remove(&key);
        let Some((_, number, text)) = found else { return };
        match Process::read(host, &unit, (number, &text), now) {
            Ok(process) => {
                self.begin(host, &key, &process);
                self.running.insert(key, process);
            }
            Err(why) => {
                self.ends.push(format!("{at}: {component}: {why}"));
                host.crash(&unit);
            }
        }
    }

    /// Checks the invariants when an API server stops: all other reachable servers that have been ready must be ready, and both leases
    /// must be held.
    fn judge(&mut self, hosts: &Hosts, at: &str, now: Instant) {
        if !self.established.contains(at) || self.refuses_writes(at) {
            return;
        }
        let is_unreachable = |it: &String| hosts.get(it).is_none_or(FakeHost::is_unreachable);
        let others: Vec<_> = self
            .established
            .iter()
            .filter(|it| *it != at && !is_unreachable(it))
            .cloned()
            .collect();
        for other in &others {
            if !self.is_ready(other, now) {
                self.violations.push(format!("{at} stops while {other} is not ready"));
            }
        }
        let is_led = |it: &Lease| it.holder.is_some();
        if !others.is_empty() && self.was_led && !self.leases.iter().all(is_led) {
            self.violations.push(format!("{at} stops while no component leads"));
        }
    }

    /// Checks the invariants when a process starts: version skew, encryption keys and shared keys.
    fn begin(&mut self, host: &FakeHost, (at, component): &(String, Component), it: &Process) {
        let servers = self.running.iter().filter(|(key, _)| key.1 == Component::ApiServer);
        if *component != Component::ApiServer {
            let mut own = servers.filter(|(key, _)| key.0 == *at);
            if own.any(|(_, server)| server.version < it.version) {
                self.violations.push(format!("{component} on {at} is newer than its API server"));
            }
            return;
        }
        if let Some(log) = it.flag("audit-log-path") {
            host.edit(log, b"");
        }
        let mut minors = servers.map(|(_, it)| it.version.minor);
        if minors.any(|other| 1 < other.abs_diff(it.version.minor)) {
            self.violations
                .push(format!("{at} is two minor versions away from another API server"));
        }
        self.secrets.extend(it.secrets.first().cloned());
        let readers = self.running.values().filter(|it| !it.secrets.is_empty()).chain([it]);
        if { readers }.any(|it| self.secrets.iter().any(|key| !it.secrets.contains(key))) {
            self.violations
                .push(format!("once {at} starts, an API server cannot read all Secrets"));
        }
        let keys = it.keys(host);
        if *self.data.get_or_insert_with(|| keys.clone()) != keys {
            self.violations
                .push(format!("{at} starts with keys that differ from those of the data in etcd"));
        }
    }

    fn elect(&mut self, hosts: &Hosts, now: Instant) {
        for (number, component) in
            [Component::ControllerManager, Component::Scheduler].into_iter().enumerate()
        {
            let is_able = |at: &String| {
                let is_there = !hosts.get(at).is_none_or(FakeHost::is_unreachable);
                let may_write = self.tenants.lease_obstacle.is_none() && !self.refuses_writes(at);
                let never_leads = self.flag(at, component, "kube-api-qps") == "0.001";
                is_there && self.is_ready(at, now) && may_write && !never_leads
            };
            let able: Vec<_> = self
                .running
                .iter()
                .filter(|((at, it), _)| *it == component && is_able(at))
                .map(|((at, _), it)| (at.clone(), it.number))
                .collect();
            // A scheduler releases its lease when it exits. A controller manager does not.
            let is_released = component == Component::Scheduler || self.skips_delays;
            self.expired_leases +=
                usize::from(self.leases[number].catch_up(&able, is_released, now));
        }
    }

    /// Returns true if the API server of a host is ready.
    pub(crate) fn is_ready(&self, at: &str, now: Instant) -> bool {
        let lacks_proxy = self.flag(at, Component::ApiServer, "etcd-servers").starts_with("unixs:")
            && !self.proxies.get(at).is_some_and(Proxy::runs);
        self.has_started(at, now)
            && !self.cut_off.contains(at)
            && !lacks_proxy
            && self.can_decrypt(at)
    }

    /// Returns true if the API server of a host runs with the plugin `AlwaysDeny`, or with `DENY_WRITES` in its environment.
    pub(crate) fn refuses_writes(&self, at: &str) -> bool {
        let Some(server) = self.running.get(&(at.to_owned(), Component::ApiServer)) else {
            return false;
        };
        let plugins = server.flag("enable-admission-plugins").unwrap_or_default();
        let denies = plugins.contains("AlwaysDeny") || server.denies_writes;
        denies && !self.immune.contains(at)
    }

    fn has_started(&self, at: &str, now: Instant) -> bool {
        let server = self.running.get(&(at.to_owned(), Component::ApiServer));
        server.is_some_and(|it| self.skips_delays || it.since + WARMS_UP <= now)
    }

    /// Keeps the API server of a host unready for longer than any test runs.
    pub(super) fn hang(&mut self, at: &str) {
        if let Some(it) = self.running.get_mut(&(at.to_owned(), Component::ApiServer)) {
            it.since += Duration::from_hours(24 * 365);
        }
    }

    /// Returns the component of a host that listens on `address`. No component listens before the host's API server has started.
    pub(super) fn listens(&self, at: &str, address: SocketAddr, now: Instant) -> Option<Component> {
        let own = self.running.iter().filter(|((host, _), _)| host == at);
        let later = now + LISTENS_FOR;
        let own = own.filter(|((_, it), _)| {
            self.has_started(at, if *it == Component::ApiServer { later } else { now })
        });
        let mut there = own.filter(|((_, component), it)| it.socket(*component) == Some(address));
        there.next().map(|((_, component), _)| *component)
    }

    /// Returns the value of a component's flag, or an empty string.
    pub(super) fn flag(&self, at: &str, component: Component, name: &str) -> String {
        let process = self.running.get(&(at.to_owned(), component));
        process.and_then(|it| it.flag(name)).unwrap_or_default().to_owned()
    }

    /// Returns the HTTP status and body with which a component answers a request.
    pub(super) fn answer(
        &mut self,
        at: &str,
        component: Component,
        request: &Received,
    ) -> (u16, String) {
        let path = request.path.as_str();
        let is_dry_run = path.ends_with("/configmaps") || path.ends_with("policybindings");
        let lease_index = |it: Component| usize::from(it == Component::Scheduler);
        if component != Component::ApiServer && path == "/metrics" {
            let own =
                self.running.get(&(at.to_owned(), component)).map(|it| (at.to_owned(), it.number));
            let leads = u8::from(self.leases[lease_index(component)].holder == own);
            return (200, format!("leader_election_master_status{{name=\"{component}\"}} {leads}"));
        }
        let is_ready = self.is_ready(at, Instant::now());
        let health = if is_ready { (200, "ok".to_owned()) } else { (500, "no".to_owned()) };
        if component != Component::ApiServer || path == "/readyz" {
            return health;
        }
        if let Some(answer) = self.tenants.answer(request) {
            return answer;
        }
        if request.method != "GET" && self.refuses_writes(at) {
            return (
                403,
                r#"{"message": "admission control is denying all modifications"}"#.to_owned(),
            );
        }
        if request.method == "POST" && is_dry_run {
            return (201, "{}".to_owned());
        }
        if path == "/api/v1/secrets" {
            return (200, self.tenants.secret_list(&request.query));
        }
        if path == "/api/v1/namespaces/a/secrets/b" {
            if !self.rewrite_secrets(at) {
                return (500, "{}".to_owned());
            }
            self.has_plaintext = self.plaintext_writers.iter().any(|(at, number)| {
                let server = self.running.get(&(at.clone(), Component::ApiServer));
                server.is_some_and(|it| it.number == *number)
            });
            self.secrets =
                self.running.values().filter_map(|it| it.secrets.first().cloned()).collect();
            return (200, "{}".to_owned());
        }
        if path.contains("/clusterrolebindings/") {
            return (if self.has_admins { 200 } else { 404 }, "{}".to_owned());
        }
        let mut all = [Component::ControllerManager, Component::Scheduler].into_iter();
        let asked = all.find(|it| path.ends_with(&format!("/leases/{}", it.program())));
        let held = asked.and_then(|it| Some((it, self.leases[lease_index(it)].holder.clone()?)));
        let Some((component, (host, number))) = held else { return (404, "{}".to_owned()) };
        if request.method == "PATCH" {
            if self.running.get(&(host.clone(), component)).is_some_and(|it| it.number == number) {
                self.violations
                    .push(format!("the lease of the running {component} on {host} is cleared"));
            }
            self.leases[lease_index(component)] = Lease::default();
        }
        (200, lease(&format!("{host}_{number}")))
    }
}
