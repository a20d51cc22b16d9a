//! Network checks that run before a service is installed: opening its ports for other hosts to test, connecting to its peers, resolving
//! names, and finding the MTU of each interface and path.
#![expect(clippy::disallowed_methods, reason = "opens sockets")]

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::pin;
use std::time::Duration;

use agent_api::dialled::Outcome;
use agent_api::opened_port::State;
use agent_api::{
    CheckNetworkReply, CheckNetworkRequest, Dialled, InterfaceAddress, OpenedPort, ResolvedName,
};
use futures_util::future::{join_all, select};
use tokio::net::lookup_host;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use super::dial::reach_all;
use super::path_mtu;
use crate::error::AgentError;
use crate::host::facts::{network, system};

/// The maximum time for which test ports stay open, even if the client is still connected. A service may need the ports.
const OPEN: Duration = Duration::from_secs(30);
const MAX_MILLISECONDS: u32 = 10_000;
/// The maximum number of ports, and of names, in one request.
const MAX_ITEMS: usize = 64;

/// A stream with a single reply. The test ports are closed when the stream is dropped.
pub(crate) type Replies = ReceiverStream<Result<CheckNetworkReply, Status>>;

pub(crate) async fn check(request: CheckNetworkRequest) -> Result<Replies, AgentError> {
    let CheckNetworkRequest { ports, targets, names, limit, full_packets } = request;
    if MAX_ITEMS < ports.len().max(names.len()) {
        return Err(AgentError::Invalid(format!(
            "a request may have at most {MAX_ITEMS} ports and as many names"
        )));
    }
    if MAX_MILLISECONDS < limit {
        return Err(AgentError::Invalid(format!(
            "the timeout must be at most {MAX_MILLISECONDS} ms"
        )));
    }
    let limit = Duration::from_millis(limit.into());
    let mut listeners = Vec::new();
    let ports = ports.iter().map(|it| open(it, &mut listeners)).collect::<Result<Vec<_>, _>>()?;
    let mut dialled = reach_all(targets, None, limit).await?.dialled;
    if full_packets {
        join_all(dialled.iter_mut().map(|it| measure(it, limit))).await;
    }
    let mut resolved = Vec::new();
    for name in names {
        resolved.push(resolve(name, limit).await);
    }
    let reply = CheckNetworkReply { ports, dialled, names: resolved, addresses: addresses()? };
    let (sender, replies) = mpsc::channel(1);
    // This cannot fail: the channel has capacity for the single reply.
    let _ = sender.try_send(Ok(reply));
    if !listeners.is_empty() {
        tokio::spawn(async move {
            let serving = join_all(listeners.into_iter().map(serve));
            let _ = timeout(OPEN, select(pin!(sender.closed()), pin!(serving))).await;
        });
    }
    Ok(ReceiverStream::new(replies))
}

async fn measure(dialled: &mut Dialled, limit: Duration) {
    if let (Outcome::Open, Ok(target)) = (dialled.outcome(), dialled.target.parse()) {
        dialled.path_mtu = path_mtu::find(target, limit).await.unwrap_or_default();
    }
}

/// Answers the probes of other hosts. Dropping the future closes the port and its connections.
async fn serve(listener: TcpListener) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let (listener, mut echoes) = (tokio::net::TcpListener::from_std(listener)?, JoinSet::new());
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(echoes.spawn(path_mtu::echo(stream))),
            // The port must stay open, for example until file descriptors are free again.
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Listens on `port` and adds the socket to `listeners`.
fn open(port: &str, listeners: &mut Vec<TcpListener>) -> Result<OpenedPort, AgentError> {
    let address: SocketAddr = port
        .parse()
        .map_err(|_| AgentError::Invalid(format!("{port:?} is not an IP address with a port")))?;
    let (state, error) = match TcpListener::bind(address) {
        Ok(listener) => {
            listeners.push(listener);
            (State::Open, String::new())
        }
        Err(error) => {
            let state = match error.kind() {
                io::ErrorKind::AddrInUse => State::InUse,
                io::ErrorKind::AddrNotAvailable => State::NoAddress,
                _ => State::Failed,
            };
            (state, error.to_string())
        }
    };
    Ok(OpenedPort { state: state.into(), error })
}

