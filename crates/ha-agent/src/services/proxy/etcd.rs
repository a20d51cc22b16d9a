//! The service that connects one API server to etcd. Its sockets are in the working directory.
//!
//! Files are read and written on other threads, so that a stalled disk does not stop the traffic.
#![expect(clippy::disallowed_methods, reason = "listens on sockets, and follows its settings file")]

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use formats::etcd_proxy::{Member, SERVER_NAME, STATUS_SOCKET, Settings, Status};
use formats::service::AgentService;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::checks;
use super::leadership::Leadership;
use super::members::Members;
use super::pool::Pool;
use super::routing::{INTERVAL, OUTDATED};
use crate::host::log::log;
use crate::options::EtcdProxy;
use crate::services::daemon::{self, in_background, read_json as read, write};

/// The file in the state directory that holds [`Members`].
const MEMBERS: &str = "members.json";

/// The time without any passed check that counts as an outage. It is longer than an election.
const OUTAGE: Duration = Duration::from_secs(5);

/// The time in which a healthy member usually passes a check.
const ANSWER_TIME: Duration = Duration::from_millis(5);

/// The state that the tasks of the service share.
pub(super) struct Proxy {
    pub(super) pool: Pool,
    /// Resumes the paused checks of unused members when a client asks for the status.
    pub(super) asked: Notify,
    /// The digest of the agent that this process runs.
    agent: String,
    credentials: Mutex<[String; 3]>,
    members: Mutex<Members>,
    leadership: Mutex<Leadership>,
    /// The members that are being checked.
    checked: Mutex<BTreeMap<SocketAddr, Checked>>,
    has_forwarded: AtomicBool,
}

struct Checked {
    task: JoinHandle<()>,
    handshake: Option<Result<(), String>>,
}

/// Runs the service until the process is terminated.
pub(crate) fn run_for_etcd(args: &EtcdProxy) -> io::Result<()> {
    let settings: Settings = read(&args.settings)?;
    let stored = args.state.join(MEMBERS);
    // The configured members are enough to start with.
    let mut members: Members = read(&stored).unwrap_or_default();
    members.configure(&settings.members);
    let proxy = Arc::new(Proxy {
        pool: Pool::default(),
        asked: Notify::new(),
        agent: settings.agent,
        credentials: Mutex::new(settings.credentials),
        members: Mutex::new(members),
        leadership: Mutex::default(),
        checked: Mutex::default(),
        has_forwarded: AtomicBool::new(false),
    });
    let (clients, status) = (listen(SERVER_NAME)?, listen(STATUS_SOCKET)?);
    daemon::run(&AgentService::ETCD_PROXY, async {
        proxy.use_members(false);
        let forward = async |proxy: Arc<Proxy>, client| proxy.pool.forward(client).await;
        let report = async |proxy: Arc<Proxy>, mut client: UnixStream| {
            proxy.update_results().await;
            let text = serde_json::to_vec(&proxy.status()).unwrap_or_default();
            // The client may have given up.
            let _ = client.write_all(&text).await;
        };
        let prove = async {
            checks::until_forwarded(&proxy).await;
            proxy.has_forwarded.store(true, Ordering::Relaxed);
        };
        // Without one of its sockets the proxy is useless, so it exits and is started again.
        tokio::select! {
            Err(error) = accept(clients, |it| drop(tokio::spawn(forward(Arc::clone(&proxy), it)))) => log(&error.to_string()),
            Err(error) = accept(status, |it| drop(tokio::spawn(report(Arc::clone(&proxy), it)))) => log(&error.to_string()),
            _ = async { tokio::join!(prove, proxy.follow_members(), proxy.follow_settings(&args.settings), proxy.store_members(&stored)) } => {}
        }
    })
}

