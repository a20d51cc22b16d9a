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

use super::pool::{self, Pool};
use super::routing::CHECK_INTERVAL;
use crate::host::log::log;
use crate::options::ApiProxy;
use crate::services::daemon::{self, Logged, in_background, log_once, read_json};
use crate::services::monitor::{Checker, Monitor};

/// The time between two reads of the settings file.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two lookups of the endpoint's name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the service until the process is terminated.
pub(crate) fn run_for_api(args: &ApiProxy) -> io::Result<()> {
    let first: Settings = read_json(&args.settings)?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let listener = TcpListener::bind(address)
        .map_err(|it| io::Error::other(format!("cannot listen on {address}: {it}")))?;
    listener.set_nonblocking(true)?;
    let pool = Arc::new(Pool::default());
    pool.state().set_backends(&first.servers);
    let (settings, endpoint) = (watch::Sender::new(first), watch::Sender::new(Vec::new()));
    daemon::run(&AgentService::API_PROXY, async {
        let background_work = async {
            tokio::join!(
                watch_settings(&args.settings, &settings),
                resolve_endpoint(&settings, &endpoint),
                check_and_cut(&pool, &settings, &endpoint)
            )
        };
        tokio::select! {
            Err(error) = accept(listener, &pool) => log(&error.to_string()),
            _ = background_work => {}
        }
    })
}

/// Forwards each client. Returns only if the socket cannot be used at all.
async fn accept(listener: TcpListener, pool: &Arc<Pool>) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        // The process may be out of file descriptors until connections end.
        let Ok((client, _)) = listener.accept().await else {
            sleep(CHECK_INTERVAL).await;
            continue;
        };
        // A failure only delays small writes.
        let _ = client.set_nodelay(true);
        let pool = Arc::clone(pool);
        tokio::spawn(async move { pool.forward(client).await });
    }
}

/// Rereads the settings file. While it is unreadable, the last settings stay in use.
async fn watch_settings(path: &Path, settings: &watch::Sender<Settings>) {
    let mut logged = Logged::default();
    loop {
        sleep(SETTINGS_INTERVAL).await;
        let path = path.to_owned();
        let read = in_background(move || read_json(&path)).await;
        log_once(
            &mut logged,
            read.map(|it| settings.send_replace(it)).err().map(|it| it.to_string()),
        );
    }
}

/// Resolves the endpoint again and again. While that fails, the last addresses stay in use.
async fn resolve_endpoint(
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
        sleep(LOOKUP_INTERVAL).await;
    }
}

/// Checks the backends, orders them, and cuts the connections to those that have fallen behind.
async fn check_and_cut(
    pool: &Pool,
    settings: &watch::Sender<Settings>,
    endpoint: &watch::Sender<Vec<SocketAddr>>,
) {
    let checks = Checks::of_api_servers(settings.borrow().ca.clone());
    let mut monitor = Monitor::new(Checker::new(checks).accepting_denial()).backing_off();
    loop {
        {
            let mut state = pool.state();
            let backends =
                list_backends(&settings.borrow().servers, &endpoint.borrow(), &monitor, &state);
            state.set_backends(&backends);
            monitor.set_backends(&backends);
            monitor.adjust_intervals(|backend| state.has_clients(backend));
        }
        let events = monitor.events().await;
        let mut state = pool.state();
        for (backend, passing) in monitor.record_events(events, &mut state.routing) {
            if state.has_clients(backend) {
                let count = state.cut(backend);
                log(&format!(
                    "closed {count} connections to {backend}: it does not pass its checks, but {passing} does"
                ));
            }
        }
    }
}

/// Lists the backends in the order of preference: the API servers, with the withheld ones last, and then the endpoint's addresses.
fn list_backends(
    api_servers: &[SocketAddr],
    endpoint: &[SocketAddr],
    monitor: &Monitor,
    state: &pool::State,
) -> Vec<SocketAddr> {
    let withheld = monitor.withheld();
    let mut backends = api_servers.to_vec();
    backends.sort_by_key(|backend| withheld.contains(backend));
    // A backend that has left the settings keeps its clients until it falls behind.
    let with_clients = monitor.addresses().filter(|&backend| state.has_clients(backend));
    for backend in endpoint.iter().copied().chain(with_clients) {
        if !backends.contains(&backend) {
            backends.push(backend);
        }
    }
    backends
}
