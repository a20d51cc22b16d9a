//! TLS backends for a load balancer, which answer with their name, and clients with persistent connections.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

use crate::processes::within;

/// Timeout of each wait. On an idle machine they take milliseconds.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The settings of a client: trusted CAs, client certificate and request path.
#[derive(Clone)]
pub struct Caller {
    config: Arc<ClientConfig>,
    path: &'static str,
    /// Replaces a connection that the server has closed before the next request, as Kubernetes clients do.
    pub reconnects: bool,
}

impl Caller {
    /// Creates the settings for an external server, such as an API server, from credentials in PEM.
    pub fn user(ca: &[u8], certificate: &[u8], key: &[u8], path: &'static str) -> Self {
        let certificate = CertificateDer::from_pem_slice(certificate).unwrap();
        let key = PrivateKeyDer::from_pem_slice(key).unwrap();
        let builder = trusting(CertificateDer::pem_slice_iter(ca).flatten());
        let config = builder.with_client_auth_cert(vec![certificate], key).unwrap();
        Self { config: Arc::new(config), path, reconnects: true }
    }
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn trusting(
    cas: impl IntoIterator<Item = CertificateDer<'static>>,
) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(cas);
    let config = ClientConfig::builder_with_provider(provider());
    config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots)
}

/// A self-signed certificate that all servers present and all clients trust.
#[derive(Clone)]
pub struct Trust {
    /// The certificate in PEM, which is also the CA.
    pub pem: String,
    /// Its private key in PEM, for external servers.
    pub key: String,
    caller: Caller,
    pub(crate) server: Arc<ServerConfig>,
}

impl Deref for Trust {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.caller
    }
}

impl Trust {
    /// Generates a new certificate.
    #[expect(clippy::new_without_default, reason = "no two are equal")]
    pub fn new() -> Self {
        Self::for_name("kubernetes")
    }

    /// Generates a certificate for this DNS name or IP address.
    pub(crate) fn for_name(name: &str) -> Self {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([name.to_owned()]).unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let der: CertificateDer<'static> = certificate.der().clone();
        let config = trusting([der.clone()]).with_no_client_auth();
        let caller = Caller { config: Arc::new(config), path: "/who", reconnects: false };
        let key_pem = key.serialize_pem();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![der], key)
            .unwrap();
        Self { pem: certificate.pem(), key: key_pem, caller, server: Arc::new(server) }
    }
}

/// A server that answers `/readyz` with 200 while it is ready, and other paths with its name. It runs until the process exits.
pub struct Server {
    /// The listening address.
    pub address: SocketAddr,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    is_unready: AtomicBool,
    /// The delay of each health check, in milliseconds.
    delay: AtomicU64,
    connections: AtomicUsize,
    failed_checks: AtomicUsize,
}

impl Server {
    /// Starts a server that presents the certificate of `trust`.
    pub fn start(name: &'static str, address: SocketAddr, trust: &Trust) -> Self {
        let listener = TcpListener::bind(address).unwrap();
        let state = Arc::new(State::default());
        let (config, shared) = (Arc::clone(&trust.server), Arc::clone(&state));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                shared.connections.fetch_add(1, Ordering::SeqCst);
                let (config, state) = (Arc::clone(&config), Arc::clone(&shared));
                std::thread::spawn(move || serve(name, stream, config, &state));
            }
        });
        Self { address, state }
    }

    /// Sets the result of the health check.
    pub fn set_ready(&self, is_ready: bool) {
        self.state.is_unready.store(!is_ready, Ordering::SeqCst);
    }

    /// Delays the answer to each health check, as an overloaded server does.
    pub fn set_delay(&self, delay: Duration) {
        self.state.delay.store(delay.as_millis().try_into().unwrap(), Ordering::SeqCst);
    }

    /// Returns the number of connections that the server has accepted.
    pub fn connections(&self) -> usize {
        self.state.connections.load(Ordering::SeqCst)
    }

    /// Returns the number of health checks that the server has answered with "not ready".
    pub fn failed_checks(&self) -> usize {
        self.state.failed_checks.load(Ordering::SeqCst)
    }
}

