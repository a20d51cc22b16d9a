//! The checks of the etcd members. They use the API server's own certificate, and read its files again for each connection.
#![expect(
    clippy::disallowed_methods,
    reason = "checks members by the clock, with files of the API server"
)]

use std::convert::Infallible;
use std::error::Error;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clients::etcd::{Api, Credentials, election_timeout};
use formats::etcd_proxy::SERVER_NAME;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::etcd::Proxy;
use super::leadership::Answer;
use super::pool::connect;
use super::routing::INTERVAL;
use crate::error::chain;
use crate::host::log::log;
use crate::services::daemon::{Logged, log_once};

type Failure = Box<dyn Error + Send + Sync>;

/// The number of checks on one connection. A new connection shows that the certificates still work.
const CHECKS_PER_CONNECTION: usize = 20;

/// Every so many checks, a member is also asked for the member list.
const CHECKS_PER_LIST: usize = 4;

/// The pause after a failed connection. etcd logs each failed handshake.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// The time after which etcd abandons a transfer of the leadership, with its default election timeout.
const TRANSFER_TIME: Duration = Duration::from_secs(1);

/// Checks a member until the task is aborted.
pub(super) async fn follow(proxy: Arc<Proxy>, at: SocketAddr) {
    let mut logged = Logged::default();
    let mut knows_election = false;
    loop {
        let opened = open(&proxy, at).await.map_err(|it| chain(&*it));
        proxy.note_handshake(at, opened.as_ref().map(drop).map_err(Clone::clone));
        let (checked, pause) = match opened {
            Ok(api) => tokio::select! {
                checked = check_repeatedly(&proxy, at, &api, &mut logged) => (checked, INTERVAL),
                never = async {
                    knows_election = knows_election || learn_election(&proxy, at).await.is_some();
                    follow_leader(&proxy, at, &api).await
                } => match never {},
            },
            Err(error) => (Err(error), RECONNECT_PAUSE),
        };
        let Err(error) = checked else { continue };
        // The member may be restarting with other settings.
        knows_election = false;
        proxy.pool.state().routing.fail(at);
        log_once(&mut logged, Some(format!("{at} fails its check: {error}")));
        sleep(pause).await;
    }
}

/// Asks a member for its election timeout, from which the proxy's patience follows. Returns `None` if it does not tell.
async fn learn_election(proxy: &Proxy, at: SocketAddr) -> Option<()> {
    let credentials = credentials(proxy).await.ok()?;
    let timeout = election_timeout(connect(at).await.ok()?, SERVER_NAME, &credentials).await?;
    proxy.set_election(at, Some(timeout));
    Some(())
}

/// Checks a member on one connection. `logged` has the failures since the member last passed a check.
async fn check_repeatedly(
    proxy: &Proxy,
    at: SocketAddr,
    api: &Api,
    logged: &mut Logged,
) -> Result<(), String> {
    let mut has_rested = false;
    for count in 0..CHECKS_PER_CONNECTION {
        let began = Instant::now();
        proxy.leadership().begin_check(at, began);
        let checked = check(proxy, at, api, count % CHECKS_PER_LIST == 0, logged).await;
        proxy.leadership().end_check(at, checked.is_ok(), Instant::now());
        checked?;
        // A rest ends a little after a check would have been due. Making up for that check keeps a failover as quick as without rests.
        let catches_up = has_rested && began.elapsed() < INTERVAL;
        has_rested = rest(proxy, at).await;
        if !has_rested && !catches_up {
            sleep(INTERVAL).await;
        }
    }
    Ok(())
}

/// Checks a member once, and cuts the connections that are due. With `lists_members`, also asks for the member list.
async fn check(
    proxy: &Proxy,
    at: SocketAddr,
    api: &Api,
    lists_members: bool,
    logged: &mut Logged,
) -> Result<(), String> {
    let term = api.read_with_quorum().await.map_err(|it| chain(&it))?;
    proxy.pool.state().routing.pass(at, term, Instant::now());
    if std::mem::take(logged).has_failure() {
        log(&format!("{at} passes its check again"));
    }
    cut(proxy, at).await;
    if lists_members {
        let listed = api.voter_addresses().await.map_err(|it| chain(&it))?;
        proxy.members().report(at, listed);
    }
    Ok(())
}

