//! Continuous API requests through a small load balancer that checks `/readyz`.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clients::kubernetes::{Api, Binding, CallError, Credentials};
use futures_util::future::join_all;
use terraform_provider_ha::engine::chain;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::local::Local;

/// The number of clients. Each sends ten requests per second, and the last one reconnects for every request.
const CLIENTS: usize = 5;
const PERIOD: Duration = Duration::from_millis(100);
/// The pause between two health checks of the load balancer. `CHECK` is the timeout of a check, long enough for a busy machine.
const PAUSE: Duration = Duration::from_millis(250);
const CHECK: Duration = Duration::from_secs(2);
/// The maximum number of attempts. Like Kubernetes clients, these clients retry a request that the server did not begin to process.
const TRIES: usize = 3;

/// An API server, as the load balancer sees it.
struct Backend {
    at: SocketAddr,
    is_ready: AtomicBool,
}

/// The running clients and load balancer. They stop at [`Load::end`], or when this is dropped.
pub(crate) struct Load {
    ends: CancellationToken,
    /// The token that stops the clients. They stop first, so that the load balancer serves their last requests.
    asks: CancellationToken,
    clients: Vec<JoinHandle<Reported>>,
    absence: Arc<Mutex<Absence>>,
    answered: Arc<AtomicUsize>,
}

/// The outages that the load balancer observed.
#[derive(Clone, Copy, Debug, Default)]
struct Absence {
    /// The highest number of API servers that were not ready at the same time.
    worst: usize,
    /// The longest time in which no API server was ready.
    longest: Duration,
}

/// The results that the clients observed.
#[derive(Debug, Default)]
pub(crate) struct Reported {
    answered: usize,
    /// The number of retries on a new connection after a server announced its shutdown.
    again: usize,
    pub(crate) failed: Vec<String>,
    /// The duration of the slowest request.
    pub(crate) longest: Duration,
    absence: Absence,
}

impl Load {
    /// Starts sending 50 requests per second, half of which are writes.
    pub(crate) async fn begin(at: &Local) -> Self {
        let (ends, absence) = (CancellationToken::new(), Arc::<Mutex<Absence>>::default());
        let (asks, answered) = (ends.child_token(), Arc::<AtomicUsize>::default());
        let access = at.access().await;
        let backend = |at: &SocketAddr| Backend { at: *at, is_ready: AtomicBool::new(true) };
        let backends: Arc<Vec<_>> = Arc::new(access.nodes.values().map(backend).collect());
        let follow = follow(Arc::clone(&backends), Arc::clone(&absence));
        tokio::spawn(ends.clone().run_until_cancelled_owned(follow));
        let listener = TcpListener::bind((Local::placement("front").address, 0)).await.unwrap();
        let front = listener.local_addr().unwrap();
        tokio::spawn(ends.clone().run_until_cancelled_owned(balance(listener, backends)));
        let credentials = at.credentials().await;
        let client = |number| {
            let (credentials, answered) = (credentials.clone(), Arc::clone(&answered));
            let client = Client { front, credentials, number, answered };
            tokio::spawn(client.ask_on(asks.clone()))
        };
        let clients = (0..CLIENTS).map(client).collect();
        Self { ends, asks, clients, absence, answered }
    }

    /// Waits until this many more requests have been answered. A quick change may otherwise see too few requests.
    pub(crate) async fn await_answers(&self, more: usize) {
        let until = self.answered.load(Ordering::Relaxed) + more;
        while self.answered.load(Ordering::Relaxed) < until {
            sleep(PAUSE).await;
        }
    }

    /// Stops the clients and returns their combined results.
    pub(crate) async fn end(mut self) -> Reported {
        self.asks.cancel();
        let mut all = Reported { absence: *self.absence.lock().unwrap(), ..Reported::default() };
        for client in self.clients.drain(..) {
            let reported = client.await.unwrap();
            all.answered += reported.answered;
            all.again += reported.again;
            all.failed.extend(reported.failed);
            all.longest = all.longest.max(reported.longest);
        }
        all
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.ends.cancel();
    }
}

impl Reported {
    /// Asserts that no request failed, and that at most one API server was unavailable at a time.
    #[track_caller]
    pub(crate) fn is_flawless(&self, at_least: usize) {
        eprintln!("{} answered, {} again, longest {:?}", self.answered, self.again, self.longest);
        assert!(at_least <= self.answered, "{self:?}");
        assert!(self.failed.is_empty(), "{self:?}");
        assert!(self.absence.worst <= 1 && self.without_any().is_zero(), "{self:?}");
    }

