//! Clients that write to etcd continuously over persistent connections, and measure their longest wait.

use std::error::Error;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use clients::etcd::{Channel, Credentials};
use etcd_client::KvClient;
use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::report::Result;

/// Default timeout of a write, after which the client switches to the next member.
const WAIT_LIMIT: Duration = Duration::from_millis(200);
/// Pause between two writes of one client.
const PAUSE: Duration = Duration::from_millis(5);
/// Number of concurrent writes in [`fill`].
const FILLERS: usize = 32;
/// Number of concurrent writes in [`fill_mib`]. More would make etcd refuse requests on a slow disk.
const LARGE_FILLERS: usize = 4;

/// Clients that write until this value is dropped.
pub(crate) struct Writers {
    shared: Arc<Mutex<Shared>>,
    workers: Vec<JoinHandle<()>>,
}

struct Shared {
    is_ended: bool,
    /// The time of each client's last acknowledged write.
    last: Vec<Instant>,
    longest: Duration,
    writes: u64,
    /// Number of writes that returned an error or timed out.
    failures: u64,
}

impl Writers {
    /// Starts one client for each member. A client switches to the next member when its own does not answer. `keys` is a directory with
    /// `ca.crt`, `server.crt` and `server.key`.
    pub(crate) fn start(members: &[IpAddr], keys: &Path) -> Result<Self> {
        Self::with_timeout(members, keys, WAIT_LIMIT)
    }

    /// Like [`Self::start`], with clients that wait up to `limit` for each write.
    pub(crate) fn with_timeout(members: &[IpAddr], keys: &Path, limit: Duration) -> Result<Self> {
        let credentials = credentials(keys)?;
        let last = vec![Instant::now(); members.len()];
        let shared =
            Shared { is_ended: false, last, longest: Duration::ZERO, writes: 0, failures: 0 };
        let shared = Arc::new(Mutex::new(shared));
        let worker = |number: usize| {
            let worker = Worker {
                number,
                limit,
                members: members.to_vec(),
                credentials: credentials.clone(),
                shared: Arc::clone(&shared),
            };
            thread::spawn(move || worker.run())
        };
        let workers = (0..members.len()).map(worker).collect();
        let writers = Self { shared, workers };
        let began = Instant::now();
        while writers.writes() < 100 {
            if Duration::from_secs(20) < began.elapsed() {
                return Err("nothing can be written".into());
            }
            thread::sleep(PAUSE);
        }
        Ok(writers)
    }

    /// Returns the number of acknowledged writes.
    pub(crate) fn writes(&self) -> u64 {
        self.shared.lock().unwrap().writes
    }

    /// Returns the number of writes that returned an error or timed out.
    pub(crate) fn failures(&self) -> u64 {
        self.shared.lock().unwrap().failures
    }

    /// Returns the longest time since the last call in which a client had no write acknowledged, in milliseconds.
    pub(crate) fn longest_wait(&self) -> f64 {
        let mut shared = self.shared.lock().unwrap();
        let open = shared.last.iter().map(Instant::elapsed).max().unwrap_or_default();
        let longest = shared.longest.max(open);
        shared.longest = Duration::ZERO;
        longest.as_secs_f64() * 1e3
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.shared.lock().unwrap().is_ended = true;
        for worker in self.workers.drain(..) {
            // A panic of the worker has been printed already.
            let _ = worker.join();
        }
    }
}

fn credentials(keys: &Path) -> Result<Credentials> {
    let [ca, certificate, key] =
        ["ca.crt", "server.crt", "server.key"].map(|it| fs::read_to_string(keys.join(it)));
    Ok(Credentials::new(&ca?, &certificate?, &key?)?)
}

struct Worker {
    number: usize,
    limit: Duration,
    members: Vec<IpAddr>,
    credentials: Credentials,
    shared: Arc<Mutex<Shared>>,
}

impl Worker {
    fn run(self) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(self.work());
    }

    fn is_ended_after_a_write(&self) -> bool {
        let mut shared = self.shared.lock().unwrap();
        let now = Instant::now();
        shared.longest = shared.longest.max(now - shared.last[self.number]);
        shared.last[self.number] = now;
        shared.writes += 1;
        shared.is_ended
    }

    async fn work(self) {
        let mut connection = None;
        for round in self.number.. {
            let member = self.members[round % self.members.len()];
            while let Ok(Ok(open)) =
                timeout(self.limit, self.write(connection.take(), member)).await
            {
                connection = Some(open);
                if self.is_ended_after_a_write() {
                    return;
                }
                sleep(PAUSE).await;
            }
            self.shared.lock().unwrap().failures += 1;
            if self.shared.lock().unwrap().is_ended {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    async fn write(&self, client: Option<KvClient>, member: IpAddr) -> Result<KvClient> {
        let mut client = match client {
            Some(client) => client,
            None => open(&self.credentials, member).await?,
        };
        client.put(format!("written/{}", self.number), "x", None).await?;
        Ok(client)
    }
}

/// Writes `count` keys below `dir` through a member, each with 8 KiB of incompressible data.
pub(crate) fn fill(member: IpAddr, keys: &Path, dir: &str, count: usize) -> Result<()> {
    put_random(member, keys, dir, (count, 8 << 10), FILLERS)
}

/// Writes `mib` MiB of incompressible data below `dir` through a member, in values of 1 MiB. This is much faster than [`fill`].
pub(crate) fn fill_mib(member: IpAddr, keys: &Path, dir: &str, mib: u32) -> Result<()> {
    put_random(member, keys, dir, (usize::try_from(mib)?, 1 << 20), LARGE_FILLERS)
}

/// Writes `count` random values of `size` bytes, with `clients` concurrent clients.
fn put_random(
    member: IpAddr,
    keys: &Path,
    dir: &str,
    (count, size): (usize, usize),
    clients: usize,
) -> Result<()> {
    let credentials = credentials(keys)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let filler = async |first: usize| {
        let mut client = open(&credentials, member).await?;
        for number in (first..count).step_by(clients) {
            let mut value = vec![0; size];
            aws_lc_rs::rand::fill(&mut value)?;
            client.put(format!("{dir}/{number:08}"), value, None).await?;
        }
        Ok::<_, Box<dyn Error>>(())
    };
    let done = runtime.block_on(join_all((0..clients).map(filler)));
    done.into_iter().collect()
}

async fn open(credentials: &Credentials, member: IpAddr) -> Result<KvClient> {
    let stream = TcpStream::connect((member, 2379)).await?;
    stream.set_nodelay(true)?;
    let channel = Channel::open(stream, member, credentials).await?;
    Ok(etcd_client::Client::from_channel(channel.into(), None).await?.kv_client())
}
