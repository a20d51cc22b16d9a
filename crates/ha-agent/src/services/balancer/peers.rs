//! The messages between the nodes of a virtual IP.
//!
//! Each node has a TCP connection to each other node, and asks it for its [`State`] several times a second. A message is its length, a
//! JSON body and an HMAC. The HMAC of an answer also covers the question, which is random, so an old answer is worthless.
//!
//! The connection is replaced every second. A new firewall lets established connections pass, and would otherwise go unnoticed.
//!
//! A removed node that comes back still has the key, and is answered too. No node asks it in return, so it yields the virtual IP.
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

use super::clients::Listing;

/// The timeout of an answer.
const LIMIT: Duration = Duration::from_secs(2);

/// The timeout of a connection attempt. The kernel repeats a lost SYN once within it.
const CONNECT_LIMIT: Duration = Duration::from_millis(1500);

/// The number of questions on one connection.
const QUESTIONS_PER_CONNECTION: u8 = 5;

/// The time after which a connection without a question is closed.
const IDLE_LIMIT: Duration = Duration::from_secs(10);

/// The maximum sizes of the bodies, in bytes. An answer has room for 300,000 clients.
const MAX_QUESTION_BYTES: u32 = 256;
const MAX_ANSWER_BYTES: u32 = 16 << 20;

/// The maximum number of connections from other nodes.
const MAX_CONNECTIONS: usize = 512;

/// The number of connections from which those of unknown addresses are refused, so that they cannot crowd out the nodes.
const MAX_CONNECTIONS_FOR_STRANGERS: usize = 64;

/// The state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, in a message that earlier versions read"
)]
pub(super) struct State {
    /// True if the node holds the virtual IP.
    pub(super) holds: bool,
    /// True if its proxy and keepalived run, and a backend answers it.
    pub(super) can_serve: bool,
    /// True if one other node answers it promptly, and another late. Earlier versions did not send this.
    #[serde(default)]
    pub(super) sees_laggard: bool,
    /// True if all backends have passed its checks on time for a while. Earlier versions did not send this.
    #[serde(default)]
    pub(super) is_calm: bool,
    /// A number that changes whenever a backend passes a check of the node.
    pub(super) passes: u64,
    /// The clients that the node has, or has left over. `None` in an answer if the asking node has this list already.
    pub(super) clients: Option<Listing>,
}

#[derive(Serialize, Deserialize)]
struct Question {
    nonce: [u8; 16],
    /// The digest of the clients that the asking node knows.
    known: u64,
}

/// A connection between two nodes.
pub(super) struct Link {
    stream: TcpStream,
    key: hmac::Key,
    /// The address of the node that answers. Each HMAC covers it, so no node's answer passes for that of another.
    server: SocketAddr,
    /// The number of questions on this connection.
    asked: u8,
    /// The clients in the last answer that had any.
    known: Option<Listing>,
}

impl Link {
    fn new(stream: TcpStream, peers: &Peers, server: SocketAddr) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, peers.key.as_bytes());
        Ok(Self { stream, key, server, asked: 0, known: None })
    }

    /// Connects to another node.
    pub(super) async fn open(peers: &Peers, at: SocketAddr) -> io::Result<Self> {
        Self::new(connect(peers.own.ip(), at).await?, peers, at)
    }

    /// Asks the other node for its state.
    pub(super) async fn ask(&mut self) -> io::Result<State> {
        if self.asked == QUESTIONS_PER_CONNECTION {
            self.stream = connect(self.stream.local_addr()?.ip(), self.server).await?;
            self.stream.set_nodelay(true)?;
            self.asked = 0;
        }
        self.asked += 1;
        let nonce = ring::rand::generate(&ring::rand::SystemRandom::new())
            .map_err(|_| io::Error::other("no random numbers"))?
            .expose();
        let question = Question { nonce, known: self.known.as_ref().map_or(0, Listing::digest) };
        let exchange = async {
            self.send(&question, b"").await?;
            self.receive::<State>(MAX_ANSWER_BYTES, &nonce).await
        };
        let mut state = timeout(LIMIT, exchange).await.map_err(|_| io::ErrorKind::TimedOut)??;
        self.known = state.clients.take().or(self.known.take());
        Ok(State { clients: self.known.clone(), ..state })
    }

    async fn answer(&mut self, own: &watch::Receiver<State>, is_peer: bool) -> io::Result<()> {
        let question: Question = self.receive(MAX_QUESTION_BYTES, b"").await?;
        let mut state = own.borrow().clone();
        state.clients.take_if(|it| !is_peer || it.digest() == question.known);
        self.send(&state, &question.nonce).await
    }

    fn signed(&self, nonce: &[u8], body: &[u8]) -> Vec<u8> {
        [format!("{} {}\n", self.server, nonce.len()).as_bytes(), nonce, body].concat()
    }

    async fn send(&mut self, body: &impl Serialize, nonce: &[u8]) -> io::Result<()> {
        let body = serde_json::to_vec(body)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        let tag = hmac::sign(&self.key, &self.signed(nonce, &body));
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
        hmac::verify(&self.key, &self.signed(nonce, &body), &tag)
            .map_err(|_| io::Error::other("the message is not authentic"))?;
        Ok(serde_json::from_slice(&body)?)
    }
}