    /// Returns the longest time in which no API server was ready, sampled every 250 ms.
    pub(crate) fn without_any(&self) -> Duration {
        self.absence.longest
    }
}

/// Checks the backends in a loop. All are checked concurrently, so that two consecutive outages do not count as simultaneous.
async fn follow(backends: Arc<Vec<Backend>>, absence: Arc<Mutex<Absence>>) {
    let mut since = None;
    loop {
        let begun = Instant::now();
        let asked = backends.iter().map(async |backend| {
            let is_ready = timeout(CHECK, is_ready(backend.at)).await.unwrap_or(None);
            backend.is_ready.store(is_ready.unwrap_or(false), Ordering::Relaxed);
            usize::from(is_ready != Some(true))
        });
        let away = join_all(asked).await.into_iter().sum();
        since = (away == backends.len()).then(|| since.unwrap_or(begun));
        {
            let mut absence = absence.lock().unwrap();
            absence.worst = absence.worst.max(away);
            absence.longest = absence.longest.max(since.map(|it| it.elapsed()).unwrap_or_default());
        }
        sleep(PAUSE).await;
    }
}

/// Requests `/readyz` anonymously.
async fn is_ready(at: SocketAddr) -> Option<bool> {
    let stream = TcpStream::connect(at).await.ok()?;
    let api = Api::open(stream, at.ip(), &Credentials::none().ok()?).await.ok()?;
    api.is_ready().await.ok()
}

async fn balance(listener: TcpListener, backends: Arc<Vec<Backend>>) {
    let mut next = 0;
    loop {
        let Ok((mut client, _)) = listener.accept().await else { continue };
        next += 1;
        let backends = Arc::clone(&backends);
        tokio::spawn(async move {
            let candidates = (0..backends.len()).map(|it| &backends[(next + it) % backends.len()]);
            for backend in candidates.filter(|it| it.is_ready.load(Ordering::Relaxed)) {
                // A backend that refuses the connection has stopped since its last check, so try the next.
                if let Ok(mut server) = TcpStream::connect(backend.at).await {
                    let _ = copy_bidirectional(&mut client, &mut server).await;
                    return;
                }
            }
        });
    }
}

struct Client {
    front: SocketAddr,
    credentials: Credentials,
    number: usize,
    answered: Arc<AtomicUsize>,
}

impl Client {
    async fn ask_on(self, ends: CancellationToken) -> Reported {
        let (mut reported, mut connection, mut ticks) =
            (Reported::default(), None, interval(PERIOD));
        let mut count = 0;
        while !ends.is_cancelled() {
            ticks.tick().await;
            let begun = Instant::now();
            count += 1;
            for tried in 1.. {
                match self.ask(&mut connection, count).await {
                    Ok(()) => {
                        reported.answered += 1;
                        self.answered.fetch_add(1, Ordering::Relaxed);
                        break;
                    }
                    Err(error) if tried < TRIES && was_not_begun(&error) => {
                        reported.again += 1;
                        connection = None;
                    }
                    Err(error) => {
                        reported.failed.push(format!("{}: {}", self.number, chain(&error)));
                        connection = None;
                        break;
                    }
                }
            }
            reported.longest = reported.longest.max(begun.elapsed());
            if self.number + 1 == CLIENTS {
                connection = None;
            }
        }
        reported
    }

    async fn ask(&self, connection: &mut Option<Api>, count: usize) -> Result<(), CallError> {
        let api = if let Some(api) = connection {
            api
        } else {
            let stream = TcpStream::connect(self.front).await.unwrap();
            let opened = Api::open(stream, self.front.ip(), &self.credentials).await?;
            connection.insert(opened)
        };
        if count.is_multiple_of(2) {
            return api.lease("kube-scheduler").await.map(drop);
        }
        let id = format!("{}-{}-{count}", self.front.port(), self.number);
        api.bind(&Binding::administrators(&format!("load-{id}")).unwrap()).await.map(drop)
    }
}

/// Returns true if a Kubernetes client would retry: the server announced its shutdown, or closed before the request was sent.
fn was_not_begun(error: &CallError) -> bool {
    match error {
        CallError::Status { status, .. } => status.as_u16() == 429,
        CallError::Broken(_, source) => {
            let is_unsent = |it: &hyper::Error| it.is_canceled() || it.is_closed();
            let is_goodbye = chain(&**source).contains("not a result of an error");
            is_goodbye || source.downcast_ref::<hyper::Error>().is_some_and(is_unsent)
        }
        CallError::Open(_) | CallError::Late(_) | CallError::Invalid(_) => false,
    }
}
