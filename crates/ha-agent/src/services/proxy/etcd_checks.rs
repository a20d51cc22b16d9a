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
use super::leader_transfer::MemberStatus;
use super::pool::connect;
use super::routing::CHECK_INTERVAL;
use crate::error::chain;
use crate::host::log::log;
use crate::services::daemon::{Logged, log_once};

type Failure = Box<dyn Error + Send + Sync>;

/// The number of checks on one connection. A new connection shows that the certificates still work.
const CHECKS_PER_CONNECTION: usize = 20;

/// The number of checks after which a member is asked for the member list again.
const CHECKS_PER_MEMBER_LIST: usize = 4;

/// The delay after a failed connection. etcd logs each failed handshake.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// The time after which etcd abandons a leader transfer, with its default election timeout.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks a member until the task is aborted.
pub(super) async fn check_forever(proxy: Arc<Proxy>, member: SocketAddr) {
    let mut logged = Logged::default();
    let mut knows_election_timeout = false;
    loop {
        let opened = open(&proxy, member).await.map_err(|error| chain(&*error));
        proxy.record_handshake(member, opened.as_ref().map(drop).map_err(Clone::clone));
        let (result, retry_delay) = match opened {
            Ok(api) => {
                let watch_leader = async {
                    if !knows_election_timeout {
                        knows_election_timeout =
                            read_election_timeout(&proxy, member).await.is_some();
                    }
                    transfer_leadership_if_slow(&proxy, member, &api).await
                };
                let result = tokio::select! {
                    result = check_on_connection(&proxy, member, &api, &mut logged) => result,
                    never = watch_leader => match never {},
                };
                (result, CHECK_INTERVAL)
            }
            Err(error) => (Err(error), RECONNECT_DELAY),
        };
        let Err(error) = result else { continue };
        // The member may be restarting with other settings.
        knows_election_timeout = false;
        proxy.pool.state().routing.record_failure(member);
        log_once(&mut logged, Some(format!("{member} fails its check: {error}")));
        sleep(retry_delay).await;
    }
}

/// Reads and records a member's election timeout, from which the grace period follows. Returns `None` if the member does not report it.
async fn read_election_timeout(proxy: &Proxy, member: SocketAddr) -> Option<()> {
    let credentials = credentials(proxy).await.ok()?;
    let timeout = election_timeout(connect(member).await.ok()?, SERVER_NAME, &credentials).await?;
    proxy.set_election_timeout(member, Some(timeout));
    Some(())
}

/// Checks a member repeatedly on one connection. `logged` has the failures since the member last passed a check.
async fn check_on_connection(
    proxy: &Proxy,
    member: SocketAddr,
    api: &Api,
    logged: &mut Logged,
) -> Result<(), String> {
    let mut has_paused = false;
    for count in 0..CHECKS_PER_CONNECTION {
        let began = Instant::now();
        let lists_members = count % CHECKS_PER_MEMBER_LIST == 0;
        proxy.transfer_policy().record_check_start(member, began);
        let result = check_once(proxy, member, api, lists_members, logged).await;
        proxy.transfer_policy().record_check_end(member, result.is_ok(), Instant::now());
        result?;
        // A pause ends a little after a check would have been due. Making up for that check keeps a failover as fast as without pauses.
        let must_catch_up = has_paused && began.elapsed() < CHECK_INTERVAL;
        has_paused = pause_while_unused(proxy, member).await;
        if !has_paused && !must_catch_up {
            sleep(CHECK_INTERVAL).await;
        }
    }
    Ok(())
}

/// Checks a member with a linearizable read, and cuts the connections that are due. With `lists_members`, also reads the member list.
async fn check_once(
    proxy: &Proxy,
    member: SocketAddr,
    api: &Api,
    lists_members: bool,
    logged: &mut Logged,
) -> Result<(), String> {
    let term = api.read_with_quorum().await.map_err(|error| chain(&error))?;
    proxy.pool.state().routing.record_pass(member, term, Instant::now());
    if std::mem::take(logged).has_failure() {
        log(&format!("{member} passes its check again"));
    }
    cut_due_connections(proxy, member).await;
    if lists_members {
        let voters = api.voter_addresses().await.map_err(|error| chain(&error))?;
        proxy.members().set_reported(member, voters);
    }
    Ok(())
}

