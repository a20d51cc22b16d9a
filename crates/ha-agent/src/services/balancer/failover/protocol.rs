//! The messages between the nodes of a virtual IP.
//!
//! Each node has a TCP connection to each other node, and polls its [`NodeState`] several times a second. A message is its length, a
//! JSON body and an HMAC. The HMAC of an answer also covers the poll, which is random, so an old answer is worthless.
//!
//! The connection is replaced every second. A new firewall lets established connections pass, and would otherwise go unnoticed.
//! A passive standby polls other standbys less often, and keeps those connections longer (see `polling`).
//!
//! A removed node that comes back still has the key, and is answered too. No node polls it in return, so it yields the virtual IP.
#![expect(clippy::disallowed_methods, reason = "listens on a port")]

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use formats::balancer::Peers;
use ring::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::client_list::ClientList;

/// The timeout of an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of a connection attempt. The kernel repeats a lost SYN once within it.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The number of polls on one connection.
const POLLS_PER_CONNECTION: u8 = 5;

/// The time after which a connection without a poll is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum sizes of the bodies, in bytes. An answer has room for 300,000 clients.
const MAX_POLL_BYTES: u32 = 256;
const MAX_ANSWER_BYTES: u32 = 16 << 20;

/// The maximum number of connections from other nodes.
const MAX_CONNECTIONS: usize = 512;

/// The number of connections from which those of unknown addresses are refused, so that they cannot crowd out the nodes.
const MAX_CONNECTIONS_FOR_UNKNOWN: usize = 64;

/// The state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct NodeState {
    /// True if the node has the virtual IP.
    #[serde(rename = "holds")]
    pub(super) has_virtual_ip: bool,
    /// True if its proxy and keepalived run, and a backend answers it.
    pub(super) can_serve: bool,
    /// True if one of its peers answers on time, and another is slow.
    #[serde(rename = "sees_laggard")]
    pub(super) sees_slow_peer: bool,
    /// True if all backends have passed its checks on time for a while.
    #[serde(rename = "is_calm")]
    pub(super) are_backends_stable: bool,
    /// A number that changes whenever a backend passes a check of the node.
    #[serde(rename = "passes")]
    pub(super) passed_checks: u64,
    /// The clients of the node, including its stale connections. `None` in an answer if the polling node has this list already.
    pub(super) clients: Option<ClientList>,
}

#[derive(Serialize, Deserialize)]
struct Poll {
    nonce: [u8; 16],
    /// The digest of the clients that the polling node knows.
    #[serde(rename = "known")]
    known_digest: u64,
}

/// A connection between two nodes.
pub(super) struct PeerConnection {
    stream: TcpStream,
    key: hmac::Key,
    /// The address of the node that answers. Each HMAC covers it, so no node's answer passes for that of another.
    server: SocketAddr,
    /// The number of polls on this connection.
    sent_polls: u8,
    /// The clients in the last answer that had any.
    known_clients: Option<ClientList>,
}

impl PeerConnection {
    fn new(stream: TcpStream, settings: &Peers, server: SocketAddr) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, settings.key.as_bytes());
        Ok(Self { stream, key, server, sent_polls: 0, known_clients: None })
    }

    /// Connects to another node.
    pub(super) async fn open(settings: &Peers, at: SocketAddr) -> io::Result<Self> {
        Self::new(connect(settings.own.ip(), at).await?, settings, at)
    }

    /// Asks the peer for its state.
    pub(super) async fn poll(&mut self) -> io::Result<NodeState> {
        if self.sent_polls == POLLS_PER_CONNECTION {
            self.stream = connect(self.stream.local_addr()?.ip(), self.server).await?;
            self.stream.set_nodelay(true)?;
            self.sent_polls = 0;
        }
        self.sent_polls += 1;
        let nonce = ring::rand::generate(&ring::rand::SystemRandom::new())
            .map_err(|_| io::Error::other("no random numbers"))?
            .expose();
        let known_digest = self.known_clients.as_ref().map_or(0, ClientList::digest);
        let poll = Poll { nonce, known_digest };
        let exchange = async {
            self.send(&poll, b"").await?;
            self.receive::<NodeState>(MAX_ANSWER_BYTES, &nonce).await
        };
        let mut state =
            timeout(ANSWER_TIMEOUT, exchange).await.map_err(|_| io::ErrorKind::TimedOut)??;
        if state.clients.is_some() {
            self.known_clients.clone_from(&state.clients);
        } else {
            state.clients.clone_from(&self.known_clients);
        }
        Ok(state)
    }

    async fn answer(&mut self, own: &watch::Receiver<NodeState>, is_peer: bool) -> io::Result<()> {
        let poll: Poll = self.receive(MAX_POLL_BYTES, b"").await?;
        let mut state = own.borrow().clone();
        let is_list_known =
            state.clients.as_ref().map(ClientList::digest) == Some(poll.known_digest);
        if is_list_known || !is_peer {
            state.clients = None;
        }
        self.send(&state, &poll.nonce).await
    }

    fn hmac_input(&self, nonce: &[u8], body: &[u8]) -> Vec<u8> {
        [format!("{} {}\n", self.server, nonce.len()).as_bytes(), nonce, body].concat()
    }

    async fn send(&mut self, body: &impl Serialize, nonce: &[u8]) -> io::Result<()> {
        let body = serde_json::to_vec(body)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        let tag = hmac::sign(&self.key, &self.hmac_input(nonce, &body));
        self.stream.write_all(&[&length.to_be_bytes()[..], &body, tag.as_ref()].concat()).await
    }

    async fn receive<T: DeserializeOwned>(&mut self, limit: u32, nonce: &[u8]) -> io::Result<T> {
        let closed = |_| {
            io::Error::other(
                "the node has closed the connection; it may have another key, or not know this node",
            )
        };
        let length = self.stream.read_u32().await.map_err(closed)?;
        if limit < length {
            return Err(io::Error::other("the message is too long"));
        }
        let (mut body, mut tag) = (vec![0; length as usize], [0; 32]);
        self.stream.read_exact(&mut body).await?;
        self.stream.read_exact(&mut tag).await?;
        hmac::verify(&self.key, &self.hmac_input(nonce, &body), &tag)
            .map_err(|_| io::Error::other("the message is not authentic"))?;
        Ok(serde_json::from_slice(&body)?)
    }
}

