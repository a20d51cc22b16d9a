//! The monitor's work for the virtual IP: waking the clients of a former holder, and yielding the address to a better node.
//!
//! keepalived moves the address without this module, and never waits for it.
#![expect(clippy::disallowed_methods, reason = "follows the other nodes by the clock")]

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use formats::balancer::{ALIVE_SOCKET, PEERS, Peers};
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::clients::{Clients, Listing, MAX_AGE};
use super::leftovers;
use super::peers::{self, Link, State};
use super::pulse::Pulse;
use super::rank::Rank;
use super::service::{HolderState, Shared, TICK, changed};
use super::sockets;
use super::standing::Standing;
use super::waking::wake;
use crate::host::log::log;
use crate::options::Balancer;
use crate::services::daemon::{Logged, in_background, log_once};
use crate::services::keepalived::{address_hook, probe};

/// The age at which a list of clients is dropped. They have noticed by their own pings by then.
const LIST_LIFETIME: Duration = Duration::from_mins(1);

/// The time after which a node that does not answer is reported.
const SILENCE: Duration = Duration::from_secs(5);

/// The pause between two liveness checks of the proxy, and between two attempts to connect to another node.
const PAUSE: Duration = Duration::from_secs(1);

/// The time for which a standby relies on one answer of the holder. The next answer is due after one tick.
const VALIDITY: Duration = Duration::from_millis(300);

/// The time that keepalived's check script needs to notice that this node gives up the virtual IP. [`Rank::Yielding`] bridges only this
/// time, because that rank would outlast a dead monitor and keep the address away.
const CHECK_DELAY: Duration = Duration::from_secs(3);

/// This node's view of the load balancer, for one version of the settings.
struct Failover<'a> {
    peers: Peers,
    shared: &'a Shared,
    /// The state that this node tells the others.
    own: watch::Sender<State>,
    /// The time since which this node holds the virtual IP.
    held_since: Cell<Option<Instant>>,
    /// The time since which this node yields the virtual IP.
    yields_since: Cell<Option<Instant>>,
    /// True if the proxy and keepalived run.
    is_eligible: Cell<bool>,
    /// The number of questions that this node has answered.
    questions: Arc<AtomicU64>,
    standing: RefCell<Standing>,
    others: Vec<Other>,
}

/// Another node of the load balancer, as this node sees it.
#[derive(Default)]
struct Other {
    /// The clients in the node's last answer.
    clients: RefCell<Option<ClientList>>,
    /// The clients of the node that this one has woken since it took the virtual IP.
    woken: RefCell<Clients>,
    /// True if the node has said that it holds the virtual IP, and has not failed to answer since.
    holds: Cell<bool>,
    /// True if the node held the virtual IP before this one, and has not said since that it has given it up.
    precedes: Cell<bool>,
}

/// The clients that another node has reported.
struct ClientList {
    clients: Listing,
    received: Instant,
}

/// The contact with another node, for reporting its silence.
struct Contact {
    last_answer: Instant,
    /// The failures that were logged since that answer.
    logged: Logged,
}

/// Follows the settings file, which exists only with a virtual IP. Never returns.
pub(super) async fn run(args: &Balancer, shared: &Shared) {
    let path = args.config.with_file_name(PEERS);
    let mut text = String::new();
    loop {
        let work = async {
            let Ok(peers) = serde_json::from_str(&text) else {
                return std::future::pending().await;
            };
            Failover::new(peers, shared).run(&args.run).await;
        };
        text = tokio::select! {
            () = work => return,
            text = changed(&path, &text) => text,
        };
        let mut report = shared.report.borrow_mut();
        report.yields = false;
        report.silent_peers.clear();
    }
}

impl<'a> Failover<'a> {
    fn new(peers: Peers, shared: &'a Shared) -> Self {
        let standing = Standing::new(peers.own, peers.others.values().copied());
        Self {
            others: peers.others.iter().map(|_| Other::default()).collect(),
            peers,
            shared,
            own: watch::Sender::default(),
            held_since: Cell::default(),
            yields_since: Cell::default(),
            is_eligible: Cell::default(),
            questions: Arc::default(),
            standing: RefCell::new(standing),
        }
    }

