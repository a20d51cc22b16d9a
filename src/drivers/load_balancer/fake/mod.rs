//! In-memory HAProxy and keepalived on [fake hosts](FakeHost). Each started unit has a process with the file as it was at that time. The
//! provider reaches these processes only through the agent and their sockets.
//!
//! The fake is strict: a backend with connections cannot be deleted, the virtual IP is absent if no node is eligible, and [broken
//! invariants](Machines::violations) are recorded.

mod monitor;
mod nginx;
mod proxy;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};
use tokio_util::sync::CancellationToken;

use host::messages::Address;
use host::messages::run_request::Program;
use testkit::hosts::{Around, Failure, FakeHost, Rejection};

pub(crate) use self::monitor::WRONG_NAME;
use self::proxy::{Proxy, Read, description, servers};

const PROXY: &str = "haproxy-api.service";
const KEEPALIVED: &str = "keepalived-api.service";
const PROXY_FILE: &str = "/etc/balancer-api/haproxy.cfg";
const VRRP_FILE: &str = "/etc/balancer-api/keepalived.conf";
const SOCKET: &str = "/run/haproxy-api/admin.sock";
const PIPE: usize = 64 << 10;

/// A set of fake hosts and the load balancer processes on them.
pub(crate) struct Machines {
    hosts: BTreeMap<String, FakeHost>,
    state: Mutex<State>,
    own: Weak<Self>,
}

#[derive(Clone, Default)]
struct State {
    /// The running proxies, by host address.
    proxies: BTreeMap<String, Proxy>,
    /// The configuration that each running keepalived has loaded, by host address.
    guards: BTreeMap<String, Read>,
    /// The address of the host that holds the virtual IP.
    holder: Option<String>,
    changes: Vec<String>,
    failure: Option<(usize, Failure)>,
    /// The index of the change before which the provider is killed, and the token that signals the kill.
    kill: Option<(usize, CancellationToken)>,
    violations: Vec<String>,
    /// True if each proxy has a monitor, which writes a report.
    has_monitors: bool,
    /// A host becomes unreachable when its proxy loads a configuration with this text.
    silencing_text: Option<String>,
}

impl Machines {
    /// Creates empty hosts with these addresses.
    pub(crate) fn new(addresses: &[&str]) -> Arc<Self> {
        let host = |it: &&str| ((*it).to_owned(), FakeHost::new(it));
        Self::with(addresses.iter().map(host).collect(), State::default())
    }

    fn with(hosts: BTreeMap<String, FakeHost>, state: State) -> Arc<Self> {
        let state = Mutex::new(state);
        let machines = Arc::new_cyclic(|own| Self { hosts, state, own: own.clone() });
        for host in machines.hosts.values() {
            let around: Weak<dyn Around> = Arc::downgrade(&machines) as _;
            host.put_into(around);
        }
        drop(machines.settled());
        machines
    }

    /// Returns an independent copy of the hosts and processes, without the change log and the injected failures.
    pub(crate) fn fork(&self) -> Arc<Self> {
        let hosts = self.hosts.iter().map(|(at, it)| (at.clone(), it.fork())).collect();
        let state = self.settled().clone();
        Self::with(hosts, State { changes: Vec::new(), failure: None, kill: None, ..state })
    }

    pub(crate) fn host(&self, address: &str) -> &FakeHost {
        &self.hosts[address]
    }

    /// Returns the hosts by address, for a connection pool.
    pub(crate) fn fakes(&self) -> HashMap<String, FakeHost> {
        self.hosts.iter().map(|(at, it)| (at.clone(), it.clone())).collect()
    }

    /// Makes the change with this index fail, on whichever host it happens.
    pub(crate) fn fails_at(&self, change: usize, failure: Failure) {
        self.state().failure = Some((change, failure));
    }

    /// Simulates killing the provider before the change with this index. The returned token is cancelled at that point.
    pub(crate) fn kills_at(&self, change: usize) -> CancellationToken {
        let token = CancellationToken::new();
        self.state().kill = Some((change, token.clone()));
        token
    }

