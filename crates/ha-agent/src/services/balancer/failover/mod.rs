//! The monitor's part in the failover of the virtual IP. The holder is the node that has the virtual IP, a standby is any other node, and
//! the peers of a node are all other nodes.
//!
//! # When the virtual IP moves
//!
//! Only keepalived moves the virtual IP, and it never waits for the monitor. A holder is not preempted, so the virtual IP does not move
//! back when a node returns. It moves in these cases:
//!
//! - The holder's VRRP advertisements stop, or keepalived's check script finds the proxy dead. This needs no monitor.
//! - The holder yields: `yielding` has evidence that a peer serves better. The monitor then puts keepalived into its FAULT state through
//!   `priority`, and fails its check script through the report. A standby that yields does not take the virtual IP.
//! - Two nodes have the virtual IP, as after a partition. `priority` makes the one with the clients win. A frozen keepalived cannot
//!   release the address, so `frozen_keepalived` kills it on any node as soon as a peer has the virtual IP.
//!
//! # What happens to the clients
//!
//! Each node polls the state of its peers (`polling`, `protocol`), which includes their `client_list`. A new holder resets the connections
//! in those lists (`client_reset`, `tickle_ack`), so that the clients reconnect at once. The previous holder later closes its
//! `stale_connections`.
#![expect(clippy::disallowed_methods, reason = "decides by the clock")]

mod client_list;
mod client_reset;
mod frozen_keepalived;
mod polling;
mod priority;
mod protocol;
mod stale_connections;
mod tickle_ack;
mod yielding;

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use formats::balancer::{ALIVE_SOCKET, PEERS, Peers};
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::client_list::{ClientList, Clients, MAX_REFRESH_INTERVAL};
use self::frozen_keepalived::FreezeDetector;
use self::priority::PriorityLevel;
use self::protocol::NodeState;
use self::yielding::YieldPolicy;
use super::service::{TICK, wait_for_change};
use super::shared::Shared;
use crate::host::log::log;
use crate::host::system::sockets;
use crate::options::Balancer;
use crate::services::daemon::{Logged, in_background, log_once};
use crate::services::keepalived::{address_hook, probe};

/// The age at which a peer's client list is dropped. By then, the clients have noticed the failover by their own pings.
const MAX_CLIENT_LIST_AGE: Duration = Duration::from_mins(1);

/// The time between two liveness checks of the proxy and keepalived, and the timeout of the proxy's check.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two attempts to listen for peers, or to connect to a peer.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The time that keepalived's check script needs to notice that this node yields. [`PriorityLevel::Fault`] bridges only this time, because
/// the priority file would outlast a dead monitor and keep the virtual IP away.
const CHECK_SCRIPT_DELAY: Duration = Duration::from_secs(3);

/// This node's view of the load balancer, for one version of the settings.
struct Failover<'a> {
    settings: Peers,
    shared: &'a Shared,
    /// The state with which this node answers its peers.
    own_state: watch::Sender<NodeState>,
    /// The time since which this node has the virtual IP.
    holder_since: Cell<Option<Instant>>,
    /// The time since which this node yields the virtual IP.
    yielding_since: Cell<Option<Instant>>,
    /// True if the proxy answers, and keepalived runs and is not frozen.
    are_services_alive: Cell<bool>,
    /// The number of polls from peers that this node has answered.
    answered_polls: Arc<AtomicU64>,
    yield_policy: RefCell<YieldPolicy>,
    peers: Vec<Peer>,
}

/// Another node of the load balancer, as this node sees it.
struct Peer {
    name: String,
    address: SocketAddr,
    /// The clients in the peer's last answer, until this node resets them.
    reported_clients: RefCell<Option<ReportedClients>>,
    /// The last list of the peer's clients that this node has reset since it took the virtual IP.
    reset_clients: RefCell<Clients>,
    /// True if the peer has reported that it has the virtual IP, and has not failed to answer since.
    has_virtual_ip: Cell<bool>,
    /// True if the peer had the virtual IP before this node, and has not reported since that it has released it.
    is_unconfirmed_predecessor: Cell<bool>,
}

struct ReportedClients {
    list: ClientList,
    received: Instant,
}

/// Runs the failover with the current settings file, which exists only with a virtual IP. Never returns.
pub(super) async fn run(args: &Balancer, shared: &Shared) {
    let path = args.config.with_file_name(PEERS);
    let mut text = String::new();
    loop {
        let work = async {
            let Ok(settings) = serde_json::from_str(&text) else {
                return std::future::pending().await;
            };
            Failover::new(settings, shared).run(&args.run).await;
        };
        text = tokio::select! {
            () = work => return,
            text = wait_for_change(&path, &text) => text,
        };
        let mut report = shared.report.borrow_mut();
        report.yields = false;
        report.silent_peers.clear();
    }
}