    async fn run(&self, run: &Path) {
        let others = self
            .peers
            .others
            .iter()
            .zip(&self.others)
            .map(|((name, address), other)| self.follow(name, *address, other));
        let is_standby = || self.held_since.get().is_none() && self.is_held_elsewhere();
        tokio::join!(
            self.serve(),
            self.follow_services(run),
            self.follow_address(),
            leftovers::close_regularly(&self.peers.fronts, is_standby),
            join_all(others)
        );
    }

    /// Answers the questions of the other nodes.
    async fn serve(&self) {
        let mut logged = Logged::default();
        loop {
            // The host may not have its address yet.
            let served = peers::serve(&self.peers, self.own.subscribe(), &self.questions).await;
            let own = self.peers.own;
            let failure = served
                .err()
                .map(|error| format!("cannot answer the other nodes on {own}: {error}"));
            log_once(&mut logged, failure);
            sleep(PAUSE).await;
        }
    }

    /// Checks that the proxy and keepalived work, and kills a frozen keepalived once another node has taken over.
    async fn follow_services(&self, run: &Path) {
        let keepalived = Path::new(&self.peers.keepalived);
        let mut pulse = Pulse::new(keepalived);
        loop {
            let socket = run.join(ALIVE_SOCKET);
            let is_alive = in_background(move || probe::ask(&socket, PAUSE))
                .await
                .is_ok_and(|answer| probe::is_alive(&answer));
            let is_frozen = pulse.is_frozen();
            self.is_eligible.set(is_alive && keepalived.exists() && !is_frozen);
            if is_frozen && self.is_held_elsewhere() {
                log("killing keepalived: it is frozen, and another node holds the virtual IP");
                pulse.kill();
            }
            sleep(PAUSE).await;
        }
    }

    fn is_held_elsewhere(&self) -> bool {
        self.others.iter().any(|other| other.holds.get())
    }

    /// Notices when this node gains or loses the virtual IP, and updates its priority and the state that it tells the others.
    async fn follow_address(&self) {
        let mut logged = Logged::default();
        let mut logged_rank = Logged::default();
        let mut clients = Listing::from(Clients::new());
        let mut listed = Instant::now();
        loop {
            let holds =
                self.peers.fronts.first().is_some_and(|front| address_hook::is_here(front.ip()));
            if !holds {
                self.held_since.set(None);
            } else if self.held_since.get().is_none() {
                self.held_since.set(Some(Instant::now()));
            }
            self.wake_clients();
            // A standby has clients too if it has held the address, even if that was too briefly for this loop to see.
            let lifetime = if holds { clients.lifetime() } else { MAX_AGE };
            if lifetime <= listed.elapsed() {
                let found = self.clients();
                let error = found.as_ref().err();
                log_once(&mut logged, error.map(|it| format!("cannot list the clients: {it}")));
                clients = found.unwrap_or_default().into();
                listed = Instant::now();
            }
            self.decide_on_yielding();
            let error = self.publish(self.rank(holds, &clients)).err();
            log_once(&mut logged_rank, error.map(|it| format!("cannot set the priority: {it}")));
            let can_serve = self.is_eligible.get() && self.shared.reaches_backend.get();
            self.own.send_replace(State {
                holds,
                can_serve,
                is_calm: self.shared.is_calm.get(),
                sees_laggard: self.standing.borrow().sees_laggard(),
                passes: self.shared.passes.get(),
                clients: Some(clients.clone()),
            });
            sleep(TICK).await;
        }
    }

    /// Lists the clients that are connected to each address of the proxy.
    fn clients(&self) -> io::Result<Clients> {
        let mut clients = Clients::new();
        for &front in &self.peers.fronts {
            let accepted = sockets::accepted_at(front)?;
            clients.insert(front, accepted.iter().map(|socket| socket.remote).collect());
        }
        Ok(clients)
    }

    fn rank(&self, holds: bool, clients: &Listing) -> Rank {
        if self.yields_since.get().is_some_and(|since| since.elapsed() < CHECK_DELAY) {
            Rank::Yielding
        } else if !holds || clients.count() == 0 {
            Rank::Idle
        } else if self.others.iter().any(|other| other.precedes.get()) {
            Rank::Successor
        } else {
            Rank::Serving
        }
    }