impl Proxy {
    pub(super) fn members(&self) -> MutexGuard<'_, Members> {
        lock(&self.members)
    }

    pub(super) fn leadership(&self) -> MutexGuard<'_, Leadership> {
        lock(&self.leadership)
    }

    /// Records the election timeout of a member, or forgets it, and adapts the waits before a cut or a transfer.
    pub(super) fn set_election(&self, at: SocketAddr, timeout: Option<Duration>) {
        self.leadership().set_election(at, timeout);
        let grace = self.leadership().grace();
        self.pool.state().routing.set_grace(grace);
    }

    pub(super) fn credentials(&self) -> [String; 3] {
        lock(&self.credentials).clone()
    }

    pub(super) fn note_handshake(&self, at: SocketAddr, result: Result<(), String>) {
        if let Some(checked) = lock(&self.checked).get_mut(&at) {
            checked.handshake = Some(result);
        }
    }

    /// Gives the current members to the pool, and runs one checking task for each.
    fn use_members(self: &Arc<Self>, is_outage: bool) {
        let members = self.members().in_use(is_outage);
        self.pool.state().set(&members);
        let mut checked = lock(&self.checked);
        for (at, gone) in checked.extract_if(.., |it, _| !members.contains(it)) {
            gone.task.abort();
            self.set_election(at, None);
            log(&format!("{at} is no longer a member"));
        }
        for at in members {
            checked.entry(at).or_insert_with(|| {
                log(&format!("{at} is a member"));
                Checked {
                    task: tokio::spawn(checks::follow(Arc::clone(self), at)),
                    handshake: None,
                }
            });
        }
    }

    async fn follow_members(self: &Arc<Self>) {
        let began = Instant::now();
        loop {
            sleep(INTERVAL).await;
            let last_pass = self.pool.state().routing.last_pass().unwrap_or(began);
            let outage = OUTAGE + self.leadership().grace();
            self.use_members(outage <= last_pass.elapsed());
        }
    }

    /// Rereads the settings file. While it is unreadable, the last settings stay in use.
    async fn follow_settings(self: &Arc<Self>, path: &Path) {
        let mut has_failed = false;
        loop {
            sleep(INTERVAL).await;
            let path = path.to_owned();
            let found = in_background(move || read::<Settings>(&path)).await;
            match &found {
                Ok(settings) if settings.members != self.members().configured() => {
                    self.members().configure(&settings.members);
                    self.use_members(false);
                }
                Err(error) if !has_failed => log(&error.to_string()),
                _ => {}
            }
            has_failed = found.is_err();
            if let Ok(settings) = found {
                *lock(&self.credentials) = settings.credentials;
            }
        }
    }

    /// Stores the members whenever they change, and tries again after a failure.
    async fn store_members(&self, path: &Path) {
        let (mut stored, mut has_failed) = (None, false);
        loop {
            sleep(INTERVAL).await;
            let members = self.members().clone();
            if stored.as_ref() == Some(&members) {
                continue;
            }
            let (path, text) = (path.to_owned(), serde_json::to_vec(&members).unwrap_or_default());
            let written = in_background(move || write(&path, &text)).await;
            match &written {
                Ok(()) => stored = Some(members),
                Err(error) if !has_failed => log(&format!("cannot store the members: {error}")),
                Err(_) => {}
            }
            has_failed = written.is_err();
        }
    }

    /// Waits for fresh checks of the unused members, because the provider decides from the status whether a member may be removed.
    async fn update_results(&self) {
        let began = Instant::now();
        while self.pool.state().routing.has_outdated_result(began) && began.elapsed() < OUTDATED {
            self.asked.notify_waiters();
            sleep(ANSWER_TIME).await;
        }
    }

    fn status(&self) -> Status {
        let configured = self.members().configured().to_vec();
        let pool = self.pool.state();
        let member = |(at, checked): (&SocketAddr, &Checked)| Member {
            address: *at,
            handshake: checked.handshake.clone(),
            is_passing: pool.routing.is_passing(*at),
            connections: pool.connections(*at),
        };
        Status {
            agent: self.agent.clone(),
            configured,
            members: lock(&self.checked).iter().map(member).collect(),
            has_forwarded: self.has_forwarded.load(Ordering::Relaxed),
            cut: pool.cut,
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Listens on a socket that only the service's user may connect to.
fn listen(name: &str) -> io::Result<std::os::unix::net::UnixListener> {
    // A process that was killed has left its socket. If the file cannot be removed, `bind` reports that.
    let _ = fs::remove_file(name);
    let listener = std::os::unix::net::UnixListener::bind(name)?;
    fs::set_permissions(name, Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Passes each connection to `serve`. Returns only if the socket cannot be used at all.
async fn accept(
    listener: std::os::unix::net::UnixListener,
    serve: impl Fn(UnixStream),
) -> io::Result<()> {
    let listener = UnixListener::from_std(listener)?;
    loop {
        match listener.accept().await {
            Ok((client, _)) => serve(client),
            // The process may be out of file descriptors until connections end.
            Err(_) => sleep(INTERVAL).await,
        }
    }
}