async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(from, 0))?;
    timeout(CONNECT_LIMIT, socket.connect(to)).await.map_err(|_| io::ErrorKind::TimedOut)?
}

/// Answers the other nodes with the state in `own`, and counts their `questions`. Returns only if the port cannot be used.
pub(super) async fn serve(
    peers: &Peers,
    own: watch::Receiver<State>,
    questions: &Arc<AtomicU64>,
) -> io::Result<()> {
    let (listener, mut links) = (TcpListener::bind(peers.own).await?, JoinSet::new());
    loop {
        let (stream, from) = listener.accept().await?;
        while links.try_join_next().is_some() {}
        let is_peer = peers.is_peer(from.ip());
        let limit = if is_peer { MAX_CONNECTIONS } else { MAX_CONNECTIONS_FOR_STRANGERS };
        if links.len() < limit
            && let Ok(mut link) = Link::new(stream, peers, peers.own)
        {
            let (own, questions) = (own.clone(), Arc::clone(questions));
            links.spawn(async move {
                while matches!(timeout(IDLE_LIMIT, link.answer(&own, is_peer)).await, Ok(Ok(()))) {
                    questions.fetch_add(is_peer.into(), Ordering::Relaxed);
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::clients::Clients;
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

    #[tokio::test]
    async fn answers_only_nodes_with_key() {
        let peers = node().await;
        let clients = Clients::from([(peers.own, ["[::1]:1".parse().unwrap()].into())]);
        let state =
            State { holds: true, passes: 7, clients: Some(clients.into()), ..State::default() };
        let own = watch::Sender::new(state.clone());
        let questions = Arc::default();
        let asked = async {
            let mut link = Link::open(&peers, peers.own).await.unwrap();
            // Only the first answer has the clients, also across connections.
            for _ in 0..=QUESTIONS_PER_CONNECTION {
                assert_eq!(link.ask().await.unwrap(), state);
            }
            let idle = State { clients: Some(Clients::new().into()), ..State::default() };
            own.send_replace(idle.clone());
            assert_eq!(link.ask().await.unwrap(), idle);
            let other_key = Peers { key: "other".to_owned(), ..peers.clone() };
            Link::open(&other_key, peers.own).await.unwrap().ask().await.unwrap_err();
            // A removed node gets no clients, and its question does not count.
            own.send_replace(state.clone());
            let removed = Peers { own: "127.0.0.2:0".parse().unwrap(), ..peers.clone() };
            let answer = Link::open(&removed, peers.own).await.unwrap().ask().await.unwrap();
            assert_eq!(answer, State { clients: None, ..state.clone() });
        };
        tokio::select! {
            biased;
            ended = serve(&peers, own.subscribe(), &questions) => panic!("{ended:?}"),
            () = asked => {}
        }
        assert_eq!(questions.load(Ordering::Relaxed), 7);
    }

    #[tokio::test]
    async fn refuses_answer_to_other_question() {
        let peers = node().await;
        let listener = TcpListener::bind(peers.own).await.unwrap();
        let mut link = Link::open(&peers, peers.own).await.unwrap();
        let mut replayer =
            Link::new(listener.accept().await.unwrap().0, &peers, peers.own).unwrap();
        replayer.send(&State::default(), &[0; 16]).await.unwrap();
        assert_eq!(link.ask().await.unwrap_err().to_string(), "the message is not authentic");
    }
}