async fn resolve(name: String, limit: Duration) -> ResolvedName {
    let (mut addresses, error) = match timeout(limit, lookup_host((name.as_str(), 0))).await {
        Ok(Ok(found)) => {
            let found = found.map(|it| it.ip().to_canonical().to_string());
            (found.collect::<Vec<_>>(), String::new())
        }
        Ok(Err(error)) => (Vec::new(), error.to_string()),
        Err(_) => (Vec::new(), "the DNS lookup timed out".to_owned()),
    };
    addresses.sort();
    addresses.dedup();
    ResolvedName { name, addresses, error }
}

fn addresses() -> Result<Vec<InterfaceAddress>, AgentError> {
    let one = |it: agent_api::Address| {
        // `eth0:1` is an address label. Its interface is `eth0`.
        let interface = it.interface.split(':').next().unwrap_or_default().to_owned();
        let mtu = system::optional(&format!("/sys/class/net/{interface}/mtu"))?;
        let mtu = mtu.trim().parse().unwrap_or_default();
        Ok(InterfaceAddress { interface, address: it.address, prefix: it.prefix, mtu })
    };
    network::addresses()?.into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tonic::codegen::tokio_stream::StreamExt as _;

    use super::*;

    async fn ask(request: CheckNetworkRequest) -> (CheckNetworkReply, Replies) {
        let mut replies = check(CheckNetworkRequest { limit: 2000, ..request }).await.unwrap();
        (replies.next().await.unwrap().unwrap(), replies)
    }

    fn states(reply: &CheckNetworkReply) -> Vec<State> {
        reply.ports.iter().map(OpenedPort::state).collect()
    }

    #[tokio::test]
    async fn opens_ports_until_client_leaves() {
        let busy = TcpListener::bind("127.0.0.1:0").unwrap();
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        // 192.0.2.1 is reserved for documentation, so no host has it.
        let ports =
            vec![free.clone(), busy.local_addr().unwrap().to_string(), "192.0.2.1:50000".into()];
        let request = CheckNetworkRequest { ports, ..CheckNetworkRequest::default() };
        let (reply, open) = ask(request).await;
        assert_eq!(states(&reply), [State::Open, State::InUse, State::NoAddress], "{reply:?}");
        let loopback = reply.addresses.iter().find(|it| it.address == "127.0.0.1").unwrap();
        assert!(loopback.interface == "lo" && 0 < loopback.mtu, "{loopback:?}");

        let dial = || CheckNetworkRequest { targets: vec![free.clone()], ..Default::default() };
        assert_eq!(ask(dial()).await.0.dialled[0].outcome(), Outcome::Open);
        let mut stream = tokio::net::TcpStream::connect(&free).await.unwrap();
        stream.write_u32(7).await.unwrap();
        assert_eq!(stream.read_u32().await.unwrap(), 7);
        drop(open);
        let closed = async {
            while ask(dial()).await.0.dialled[0].outcome() != Outcome::Refused {
                tokio::task::yield_now().await;
            }
        };
        timeout(Duration::from_secs(10), closed).await.unwrap();
    }

    #[tokio::test]
    async fn resolves_names() {
        let names = vec!["127.0.0.1".to_owned(), "::ffff:10.0.0.1".to_owned()];
        let (reply, _) = ask(CheckNetworkRequest { names, ..Default::default() }).await;
        let found: Vec<_> = reply.names.iter().map(|it| it.addresses.concat()).collect();
        assert_eq!(found, ["127.0.0.1", "10.0.0.1"]);
    }

    #[tokio::test]
    async fn refuses_invalid_request() {
        let port = |it: &str| vec![it.to_owned()];
        for request in [
            CheckNetworkRequest { ports: port("localhost:1"), ..Default::default() },
            CheckNetworkRequest { ports: vec![String::new(); MAX_ITEMS + 1], ..Default::default() },
            CheckNetworkRequest { targets: port("localhost:1"), ..Default::default() },
            CheckNetworkRequest { limit: MAX_MILLISECONDS + 1, ..Default::default() },
        ] {
            assert!(matches!(check(request).await, Err(AgentError::Invalid(_))));
        }
    }
}