impl Peer {
    fn new(name: &str, address: SocketAddr) -> Self {
        Self {
            name: name.to_owned(),
            address,
            reported_clients: RefCell::default(),
            reset_clients: RefCell::default(),
            has_virtual_ip: Cell::default(),
            is_unconfirmed_predecessor: Cell::default(),
        }
    }

    /// Returns the peer's clients that have lost their connections to this node's takeover, and that were not returned before.
    fn take_clients_to_reset(&self, takeover: Instant) -> Option<Clients> {
        // While the peer has the virtual IP too, a later list may name clients that now use this node.
        let has_released = !self.has_virtual_ip.get();
        let reported = self
            .reported_clients
            .borrow_mut()
            .take_if(|reported| has_released || reported.received < takeover)?;
        if reported.received.elapsed() >= MAX_CLIENT_LIST_AGE {
            return None;
        }
        let mut to_reset = reported.list.clients().clone();
        let already_reset = self.reset_clients.replace(to_reset.clone());
        for (frontend, clients) in &mut to_reset {
            if let Some(already_reset) = already_reset.get(frontend) {
                clients.retain(|client| !already_reset.contains(client));
            }
        }
        to_reset.retain(|_, clients| !clients.is_empty());
        Some(to_reset)
    }
}

impl<'a> Failover<'a> {
    fn new(settings: Peers, shared: &'a Shared) -> Self {
        let yield_policy = YieldPolicy::new(settings.own, settings.others.values().copied());
        let peers = settings.others.iter().map(|(name, at)| Peer::new(name, *at)).collect();
        Self {
            settings,
            shared,
            own_state: watch::Sender::default(),
            holder_since: Cell::default(),
            yielding_since: Cell::default(),
            are_services_alive: Cell::default(),
            answered_polls: Arc::default(),
            yield_policy: RefCell::new(yield_policy),
            peers,
        }
    }

    async fn run(&self, run_dir: &Path) {
        let is_standby = || !self.is_holder() && self.is_any_peer_holder();
        tokio::join!(
            self.answer_peers(),
            self.check_liveness(run_dir),
            self.watch_virtual_ip(),
            stale_connections::close_regularly(self.frontends(), is_standby),
            join_all(self.peers.iter().map(|peer| self.poll_forever(peer)))
        );
    }

    /// Returns the addresses to which clients connect, the virtual IP first.
    fn frontends(&self) -> &[SocketAddr] {
        &self.settings.fronts
    }

    fn is_holder(&self) -> bool {
        self.holder_since.get().is_some()
    }

    fn is_any_peer_holder(&self) -> bool {
        self.peers.iter().any(|peer| peer.has_virtual_ip.get())
    }