async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(from, 0))?;
    timeout(CONNECT_TIMEOUT, socket.connect(to)).await.map_err(|_| io::ErrorKind::TimedOut)?
}

/// Answers the other nodes with the state in `own`, and counts their polls in `answered_polls`. Returns only if the port cannot be used.
pub(super) async fn serve(
    settings: &Peers,
    own: watch::Receiver<NodeState>,
    answered_polls: &Arc<AtomicU64>,
) -> io::Result<()> {
    let (listener, mut tasks) = (TcpListener::bind(settings.own).await?, JoinSet::new());
    loop {
        let (stream, from) = listener.accept().await?;
        while tasks.try_join_next().is_some() {}
        let is_peer = settings.is_peer(from.ip());
        let limit = if is_peer { MAX_CONNECTIONS } else { MAX_CONNECTIONS_FOR_UNKNOWN };
        if tasks.len() < limit
            && let Ok(mut connection) = PeerConnection::new(stream, settings, settings.own)
        {
            let (own, answered_polls) = (own.clone(), Arc::clone(answered_polls));
            tasks.spawn(async move {
                while matches!(
                    timeout(IDLE_TIMEOUT, connection.answer(&own, is_peer)).await,
                    Ok(Ok(()))
                ) {
                    if is_peer {
                        answered_polls.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::client_list::Clients;
    use super::*;

    /// Returns the settings of a node on the loopback interface, whose only peer has the same address.
    async fn node() -> Peers {
        let own = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        Peers {
            key: "key".to_owned(),
            own,
            others: [("b".to_owned(), own)].into(),
            fronts: Vec::new(),
            keepalived: String::new(),
            priority: None,
        }
    }

    #[test]
    fn keeps_field_names_of_earlier_versions() {
        let state = r#"{"holds":false,"can_serve":false,"sees_laggard":false,"is_calm":false,"passes":0,"clients":null}"#;
        assert_eq!(serde_json::to_string(&NodeState::default()).unwrap(), state);
        let poll = serde_json::to_string(&Poll { nonce: [0; 16], known_digest: 7 }).unwrap();
        assert_eq!(poll, r#"{"nonce":[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0],"known":7}"#);
    }

    #[tokio::test]
    async fn answers_only_nodes_with_key() {
        let settings = node().await;
        let clients = Clients::from([(settings.own, ["[::1]:1".parse().unwrap()].into())]);
        let state = NodeState {
            has_virtual_ip: true,
            passed_checks: 7,
            clients: Some(clients.into()),
            ..NodeState::default()
        };
        let own = watch::Sender::new(state.clone());
        let answered_polls = Arc::default();
        let asked = async {
            let mut connection = PeerConnection::open(&settings, settings.own).await.unwrap();
            // Only the first answer has the clients, also across connections.
            for _ in 0..=POLLS_PER_CONNECTION {
                assert_eq!(connection.poll().await.unwrap(), state);
            }
            let idle = NodeState { clients: Some(Clients::new().into()), ..NodeState::default() };
            own.send_replace(idle.clone());
            assert_eq!(connection.poll().await.unwrap(), idle);
            let other_key = Peers { key: "other".to_owned(), ..settings.clone() };
            PeerConnection::open(&other_key, settings.own).await.unwrap().poll().await.unwrap_err();
            // A removed node gets no clients, and its poll does not count.
            own.send_replace(state.clone());
            let removed = Peers { own: "127.0.0.2:0".parse().unwrap(), ..settings.clone() };
            let answer =
                PeerConnection::open(&removed, settings.own).await.unwrap().poll().await.unwrap();
            assert_eq!(answer, NodeState { clients: None, ..state.clone() });
        };
        tokio::select! {
            biased;
            ended = serve(&settings, own.subscribe(), &answered_polls) => panic!("{ended:?}"),
            () = asked => {}
        }
        assert_eq!(answered_polls.load(Ordering::Relaxed), 7);
    }

    #[tokio::test]
    async fn refuses_answer_to_other_poll() {
        let settings = node().await;
        let listener = TcpListener::bind(settings.own).await.unwrap();
        let mut connection = PeerConnection::open(&settings, settings.own).await.unwrap();
        let mut replayer =
            PeerConnection::new(listener.accept().await.unwrap().0, &settings, settings.own)
                .unwrap();
        replayer.send(&NodeState::default(), &[0; 16]).await.unwrap();
        assert_eq!(
            connection.poll().await.unwrap_err().to_string(),
            "the message is not authentic"
        );
    }
}
