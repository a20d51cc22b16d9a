//! [Hosts in memory](FakeHost) with [`SimulatedPrograms`], for tests: every change is counted, may fail, and
//! is a moment from which everything can continue once more.

use std::collections::{BTreeMap, HashMap};
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use sha256::Sha256;
use tokio::io::DuplexStream;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use testkit::hosts::{Around, Failure, FakeHost};

/// Hosts by the addresses by which the provider reaches them.
pub(crate) type Hosts = BTreeMap<String, FakeHost>;

/// What runs on hosts in memory.
pub(crate) trait SimulatedPrograms: Clone + Default + Send + 'static {
    /// Continues to where everything is by now.
    fn advance(&mut self, hosts: &Hosts, now: Instant);

    /// All but numbers of processes and times, for comparison.
    fn picture(&self) -> String;

    /// What must never happen and did.
    fn violations(&mut self) -> &mut Vec<String>;

    /// Why processes have ended, oldest first.
    fn ends(&self) -> &[String];

    /// A connection to a port of a host. None: no process listens there.
    fn connect(machines: &Arc<Machines<Self>>, at: &str, address: &str) -> Option<DuplexStream>;

    /// A change of a host was asked for, in these words, and is done.
    fn done(&mut self, _what: &str) {}
}

/// Hosts, and what runs on them.
pub(crate) struct Machines<P> {
    pub(crate) hosts: Hosts,
    state: Mutex<State<P>>,
    own: Weak<Self>,
}

struct State<P> {
    programs: P,
    /// What was asked to change, of hosts and binaries alike, in order.
    changes: Vec<String>,
    failure: Option<(usize, Failure)>,
    /// The number of a change, and the token that is cancelled at it.
    interrupt: Option<(usize, CancellationToken)>,
    checkpoints: Option<Vec<Checkpoint<P>>>,
}

/// Everything as it was at one moment, and what was asked next.
#[derive(Clone)]
pub(crate) struct Checkpoint<P> {
    hosts: Hosts,
    programs: P,
    pub(crate) next: String,
}

/// The binaries as they are now.
pub(crate) struct Programs<'a, P>(MutexGuard<'a, State<P>>);

impl<P> Deref for Programs<'_, P> {
    type Target = P;

    fn deref(&self) -> &P {
        &self.0.programs
    }
}

impl<P> DerefMut for Programs<'_, P> {
    fn deref_mut(&mut self) -> &mut P {
        &mut self.0.programs
    }
}

impl<P: SimulatedPrograms> Machines<P> {
    /// With these addresses, and nothing on them.
    pub(crate) fn new(addresses: &[&str]) -> Arc<Self> {
        let host = |it: &&str| ((*it).to_owned(), FakeHost::new(it));
        Self::with(addresses.iter().map(host).collect(), P::default())
    }

    fn with(hosts: Hosts, programs: P) -> Arc<Self> {
        let state = State {
            programs,
            changes: Vec::new(),
            failure: None,
            interrupt: None,
            checkpoints: None,
        };
        let machines =
            Arc::new_cyclic(|own| Self { hosts, state: Mutex::new(state), own: own.clone() });
        for host in machines.hosts.values() {
            let around: Weak<dyn Around> = Arc::downgrade(&machines) as _;
            host.put_into(around);
        }
        machines
    }

    pub(crate) fn host(&self, address: &str) -> &FakeHost {
        &self.hosts[address]
    }

    /// For a pool of connections.
    pub(crate) fn fakes(&self) -> HashMap<String, FakeHost> {
        self.hosts.iter().map(|(at, it)| (at.clone(), it.clone())).collect()
    }

    /// The call after `count` more changes fails, on whatever host or binary.
    pub(crate) fn fails_after(&self, count: usize, failure: Failure) {
        let mut state = self.state();
        let count = state.changes.len() + count;
        state.failure = Some((count, failure));
    }

    /// Returns a token that is cancelled at the call after `count` more changes.
    pub(crate) fn cancels_after(&self, count: usize) -> CancellationToken {
        let (mut state, token) = (self.state(), CancellationToken::new());
        state.interrupt = Some((state.changes.len() + count, token.clone()));
        token
    }

