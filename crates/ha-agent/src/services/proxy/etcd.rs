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

use super::etcd_checks;
use super::etcd_members::Members;
use super::leader_transfer::TransferPolicy;
use super::pool::Pool;
use super::routing::{CHECK_INTERVAL, MAX_RESULT_AGE};
use crate::host::log::log;
use crate::options::EtcdProxy;
use crate::services::daemon::{self, in_background, read_json, write};

/// The file in the state directory that holds [`Members`].
const MEMBERS_FILE: &str = "members.json";

/// The time without any passed check that counts as an outage. It is longer than an election.
const OUTAGE_THRESHOLD: Duration = Duration::from_secs(5);

/// The time in which a healthy member usually passes a check.
const USUAL_CHECK_DURATION: Duration = Duration::from_millis(5);

/// The state that the tasks of the service share.
pub(super) struct Proxy {
    pub(super) pool: Pool,
    /// Resumes the paused checks of unused members when a client asks for the status.
    pub(super) status_requested: Notify,
    /// The digest of the agent that this process runs.
    agent: String,
    credentials: Mutex<[String; 3]>,
    members: Mutex<Members>,
    transfer_policy: Mutex<TransferPolicy>,
    /// The members that are being checked.
    checks: Mutex<BTreeMap<SocketAddr, MemberCheck>>,
    /// True once a request through the proxy's own socket has succeeded.
    has_forwarded: AtomicBool,
}

struct MemberCheck {
    task: JoinHandle<()>,
    /// The result of the last attempt to connect to the member.
    handshake: Option<Result<(), String>>,
}

/// Runs the service until the process is terminated.
pub(crate) fn run_for_etcd(args: &EtcdProxy) -> io::Result<()> {
    let settings: Settings = read_json(&args.settings)?;
    let stored = args.state.join(MEMBERS_FILE);
    // The configured members are enough to start with.
    let mut members: Members = read_json(&stored).unwrap_or_default();
    members.set_configured(&settings.members);
    let proxy = Arc::new(Proxy {
        pool: Pool::default(),
        status_requested: Notify::new(),
        agent: settings.agent,
        credentials: Mutex::new(settings.credentials),
        members: Mutex::new(members),
        transfer_policy: Mutex::default(),
        checks: Mutex::default(),
        has_forwarded: AtomicBool::new(false),
    });
    let (clients, status) = (listen(SERVER_NAME)?, listen(STATUS_SOCKET)?);
    daemon::run(&AgentService::ETCD_PROXY, async {
        proxy.apply_members(false);
        let forward = async |proxy: Arc<Proxy>, client| proxy.pool.forward(client).await;
        let report = async |proxy: Arc<Proxy>, mut client: UnixStream| {
            proxy.refresh_outdated_results().await;
            let text = serde_json::to_vec(&proxy.status()).unwrap_or_default();
            // The client may have given up.
            let _ = client.write_all(&text).await;
        };
        let test_forwarding = async {
            etcd_checks::wait_until_forwarding(&proxy).await;
            proxy.has_forwarded.store(true, Ordering::Relaxed);
        };
        let background_work = async {
            tokio::join!(
                test_forwarding,
                proxy.apply_members_forever(),
                proxy.watch_settings(&args.settings),
                proxy.persist_members(&stored)
            )
        };
        // Without one of its sockets the proxy is useless, so it exits and is started again.
        tokio::select! {
            Err(error) = accept(clients, |it| drop(tokio::spawn(forward(Arc::clone(&proxy), it)))) => log(&error.to_string()),
            Err(error) = accept(status, |it| drop(tokio::spawn(report(Arc::clone(&proxy), it)))) => log(&error.to_string()),
            _ = background_work => {}
        }
    })
}

impl Proxy {
    pub(super) fn members(&self) -> MutexGuard<'_, Members> {
        lock(&self.members)
    }

    pub(super) fn transfer_policy(&self) -> MutexGuard<'_, TransferPolicy> {
        lock(&self.transfer_policy)
    }

    /// Records the election timeout of a member, or forgets it, and adapts the waits before a cut or a transfer.
    pub(super) fn set_election_timeout(&self, address: SocketAddr, timeout: Option<Duration>) {
        self.transfer_policy().set_election_timeout(address, timeout);
        let grace_period = self.transfer_policy().grace_period();
        self.pool.state().routing.set_grace_period(grace_period);
    }

    pub(super) fn credentials(&self) -> [String; 3] {
        lock(&self.credentials).clone()
    }

    pub(super) fn record_handshake(&self, address: SocketAddr, result: Result<(), String>) {
        if let Some(check) = lock(&self.checks).get_mut(&address) {
            check.handshake = Some(result);
        }
    }

    /// Gives the current members to the pool, and runs one checking task for each.
    fn apply_members(self: &Arc<Self>, is_outage: bool) {
        let members = self.members().in_use(is_outage);
        self.pool.state().set_backends(&members);
        let mut checks = lock(&self.checks);
        for (address, removed) in checks.extract_if(.., |it, _| !members.contains(it)) {
            removed.task.abort();
            self.set_election_timeout(address, None);
            log(&format!("{address} is no longer a member"));
        }
        for address in members {
            checks.entry(address).or_insert_with(|| {
                log(&format!("{address} is a member"));
                MemberCheck {
                    task: tokio::spawn(etcd_checks::check_forever(Arc::clone(self), address)),
                    handshake: None,
                }
            });
        }
    }

    async fn apply_members_forever(self: &Arc<Self>) {
        let began = Instant::now();
        loop {
            sleep(CHECK_INTERVAL).await;
            let last_pass = self.pool.state().routing.last_pass().unwrap_or(began);
            let threshold = OUTAGE_THRESHOLD + self.transfer_policy().grace_period();
            let is_outage = last_pass.elapsed() >= threshold;
            self.apply_members(is_outage);
        }
    }

    /// Rereads the settings file. While it is unreadable, the last settings stay in use.
    async fn watch_settings(self: &Arc<Self>, path: &Path) {
        let mut has_failed = false;
        loop {
            sleep(CHECK_INTERVAL).await;
            let path = path.to_owned();
            let found = in_background(move || read_json::<Settings>(&path)).await;
            match &found {
                Ok(settings) if settings.members != self.members().configured() => {
                    self.members().set_configured(&settings.members);
                    self.apply_members(false);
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
    async fn persist_members(&self, path: &Path) {
        let (mut stored, mut has_failed) = (None, false);
        loop {
            sleep(CHECK_INTERVAL).await;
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
    async fn refresh_outdated_results(&self) {
        let began = Instant::now();
        while self.pool.state().routing.has_outdated_result(began)
            && began.elapsed() < MAX_RESULT_AGE
        {
            self.status_requested.notify_waiters();
            sleep(USUAL_CHECK_DURATION).await;
        }
    }

    fn status(&self) -> Status {
        let configured = self.members().configured().to_vec();
        let pool = self.pool.state();
        let member = |(address, check): (&SocketAddr, &MemberCheck)| Member {
            address: *address,
            handshake: check.handshake.clone(),
            is_passing: pool.routing.is_passing(*address),
            connections: pool.connections(*address),
        };
        Status {
            agent: self.agent.clone(),
            configured,
            members: lock(&self.checks).iter().map(member).collect(),
            has_forwarded: self.has_forwarded.load(Ordering::Relaxed),
            cut: pool.cut_count,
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
            Err(_) => sleep(CHECK_INTERVAL).await,
        }
    }
}