/// Waits for as long as the member needs no check, or until the proxy is asked for its status. Returns false if it has not waited.
async fn rest(proxy: &Proxy, at: SocketAddr) -> bool {
    let end = || proxy.pool.state().rest_until(at).filter(|it| Instant::now() < *it);
    if end().is_none() {
        return false;
    }
    proxy.pool.state().routing.rest(at);
    let wait = async {
        while let Some(time) = end() {
            sleep_until(time).await;
        }
    };
    tokio::select! {
        () = wait => {}
        () = proxy.asked.notified() => {}
    }
    proxy.pool.state().routing.resume(at, Instant::now());
    true
}

/// While the cluster is slow, measures how soon the member answers by itself. Makes it hand over the leadership if it is the cause.
async fn follow_leader(proxy: &Proxy, at: SocketAddr, api: &Api) -> Infallible {
    loop {
        sleep(INTERVAL).await;
        let began = Instant::now();
        if !proxy.leadership().needs_answer(at, began) {
            continue;
        }
        // The checks report a member that does not answer.
        let Ok(status) = api.status().await else { continue };
        let id = status.header.unwrap_or_default().member_id;
        let answer = Answer { id, leader: status.leader, took: began.elapsed() };
        let order = proxy.members().in_use(false);
        let Some(successor) = proxy.leadership().note(at, answer, &order, Instant::now()) else {
            continue;
        };
        log(&format!("moving etcd's leadership from {at} to {successor:x}: it slows the cluster"));
        // etcd does not answer if it abandons the transfer. The next round then asks again.
        let limit = TRANSFER_TIME + proxy.leadership().grace();
        if let Ok(Err(error)) = timeout(limit, api.move_leader(successor)).await {
            log(&chain(&error));
        }
    }
}

/// Cuts the connections that the passed check of `at` has shown to be useless.
///
/// A new connection to `at` must work first. Established connections survive an expired certificate, but could not be replaced.
async fn cut(proxy: &Proxy, at: SocketAddr) {
    if proxy.pool.state().to_cut(at).is_empty() || try_client(proxy, connect(at)).await.is_err() {
        return;
    }
    let due = proxy.pool.state().to_cut(at);
    for member in due {
        let count = proxy.pool.state().cut(member);
        let reason = if member == at {
            "etcd has lost its leader and elected another".to_owned()
        } else {
            format!("it does not pass its checks, but {at} does")
        };
        log(&format!("closed {count} connections to {member}: {reason}"));
    }
}

/// Waits until a client can use etcd through the proxy's own socket.
pub(super) async fn until_forwarded(proxy: &Proxy) {
    while try_client(proxy, UnixStream::connect(SERVER_NAME)).await.is_err() {
        sleep(RECONNECT_PAUSE).await;
    }
}

/// Connects and reads as an API server would. With TLS 1.3, only a request shows whether etcd accepts the client's certificate.
async fn try_client<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    proxy: &Proxy,
    stream: impl Future<Output = std::io::Result<S>>,
) -> Result<(), Failure> {
    let credentials = credentials(proxy).await?;
    Api::open_by_name(stream.await?, SERVER_NAME, &credentials).await?.read_with_quorum().await?;
    Ok(())
}

async fn open(proxy: &Proxy, at: SocketAddr) -> Result<Api, Failure> {
    let credentials = credentials(proxy).await?;
    Ok(Api::open_by_name(connect(at).await?, SERVER_NAME, &credentials).await?)
}

async fn credentials(proxy: &Proxy) -> Result<Credentials, Failure> {
    let paths = proxy.credentials();
    let read =
        |path: String| fs::read_to_string(&path).map_err(|it| format!("cannot read {path}: {it}"));
    let [ca, certificate, key] = spawn_blocking(move || paths.map(read)).await?;
    Ok(Credentials::new(&ca?, &certificate?, &key?)?)
}