/// Answers requests until the client disconnects. Ignores clients that do not speak TLS.
fn serve(name: &str, stream: TcpStream, config: Arc<ServerConfig>, state: &State) {
    let connection = ServerConnection::new(config).unwrap();
    let mut stream = rustls::StreamOwned::new(connection, stream);
    while let Some(head) = head(&mut stream) {
        let is_check = head.starts_with("GET /readyz");
        if is_check {
            std::thread::sleep(Duration::from_millis(state.delay.load(Ordering::SeqCst)));
        }
        let (status, text) = match (is_check, !state.is_unready.load(Ordering::SeqCst)) {
            (true, false) => {
                state.failed_checks.fetch_add(1, Ordering::SeqCst);
                ("500 Internal Server Error", "not ready")
            }
            (true, true) => ("200 OK", "ready"),
            (false, _) => ("200 OK", name),
        };
        let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{text}", text.len());
        if stream.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

/// Reads an HTTP head, up to the empty line.
pub(crate) fn head(stream: &mut impl std::io::Read) -> Option<String> {
    let mut text = Vec::new();
    let mut byte = [0];
    while !text.ends_with(b"\r\n\r\n") {
        if stream.read(&mut byte).ok()? == 0 || 4096 < text.len() {
            return None;
        }
        text.push(byte[0]);
    }
    String::from_utf8(text).ok()
}

/// A persistent connection.
pub struct Client {
    stream: rustls::StreamOwned<ClientConnection, TcpStream>,
    path: &'static str,
}

impl Client {
    /// Connects, or returns `None` if that fails or times out.
    pub fn connect(to: SocketAddr, caller: &Caller) -> Option<Self> {
        Self::connect_within(TIMEOUT, to, caller)
    }

    /// Connects with `limit` as the timeout for connecting and for each read.
    pub fn connect_within(limit: Duration, to: SocketAddr, caller: &Caller) -> Option<Self> {
        let stream = TcpStream::connect_timeout(&to, limit).ok()?;
        stream.set_read_timeout(Some(limit)).unwrap();
        stream.set_nodelay(true).unwrap();
        let name = ServerName::try_from("kubernetes").unwrap();
        let connection = ClientConnection::new(Arc::clone(&caller.config), name).unwrap();
        let stream = rustls::StreamOwned::new(connection, stream);
        Some(Self { stream, path: caller.path })
    }

    /// Sends a request and returns the response body. Returns `None` if the connection is lost, or if the status is not 200; such a
    /// response is printed.
    pub fn ask(&mut self) -> Option<String> {
        let question = format!("GET {} HTTP/1.1\r\nHost: kubernetes\r\n\r\n", self.path);
        self.stream.write_all(question.as_bytes()).ok()?;
        let head = head(&mut self.stream)?.to_ascii_lowercase();
        let (_, length) = head.split_once("content-length: ")?;
        let length: usize = length.lines().next()?.parse().ok()?;
        let mut text = vec![0; length];
        self.stream.read_exact(&mut text).ok()?;
        let text = String::from_utf8(text).ok()?;
        if head.starts_with("http/1.1 200 ") {
            return Some(text);
        }
        eprintln!("refused: {head}{text}");
        None
    }

    /// Returns true if the server has closed the connection. Any readable data means that, because a server sends nothing else unasked.
    pub fn is_over(&self) -> bool {
        let stream = &self.stream.sock;
        stream.set_nonblocking(true).unwrap();
        let seen = stream.peek(&mut [0]);
        stream.set_nonblocking(false).unwrap();
        !seen.is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
    }
}

/// Sends one request on a new connection, and returns the response body.
pub fn ask(to: SocketAddr, caller: &Caller) -> Option<String> {
    Client::connect(to, caller)?.ask()
}

/// Polls until the condition holds. Panics after a timeout.
#[track_caller]
pub fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    assert!(within(TIMEOUT, condition), "not within {TIMEOUT:?}: {what}");
}