/// Waits for as long as the member needs no check, or until the proxy is asked for its status. Returns false if it has not waited.
async fn pause_while_unused(proxy: &Proxy, member: SocketAddr) -> bool {
    if end_of_pause(proxy, member).is_none() {
        return false;
    }
    proxy.pool.state().routing.record_pause(member);
    // Each check that a used member passes meanwhile postpones the end.
    let pause = async {
        while let Some(end) = end_of_pause(proxy, member) {
            sleep_until(end).await;
        }
    };
    tokio::select! {
        () = pause => {}
        () = proxy.status_requested.notified() => {}
    }
    proxy.pool.state().routing.record_resume(member, Instant::now());
    true
}

/// Returns the time until which the member needs no check, or `None` if it needs one now.
fn end_of_pause(proxy: &Proxy, member: SocketAddr) -> Option<Instant> {
    let end = proxy.pool.state().pause_checks_until(member)?;
    (Instant::now() < end).then_some(end)
}

/// Measures the member's own latency while the cluster is slow, and makes it hand over the leadership if it is the cause.
async fn transfer_leadership_if_slow(proxy: &Proxy, member: SocketAddr, api: &Api) -> Infallible {
    loop {
        sleep(CHECK_INTERVAL).await;
        let began = Instant::now();
        if !proxy.transfer_policy().needs_status(member, began) {
            continue;
        }
        // The checks report a member that does not answer.
        let Ok(response) = api.status().await else { continue };
        let id = response.header.unwrap_or_default().member_id;
        let status = MemberStatus { id, leader: response.leader, latency: began.elapsed() };
        let all_members = proxy.members().in_use(false);
        let successor =
            proxy.transfer_policy().record_status(member, status, &all_members, Instant::now());
        let Some(successor) = successor else { continue };
        log(&format!(
            "moving etcd's leadership from {member} to {successor:x}: it slows the cluster"
        ));
        // etcd does not answer if it abandons the transfer. The next round then asks again.
        let limit = TRANSFER_TIMEOUT + proxy.transfer_policy().grace_period();
        if let Ok(Err(error)) = timeout(limit, api.move_leader(successor)).await {
            log(&chain(&error));
        }
    }
}

/// Cuts the connections that are due now that `passing` has passed a check.
async fn cut_due_connections(proxy: &Proxy, passing: SocketAddr) {
    if proxy.pool.state().backends_to_cut(passing).is_empty() {
        return;
    }
    // Established connections survive an expired certificate, but could not be replaced. So a new connection must work first.
    if read_as_client(proxy, connect(passing)).await.is_err() {
        return;
    }
    // A member may have recovered during that attempt.
    let to_cut = proxy.pool.state().backends_to_cut(passing);
    for member in to_cut {
        let count = proxy.pool.state().cut(member);
        let reason = if member == passing {
            "etcd has lost its leader and elected another".to_owned()
        } else {
            format!("it does not pass its checks, but {passing} does")
        };
        log(&format!("closed {count} connections to {member}: {reason}"));
    }
}

/// Waits until a client can use etcd through the proxy's own socket.
pub(super) async fn wait_until_forwarding(proxy: &Proxy) {
    while read_as_client(proxy, UnixStream::connect(SERVER_NAME)).await.is_err() {
        sleep(RECONNECT_DELAY).await;
    }
}

/// Connects and reads as an API server would. With TLS 1.3, only a request shows whether etcd accepts the client's certificate.
async fn read_as_client<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    proxy: &Proxy,
    stream: impl Future<Output = std::io::Result<S>>,
) -> Result<(), Failure> {
    let credentials = credentials(proxy).await?;
    Api::open_by_name(stream.await?, SERVER_NAME, &credentials).await?.read_with_quorum().await?;
    Ok(())
}

async fn open(proxy: &Proxy, member: SocketAddr) -> Result<Api, Failure> {
    let credentials = credentials(proxy).await?;
    Ok(Api::open_by_name(connect(member).await?, SERVER_NAME, &credentials).await?)
}

async fn credentials(proxy: &Proxy) -> Result<Credentials, Failure> {
    let paths = proxy.credentials();
    let read =
        |path: String| fs::read_to_string(&path).map_err(|it| format!("cannot read {path}: {it}"));
    let [ca, certificate, key] = spawn_blocking(move || paths.map(read)).await?;
    Ok(Credentials::new(&ca?, &certificate?, &key?)?)
}
