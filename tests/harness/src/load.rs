//! Clients of a load balancer: fifty requests a second on persistent and on new connections, and idle connections that must survive.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::backend::{Caller, Client};

/// Timeout of a request. A client that waits this long has detected the fault before any health check did.
const WAIT_LIMIT: Duration = Duration::from_secs(5);

/// Number of clients with a persistent connection. One more client opens a new connection for each request.
pub const PERSISTENT_CLIENTS: usize = 4;

/// Interval between two requests of one client.
const PAUSE: Duration = Duration::from_millis(100);

/// Clients that send requests until this value is dropped.
pub struct Load {
    shared: Arc<Mutex<Shared>>,
    workers: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    is_ended: bool,
    answered: usize,
    /// The time at which each failure was noticed, and how long its request had taken.
    failed: Vec<(Instant, Duration)>,
    failed_again: usize,
    last: Option<Instant>,
    longest: Duration,
}

/// The measurements since the last call of [`Load::begin`].
#[derive(Debug)]
pub struct Lap {
    /// Requests that were answered.
    pub answered: usize,
    /// Requests that failed.
    pub failed: usize,
    /// Failed requests whose client had also failed just before. Only these would reach a user of client-go, which retries a read once.
    pub failed_again: usize,
    /// The time from the beginning of the lap to the last failure.
    pub until: Duration,
    /// The duration of the slowest failed request.
    pub slowest: Duration,
    /// The longest time without any answer.
    pub outage: Duration,
}

impl Lap {
    /// Returns true if a request ran into the client's timeout.
    pub fn has_waited(&self) -> bool {
        WAIT_LIMIT <= self.slowest
    }
}

/// The start time of the current lap.
pub struct Beginning(Instant);

impl Load {
    /// Begins to send requests.
    pub fn start(to: SocketAddr, caller: &Caller) -> Self {
        let shared = Arc::new(Mutex::new(Shared::default()));
        let worker = |number: usize| {
            let (shared, caller) = (Arc::clone(&shared), caller.clone());
            thread::spawn(move || work(to, &caller, number < PERSISTENT_CLIENTS, &shared))
        };
        let workers = (0..=PERSISTENT_CLIENTS).map(worker).collect();
        Self { shared, workers }
    }

    /// Resets the measurements and begins a lap.
    pub fn begin(&self) -> Beginning {
        let mut shared = self.shared.lock().unwrap();
        let now = Instant::now();
        (shared.answered, shared.longest, shared.last) = (0, Duration::ZERO, Some(now));
        shared.failed.clear();
        shared.failed_again = 0;
        Beginning(now)
    }

    /// Returns the measurements of the current lap.
    pub fn lap(&self, since: &Beginning) -> Lap {
        let shared = self.shared.lock().unwrap();
        let open = shared.last.map(|it| it.elapsed()).unwrap_or_default();
        Lap {
            answered: shared.answered,
            failed: shared.failed.len(),
            failed_again: shared.failed_again,
            until: shared.failed.last().map(|it| it.0 - since.0).unwrap_or_default(),
            slowest: shared.failed.iter().map(|it| it.1).max().unwrap_or_default(),
            outage: shared.longest.max(open),
        }
    }

    /// Waits for 50 more answers, by which time all earlier requests have ended.
    pub fn runs_on(&self) {
        let now = || self.shared.lock().unwrap().answered;
        let before = now();
        crate::processes::until("answers", || (before + 50 <= now()).then_some(()));
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        if let Ok(mut shared) = self.shared.lock() {
            shared.is_ended = true;
        }
        for worker in self.workers.drain(..) {
            let ended = worker.join();
            assert!(ended.is_ok() || thread::panicking(), "a client panicked");
        }
    }
}

fn work(to: SocketAddr, caller: &Caller, stays: bool, shared: &Mutex<Shared>) {
    let mut retained: Option<Client> = None;
    let mut has_failed = false;
    loop {
        let began = Instant::now();
        retained = retained.filter(|it| !(caller.reconnects && it.is_over()));
        let mut client = retained.take().or_else(|| Client::connect_within(WAIT_LIMIT, to, caller));
        let answer = client.as_mut().and_then(Client::ask);
        let now = Instant::now();
        {
            let mut shared = shared.lock().unwrap();
            if shared.is_ended {
                return;
            }
            if answer.is_some() {
                let outage = shared.last.map(|it| now - it).unwrap_or_default();
                (shared.longest, shared.last) = (shared.longest.max(outage), Some(now));
                shared.answered += 1;
            } else {
                shared.failed.push((now, now - began));
                shared.failed_again += usize::from(has_failed);
            }
        }
        has_failed = answer.is_none();
        if stays && answer.is_some() {
            retained = client;
        }
        thread::sleep(PAUSE.saturating_sub(began.elapsed()));
    }
}

/// Idle connections, like those of Kubernetes watches without events.
pub struct NoAnswer(Vec<Client>);

impl NoAnswer {
    /// Opens `count` connections, and sends one request on each.
    pub fn open(to: SocketAddr, caller: &Caller, count: usize) -> Self {
        let open = |_| {
            let mut client = Client::connect(to, caller).unwrap();
            assert!(client.ask().is_some());
            client
        };
        Self((0..count).map(open).collect())
    }

    /// Returns the number of connections that were cut since the last call.
    pub fn cut(&mut self) -> usize {
        let count = self.0.len();
        self.0.retain_mut(|it| it.ask().is_some());
        count - self.0.len()
    }
}