    fn publish(&self, rank: Rank) -> io::Result<()> {
        self.peers.priority.iter().try_for_each(|priority| rank.publish(priority))
    }

    fn decide_on_yielding(&self) {
        let shared = self.shared;
        let now = Instant::now();
        let has_backend = shared.reaches_backend.get() || shared.proxy_reaches_backend.get();
        let mut standing = self.standing.borrow_mut();
        standing.note_own(has_backend, self.questions.load(Ordering::Relaxed), now);
        let reason = standing.reason(now);
        shared.report.borrow_mut().yields = reason.is_some();
        match (reason, self.yields_since.get()) {
            (Some(reason), None) => {
                log(&format!("yielding the virtual IP: {reason}"));
                self.yields_since.set(Some(now));
            }
            (None, Some(_)) => {
                log("this node may hold the virtual IP again");
                self.yields_since.set(None);
            }
            _ => {}
        }
    }

    /// Wakes the clients of each node that has lost the virtual IP to this one.
    fn wake_clients(&self) {
        for other in &self.others {
            let Some(since) = self.held_since.get() else {
                other.woken.take();
                continue;
            };
            // While the other node claims the address too, only a list from before the takeover counts.
            let taken = other
                .clients
                .borrow_mut()
                .take_if(|list| list.received < since || !other.holds.get());
            let Some(ClientList { clients, received }) = taken else { continue };
            if LIST_LIFETIME <= received.elapsed() {
                continue;
            }
            let mut clients = clients.clients().clone();
            let woken = other.woken.replace(clients.clone());
            clients.retain(|front, of_front| {
                if let Some(already_woken) = woken.get(front) {
                    of_front.retain(|client| !already_woken.contains(client));
                }
                self.peers.fronts.contains(front) && !of_front.is_empty()
            });
            if !clients.is_empty() {
                tokio::spawn(wake(Arc::new(clients)));
            }
        }
    }

    /// Follows the state of another node, and reconnects after each failure.
    async fn follow(&self, name: &str, at: SocketAddr, other: &Other) {
        let mut contact = Contact { last_answer: Instant::now(), logged: Logged::default() };
        loop {
            let began = Instant::now();
            let Err(error) = self.ask_repeatedly(name, at, other, &mut contact).await;
            other.holds.set(false);
            self.standing.borrow_mut().note_silence(at);
            if SILENCE <= contact.last_answer.elapsed() {
                let problem = format!("{at}: {error}");
                self.shared.report.borrow_mut().silent_peers.insert(name.to_owned(), problem);
                log_once(
                    &mut contact.logged,
                    Some(format!("{name} does not answer on {at}: {error}")),
                );
            }
            sleep_until(began + PAUSE).await;
        }
    }

    /// Connects to another node and asks for its state, until the connection fails.
    async fn ask_repeatedly(
        &self,
        name: &str,
        at: SocketAddr,
        other: &Other,
        contact: &mut Contact,
    ) -> io::Result<Infallible> {
        let mut link = Link::open(&self.peers, at).await?;
        loop {
            let asked = Instant::now();
            let mut state = link.ask().await?;
            let received = Instant::now();
            *contact = Contact { last_answer: received, logged: Logged::default() };
            self.shared.report.borrow_mut().silent_peers.remove(name);
            other.holds.set(state.holds);
            if !state.holds || self.held_since.get().is_none() {
                other.precedes.set(state.holds);
            }
            if let Some(clients) = state.clients.take() {
                other.clients.replace(Some(ClientList { clients, received }));
            }
            self.standing.borrow_mut().note_answer(at, &state, received - asked, received);
            if state.holds {
                let holder = HolderState {
                    can_serve: state.can_serve,
                    is_calm: state.is_calm,
                    valid_until: received + VALIDITY,
                };
                self.shared.holder.set(self.held_since.get().is_none().then_some(holder));
            }
            sleep(TICK).await;
            // Standbys need each other's state only when the holder is in doubt.
            while !state.holds && self.shared.rest_until().is_some() && received.elapsed() < PAUSE {
                sleep(TICK).await;
            }
        }
    }
}

impl Drop for Failover<'_> {
    fn drop(&mut self) {
        // keepalived must work alone afterwards. If the file stays, the next monitor corrects it.
        let _ = self.publish(Rank::Idle);
    }
}