    /// Gives each proxy a monitor.
    pub(crate) fn run_monitors(&self) {
        self.state().has_monitors = true;
    }

    /// Makes each host unreachable whose proxy loads a configuration with this text.
    pub(crate) fn silence_on(&self, text: &str) {
        self.state().silencing_text = Some(text.to_owned());
    }

    /// Returns the configuration that the proxy of a host has loaded.
    pub(crate) fn loaded(&self, at: &str) -> Option<String> {
        Some(self.settled().proxies.get(at)?.read.text.clone())
    }

    /// Clears the simulated kill, so that a new provider can run.
    pub(crate) fn forget_the_kill(&self) {
        self.state().kill = None;
    }

    /// Returns all requested changes to hosts and processes, in order.
    pub(crate) fn changes(&self) -> Vec<String> {
        self.state().changes.clone()
    }

    /// Returns the invariant violations recorded so far.
    pub(crate) fn violations(&self) -> Vec<String> {
        self.settled().violations.clone()
    }

    /// Clears the recorded violations, for use after a test has broken hosts on purpose.
    pub(crate) fn forgive(&self) {
        self.settled().violations.clear();
    }

    /// Describes the running processes and their backends. Omits which node holds the virtual IP, because that is arbitrary.
    pub(crate) fn running(&self) -> Vec<String> {
        let state = self.settled();
        let proxy = |(at, proxy): (&String, &Proxy)| {
            let servers = proxy.servers.iter();
            let servers: Vec<_> = servers
                .map(|(name, it)| format!("{name} {} {}", it.endpoint, it.is_drained))
                .collect();
            format!("{at}: HAProxy {} with {}", description(&proxy.read.text), servers.join(", "))
        };
        let guard = |(at, it): (&String, &Read)| format!("{at}: keepalived {:?}", it.text);
        let is_held = format!("the virtual IP is held: {}", state.holder.is_some());
        let proxies = state.proxies.iter().map(proxy);
        proxies.chain(state.guards.iter().map(guard)).chain([is_held]).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn settled(&self) -> MutexGuard<'_, State> {
        let mut state = self.state();
        state.advance(&self.hosts);
        state
    }

    /// Logs a requested change and returns the failure injected for it, if any.
    fn change(&self, what: String) -> Option<Failure> {
        let mut state = self.settled();
        let at = state.changes.len();
        if let Some((from, token)) = &state.kill
            && *from <= at
        {
            token.cancel();
            return Some(Failure::LostBefore);
        }
        state.changes.push(what);
        state.failure.take_if(|it| it.0 == at).map(|it| it.1)
    }

    fn at(&self, host: &FakeHost) -> Option<String> {
        self.hosts.iter().find(|(_, it)| it.is(host)).map(|(at, _)| at.clone())
    }

    /// Returns the response of a host's HAProxy to these commands, or `None` if the connection is lost.
    fn answer(&self, at: &str, orders: &str) -> Option<String> {
        let is_change = !orders.starts_with("show ");
        if is_change {
            match self.change(format!("HAProxy on {at}: {orders}")) {
                Some(Failure::LostBefore) => return None,
                Some(Failure::Refused(text)) => return Some(text),
                Some(Failure::LostAfter) => {
                    self.settled().proxies.get_mut(at)?.obey(orders);
                    return None;
                }
                None => {}
            }
        }
        let mut state = self.settled();
        Some(state.proxies.get_mut(at)?.obey(orders))
    }
}

