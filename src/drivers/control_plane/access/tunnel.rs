//! A tunnel from a loopback port of this machine to the API servers, through the SSH connections to their hosts.
//!
//! The tunnel only copies bytes, so TLS runs from the client to the API server, and a client needs its own credentials.
#![expect(clippy::disallowed_methods, reason = "listens on a loopback port")]

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use host::{Host, HostError};
use planner::name::ClusterName;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::drivers::control_plane::checks::probe::open_ready_server;
use crate::engine::{Fleet, causes, poll};

/// The time for which a new connection waits for a ready API server.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

/// An open tunnel. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct Tunnel {
    address: SocketAddr,
    _listener: JoinSet<()>,
}

/// The API servers at the far end.
struct Servers {
    fleet: Fleet,
    name: ClusterName,
}

impl Tunnel {
    /// Listens on a free loopback port. Each connection goes to the first host of `fleet` that reports a ready API server.
    ///
    /// # Errors
    /// No port can be opened.
    pub async fn open(fleet: Fleet, name: ClusterName) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let mut task = JoinSet::new();
        task.spawn(accept(listener, Arc::new(Servers { fleet, name })));
        Ok(Self { address, _listener: task })
    }

    /// Returns the address to which clients connect.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn accept(listener: TcpListener, servers: Arc<Servers>) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(connections.spawn(Arc::clone(&servers).serve(client))),
            Err(error) => {
                warn!(%error, "the tunnel to the API could not accept a connection");
                sleep(PAUSE).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

impl Servers {
    async fn serve(self: Arc<Self>, mut client: TcpStream) {
        let name = &self.name;
        let connect = || self.fleet.first(|_, host| forward(host, name));
        match poll(PATIENCE, PAUSE, connect, Result::is_ok).await {
            Ok(mut server) => {
                // Without this, each small request would wait for a delayed acknowledgement.
                let _ = client.set_nodelay(true);
                if let Err(error) = copy_bidirectional(&mut client, &mut server).await {
                    debug!(%error, "a connection through the tunnel to the API ended");
                }
            }
            Err(errors) => warn!(causes = causes(&errors), "the tunnel found no ready API server"),
        }
    }
}

async fn forward(host: Host, name: &ClusterName) -> Result<impl host::Stream + use<>, HostError> {
    match open_ready_server(&host, name).await? {
        Some((address, _)) => host.forward(&address.to_string()).await,
        None => Err(HostError::Unreachable {
            host: host.name().clone(),
            source: "its API server is not ready".into(),
        }),
    }
}
