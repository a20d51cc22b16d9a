//! The service that connects the kubelet and the pod network of a node to the API servers (ADR 0031).
#![expect(clippy::disallowed_methods, reason = "listens on a port, and follows its settings file")]

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use formats::balancer::Checks;
use formats::node::ApiProxy as Settings;
use formats::service::AgentService;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::sleep;

use super::pool::Pool;
use super::routing::INTERVAL;
use crate::host::log::log;
use crate::options::ApiProxy;
use crate::services::daemon::{self, Logged, in_background, log_once, read_json};
use crate::services::monitor::{Checker, Monitor};

/// The pause between two reads of the settings file.
const READ_PAUSE: Duration = Duration::from_secs(1);

/// The pause between two lookups of the endpoint's name.
const LOOKUP_PAUSE: Duration = Duration::from_secs(10);

/// Runs the service until the process is terminated.
pub(crate) fn run_for_api(args: &ApiProxy) -> io::Result<()> {
    let first: Settings = read_json(&args.settings)?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let listener = TcpListener::bind(address)
        .map_err(|it| io::Error::other(format!("cannot listen on {address}: {it}")))?;
    listener.set_nonblocking(true)?;
    let pool = Arc::new(Pool::default());
    pool.state().set(&first.servers);
    let (settings, endpoint) = (watch::Sender::new(first), watch::Sender::new(Vec::new()));
    daemon::run(&AgentService::API_PROXY, async {
        let others = async {
            tokio::join!(
                follow_settings(&args.settings, &settings),
                follow_endpoint(&settings, &endpoint),
                steer(&pool, &settings, &endpoint)
            )
        };
        tokio::select! {
            Err(error) = accept(listener, &pool) => log(&error.to_string()),
            _ = others => {}
        }
    })
}

/// Forwards each client. Returns only if the socket cannot be used at all.
async fn accept(listener: TcpListener, pool: &Arc<Pool>) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        // The process may be out of file descriptors until connections end.
        let Ok((client, _)) = listener.accept().await else {
            sleep(INTERVAL).await;
            continue;
        };
        // A failure only delays small writes.
        let _ = client.set_nodelay(true);
        let pool = Arc::clone(pool);
        tokio::spawn(async move { pool.forward(client).await });
    }
}

/// Rereads the settings file. While it is unreadable, the last settings stay in use.
async fn follow_settings(path: &Path, settings: &watch::Sender<Settings>) {
    let mut logged = Logged::default();
    loop {
        sleep(READ_PAUSE).await;
        let path = path.to_owned();
        let read = in_background(move || read_json(&path)).await;
        log_once(
            &mut logged,
            read.map(|it| settings.send_replace(it)).err().map(|it| it.to_string()),
        );
    }
}

/// Resolves the endpoint again and again. While that fails, the last addresses stay in use.
async fn follow_endpoint(
    settings: &watch::Sender<Settings>,
    addresses: &watch::Sender<Vec<SocketAddr>>,
) {
    let mut logged = Logged::default();
    loop {
        let name = settings.borrow().endpoint.clone();
        let found = lookup_host(&name).await.map(|found| {
            let mut found: Vec<_> = found.collect();
            found.sort();
            addresses.send_replace(found)
        });
        log_once(&mut logged, found.err().map(|it| format!("cannot resolve {name}: {it}")));
        sleep(LOOKUP_PAUSE).await;
    }
}

/// Checks the backends, orders them, and cuts the connections to those that are left behind.
async fn steer(
    pool: &Pool,
    settings: &watch::Sender<Settings>,
    endpoint: &watch::Sender<Vec<SocketAddr>>,
) {
    let checks = Checks::of_api_servers(settings.borrow().ca.clone());
    let mut monitor = Monitor::new(Checker::new(checks).accepting_denial()).backing_off();
    loop {
        {
            let (mut state, withheld) = (pool.state(), monitor.withheld());
            let mut all = settings.borrow().servers.clone();
            all.sort_by_key(|it| withheld.contains(it));
            // A backend that has left the list keeps its clients for as long as it passes its checks.
            let busy = monitor.addresses().filter(|it| 0 < state.connections(*it));
            for address in endpoint.borrow().iter().copied().chain(busy) {
                if !all.contains(&address) {
                    all.push(address);
                }
            }
            state.set(&all);
            monitor.set(&all);
            monitor.pace(|it| 0 < state.connections(it));
        }
        let events = monitor.events().await;
        let mut state = pool.state();
        for (at, better) in monitor.judge(events, &mut state.routing) {
            if 0 < state.connections(at) {
                let count = state.cut(at);
                log(&format!(
                    "closed {count} connections to {at}: it does not pass its checks, but {better} does"
                ));
            }
        }
    }
}