impl State {
    /// Lets started or reloaded processes read their files, and moves the virtual IP to an eligible node.
    fn advance(&mut self, hosts: &BTreeMap<String, FakeHost>) {
        let served = self.serving(hosts);
        for (at, host) in hosts {
            let reads = |unit: &str, path: &str| {
                let process = host.reads(unit)?;
                let text = String::from_utf8(host.file(path)?).ok()?;
                Some(Read { process, text })
            };
            let is_new = |before: Option<&Read>, now: &Read| {
                before.is_none_or(|it| it.process != now.process)
            };
            let nginx = || nginx::reads(host).map(|(process, text)| Read { process, text });
            match reads(PROXY, PROXY_FILE).or_else(nginx) {
                None => drop(self.proxies.remove(at)),
                Some(now) if is_new(self.proxies.get(at).map(|it| &it.read), &now) => {
                    if self.silencing_text.as_ref().is_some_and(|it| now.text.contains(it)) {
                        host.set_unreachable(true);
                    }
                    let servers = servers(&now.text);
                    let reloaded =
                        self.proxies.get(at).filter(|it| it.read.process.0 == now.process.0);
                    let next_answers = reloaded
                        .map(|old| vec![old.read.text.clone(), now.text.clone()])
                        .unwrap_or_default();
                    self.proxies.insert(at.clone(), Proxy { read: now, servers, next_answers });
                }
                Some(_) => {}
            }
            if self.has_monitors {
                monitor::write_report(host, self.proxies.get(at));
            }
            match reads(KEEPALIVED, VRRP_FILE) {
                None => drop(self.guards.remove(at)),
                Some(now) if is_new(self.guards.get(at), &now) => {
                    drop(self.guards.insert(at.clone(), now));
                }
                Some(_) => {}
            }
        }
        if served && !self.serving(hosts) {
            self.violations.push("no node serves any more".to_owned());
        }
        let may = |it: &String| self.guards.contains_key(it) && self.proxies.contains_key(it);
        let first = self.guards.keys().find(|it| may(it)).cloned();
        self.holder = self.holder.take().filter(may).or(first);
        for (at, host) in hosts {
            let own = [Some(address(at)), self.virtual_ip(at)];
            host.set_addresses(own.into_iter().flatten().collect());
        }
    }

    fn serving(&self, hosts: &BTreeMap<String, FakeHost>) -> bool {
        self.proxies.keys().any(|at| hosts.get(at).is_some_and(|it| !it.is_unreachable()))
    }

    fn virtual_ip(&self, at: &str) -> Option<Address> {
        let text = &self.guards.get(at).filter(|_| self.holder.as_deref() == Some(at))?.text;
        let (_, rest) = text.split_once("virtual_ipaddress {")?;
        Some(address(rest.trim().split('/').next()?))
    }
}

/// Returns this address on the only simulated network.
fn address(text: &str) -> Address {
    Address { interface: "eth0".to_owned(), address: text.to_owned(), prefix: 24 }
}

impl Around for Machines {
    fn comes(&self, host: &FakeHost, change: Option<&str>) -> Option<Failure> {
        let Some(what) = change else {
            drop(self.settled());
            return None;
        };
        let at = self.at(host)?;
        self.change(format!("{at}: {what}"))
    }

    fn connect(&self, host: &FakeHost, address: &str) -> Option<DuplexStream> {
        let at = self.at(host)?;
        let config = self.settled().proxies.get(&at)?.read.text.clone();
        if address == nginx::SOCKET {
            let during_reload = self.state().proxies.get_mut(&at)?.next_answers.pop();
            return nginx::status_line(&during_reload.unwrap_or(config));
        }
        if address != SOCKET || description(&config).is_empty() {
            return None;
        }
        let (near, far) = tokio::io::duplex(PIPE);
        let machines = self.own.clone();
        tokio::spawn(async move {
            let mut far = BufReader::new(far);
            let mut orders = String::new();
            if far.read_line(&mut orders).await.is_err() {
                return;
            }
            let answer = machines.upgrade().and_then(|it| it.answer(&at, &orders));
            if let Some(answer) = answer {
                // The client may have disconnected.
                let _ = far.get_mut().write_all(answer.as_bytes()).await;
            }
        });
        Some(near)
    }

    /// Rejects a keepalived configuration that names a missing script, as keepalived 2.2.8 and newer do.
    fn check(&self, host: &FakeHost, program: Program, path: &str) -> Option<Rejection> {
        if program != Program::Keepalived {
            return None;
        }
        let text = String::from_utf8(host.file(path)?).ok()?;
        let (_, rest) = text.split_once("script \"")?;
        let script = rest.split([' ', '"']).next()?;
        let output = "Disabling track script alive since not found/accessible".to_owned();
        host.file(script).is_none().then_some(Rejection { status: 5, output })
    }
}