    async fn answer_peers(&self) {
        let mut logged = Logged::default();
        loop {
            // The host may not have its address yet.
            let state = self.own_state.subscribe();
            let error = protocol::serve(&self.settings, state, &self.answered_polls).await.err();
            let own = self.settings.own;
            let failure = error.map(|it| format!("cannot answer the other nodes on {own}: {it}"));
            log_once(&mut logged, failure);
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Checks that the proxy and keepalived work, and kills a frozen keepalived once a peer has taken over.
    async fn check_liveness(&self, run_dir: &Path) {
        let pid_file = Path::new(&self.settings.keepalived);
        let mut freeze_detector = FreezeDetector::new(pid_file);
        loop {
            let socket = run_dir.join(ALIVE_SOCKET);
            let answer = in_background(move || probe::ask(&socket, LIVENESS_INTERVAL)).await;
            let is_proxy_alive = answer.is_ok_and(|answer| probe::is_alive(&answer));
            let is_frozen = freeze_detector.sample();
            self.are_services_alive.set(is_proxy_alive && pid_file.exists() && !is_frozen);
            if is_frozen && self.is_any_peer_holder() {
                log("killing keepalived: it is frozen, and another node holds the virtual IP");
                freeze_detector.kill_keepalived();
            }
            sleep(LIVENESS_INTERVAL).await;
        }
    }

    /// Notices when this node gains or loses the virtual IP, and updates its priority and the state that it reports to its peers.
    async fn watch_virtual_ip(&self) {
        let mut logged_list = Logged::default();
        let mut logged_priority = Logged::default();
        let mut clients = ClientList::from(Clients::new());
        let mut last_refresh = Instant::now();
        loop {
            self.update_holder_since();
            self.reset_clients_of_peers();

            // A standby has clients too if it has had the virtual IP, even if that was too briefly for this loop to see.
            let refresh_interval =
                if self.is_holder() { clients.refresh_interval() } else { MAX_REFRESH_INTERVAL };
            if last_refresh.elapsed() >= refresh_interval {
                let found = self.list_own_clients();
                let failure =
                    found.as_ref().err().map(|it| format!("cannot list the clients: {it}"));
                log_once(&mut logged_list, failure);
                clients = found.unwrap_or_default().into();
                last_refresh = Instant::now();
            }

            self.update_yielding();
            let error = self.set_priority(self.priority_level(&clients)).err();
            let failure = error.map(|error| format!("cannot set the priority: {error}"));
            log_once(&mut logged_priority, failure);
            self.update_own_state(&clients);
            sleep(TICK).await;
        }
    }

    fn update_holder_since(&self) {
        let virtual_ip = self.frontends().first().map(SocketAddr::ip);
        if !virtual_ip.is_some_and(address_hook::is_here) {
            self.holder_since.set(None);
        } else if !self.is_holder() {
            self.holder_since.set(Some(Instant::now()));
        }
    }

    /// Resets the clients of each peer that has lost the virtual IP to this node.
    fn reset_clients_of_peers(&self) {
        let Some(takeover) = self.holder_since.get() else {
            for peer in &self.peers {
                peer.reset_clients.borrow_mut().clear();
            }
            return;
        };
        for peer in &self.peers {
            let Some(mut clients) = peer.take_clients_to_reset(takeover) else { continue };
            clients.retain(|frontend, _| self.frontends().contains(frontend));
            if !clients.is_empty() {
                tokio::spawn(client_reset::reset(Arc::new(clients)));
            }
        }
    }

    fn list_own_clients(&self) -> io::Result<Clients> {
        let mut clients = Clients::new();
        for &frontend in self.frontends() {
            let accepted = sockets::accepted_at(frontend)?;
            clients.insert(frontend, accepted.iter().map(|socket| socket.remote).collect());
        }
        Ok(clients)
    }

    /// Decides whether this node yields. keepalived's check script reads the decision from the report.
    fn update_yielding(&self) {
        let shared = self.shared;
        let now = Instant::now();
        let has_backend =
            shared.monitor_reaches_backend.get() || shared.haproxy_reaches_backend.get();
        let mut policy = self.yield_policy.borrow_mut();
        policy.record_own_state(has_backend, self.answered_polls.load(Ordering::Relaxed), now);
        let reason = policy.reason_to_yield(now);
        shared.report.borrow_mut().yields = reason.is_some();
        match (reason, self.yielding_since.get()) {
            (Some(reason), None) => {
                log(&format!("yielding the virtual IP: {reason}"));
                self.yielding_since.set(Some(now));
            }
            (None, Some(_)) => {
                log("this node may hold the virtual IP again");
                self.yielding_since.set(None);
            }
            _ => {}
        }
    }

    fn priority_level(&self, clients: &ClientList) -> PriorityLevel {
        if let Some(since) = self.yielding_since.get()
            && since.elapsed() < CHECK_SCRIPT_DELAY
        {
            return PriorityLevel::Fault;
        }
        if !self.is_holder() || clients.count() == 0 {
            return PriorityLevel::Configured;
        }
        if self.peers.iter().any(|peer| peer.is_unconfirmed_predecessor.get()) {
            return PriorityLevel::NewHolderWithClients;
        }
        PriorityLevel::HolderWithClients
    }

    fn set_priority(&self, level: PriorityLevel) -> io::Result<()> {
        // The settings of earlier versions name no priority file.
        let Some(priority) = &self.settings.priority else { return Ok(()) };
        level.write_to(priority)
    }

    fn update_own_state(&self, clients: &ClientList) {
        self.own_state.send_replace(NodeState {
            has_virtual_ip: self.is_holder(),
            can_serve: self.are_services_alive.get() && self.shared.monitor_reaches_backend.get(),
            are_backends_stable: self.shared.are_backends_stable.get(),
            sees_slow_peer: self.yield_policy.borrow().sees_slow_peer(),
            passed_checks: self.shared.passed_checks.get(),
            clients: Some(clients.clone()),
        });
    }
}

impl Drop for Failover<'_> {
    fn drop(&mut self) {
        // keepalived must work alone afterwards. If the file stays, the next monitor corrects it.
        let _ = self.set_priority(PriorityLevel::Configured);
    }
}