    /// Stands for everything as it is now. None: a change is still to fail, so what comes next is another scenario.
    pub(crate) fn picture(&self) -> Option<[u8; 32]> {
        let mut state = self.state();
        state.failure.is_none().then(|| self.checkpoint(&mut state, "").picture())
    }

    /// From now on every moment before a change is kept.
    pub(crate) fn keep_checkpoints(&self) {
        self.state().checkpoints = Some(Vec::new());
    }

    /// Those that were kept, and the present one.
    pub(crate) fn checkpoints(&self) -> Vec<Checkpoint<P>> {
        let now = self.checkpoint(&mut self.state(), "the end");
        let mut checkpoints = self.state().checkpoints.take().unwrap_or_default();
        checkpoints.push(now);
        checkpoints
    }

    /// What was asked to change, of hosts and binaries alike, in order.
    pub(crate) fn changes(&self) -> Vec<String> {
        self.state().changes.clone()
    }

    /// What must never happen and did.
    pub(crate) fn violations(&self) -> Vec<String> {
        self.programs().violations().clone()
    }

    /// Why processes have ended, oldest first.
    pub(crate) fn ends(&self) -> Vec<String> {
        self.programs().ends().to_vec()
    }

    /// After something that a test did to hosts: what was broken by it is no violation.
    pub(crate) fn forgive(&self) {
        self.programs().violations().clear();
    }

    /// The binaries, as they are by now.
    pub(crate) fn programs(&self) -> Programs<'_, P> {
        let mut state = self.state();
        state.programs.advance(&self.hosts, Instant::now());
        Programs(state)
    }

    /// A change is asked for. How it fails, if it does.
    pub(crate) fn change(&self, what: String) -> Option<Failure> {
        let mut state = self.programs().0;
        if state.checkpoints.is_some() {
            let checkpoint = self.checkpoint(&mut state, &what);
            state.checkpoints.get_or_insert_default().push(checkpoint);
        }
        let at = state.changes.len();
        if let Some((_, token)) = state.interrupt.take_if(|it| it.0 == at) {
            token.cancel();
        }
        let failure = state.failure.take_if(|it| it.0 == at).map(|it| it.1);
        if matches!(failure, None | Some(Failure::LostAfter)) {
            state.programs.done(&what);
        }
        state.changes.push(what);
        failure
    }

    fn state(&self) -> MutexGuard<'_, State<P>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn checkpoint(&self, state: &mut State<P>, next: &str) -> Checkpoint<P> {
        state.programs.advance(&self.hosts, Instant::now());
        let hosts = self.hosts.iter().map(|(at, it)| (at.clone(), it.fork())).collect();
        Checkpoint { hosts, programs: state.programs.clone(), next: next.to_owned() }
    }

    fn at(&self, host: &FakeHost) -> Option<String> {
        self.hosts.iter().find(|(_, it)| it.is(host)).map(|(at, _)| at.clone())
    }
}

impl<P: SimulatedPrograms> Checkpoint<P> {
    /// Stands for everything that makes a difference, for comparison.
    pub(crate) fn picture(&self) -> [u8; 32] {
        let mut all = Sha256::new();
        for host in self.hosts.values() {
            all.update(host.digest());
        }
        all.update(self.programs.picture());
        all.finalize()
    }

    /// Everything continues from there; the client that was connected is not any more.
    pub(crate) fn resume(&self) -> Arc<Machines<P>> {
        let hosts = self.hosts.iter().map(|(at, it)| (at.clone(), it.fork())).collect();
        Machines::with(hosts, self.programs.clone())
    }
}

impl<P: SimulatedPrograms> Around for Machines<P> {
    fn comes(&self, host: &FakeHost, change: Option<&str>) -> Option<Failure> {
        let Some(what) = change else {
            drop(self.programs());
            return None;
        };
        let at = self.at(host)?;
        self.change(format!("{at}: {what}"))
    }

    fn connect(&self, host: &FakeHost, address: &str) -> Option<DuplexStream> {
        P::connect(&self.own.upgrade()?, &self.at(host)?, address)
    }
}
