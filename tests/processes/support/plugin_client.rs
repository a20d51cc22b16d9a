//! A client that starts a plugin and calls it, as Terraform does through go-plugin.
//!
//! ```ignore
//! let mut plugin = Launch::new(&example("bare-plugin")).start().await;
//! let schema = plugin.connect().await.provider().get_provider_schema(Request::default()).await;
//! plugin.shut_down().await;
//! ```

use std::env;
use std::ffi::OsString;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustix::process::{Pid, Signal, kill_process};
use rustls::SupportedProtocolVersion;
use rustls::pki_types::CertificateDer;
use rustls::version::{TLS12, TLS13};
use tempfile::TempDir;
use tfplugin::proto::health::health_client::HealthClient;
use tfplugin::proto::plugin::Empty;
use tfplugin::proto::plugin::grpc_controller_client::GrpcControllerClient;
use tfplugin::proto::plugin::grpc_stdio_client::GrpcStdioClient;
use tfplugin::proto::tfplugin6::provider_client::ProviderClient;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::codegen::Service;

use super::identity::{Identity, tls};

/// A timeout that is long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(20);
const COOKIE: &str = "d602bf8f470bc67ca7faa0386276bbdd4330efaf76d1a219cb4d6991ca9872b2";
/// The largest message that Terraform accepts.
const MESSAGE_LIMIT: usize = 256 << 20;

/// Returns the path of an example of this package. `cargo test` and `scripts/cargo` build the examples first.
pub(crate) fn example(name: &str) -> PathBuf {
    harness::paths::built().join("examples").join(name)
}

/// Awaits `future`, and panics after `LIMIT`.
pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    let Ok(done) = tokio::time::timeout(LIMIT, future).await else {
        panic!("timed out after {LIMIT:?} waiting for {what}");
    };
    done
}

/// Waits until `condition` holds, and panics after `LIMIT`.
pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    within(what, poll).await;
}

/// The command line and environment with which a plugin is started.
pub(crate) struct Launch {
    program: PathBuf,
    arguments: Vec<OsString>,
    environment: Vec<(String, String)>,
    identity: Option<Identity>,
    reads_stderr: bool,
}

impl Launch {
    /// Prepares a launch like Terraform's, with the magic cookie, the protocol versions and a one-time certificate.
    pub(crate) fn new(plugin: &Path) -> Self {
        let identity = Identity::new();
        let launch = Self {
            program: plugin.to_owned(),
            arguments: Vec::new(),
            environment: Vec::new(),
            identity: None,
            reads_stderr: true,
        };
        let launch = launch
            .with("TF_PLUGIN_MAGIC_COOKIE", COOKIE)
            .with("PLUGIN_PROTOCOL_VERSIONS", "5,6")
            .with("PLUGIN_MIN_PORT", "10000")
            .with("PLUGIN_MAX_PORT", "25000")
            .with("PLUGIN_CLIENT_CERT", &identity.pem);
        Self { identity: Some(identity), ..launch }
    }

    /// Sets a variable, or overrides it.
    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Omits the client certificate, as Terraform does with `TF_DISABLE_PLUGIN_TLS`.
    pub(crate) fn without_tls(mut self) -> Self {
        self.identity = None;
        self.environment.retain(|(name, _)| name != "PLUGIN_CLIENT_CERT");
        self
    }

    /// Omits Terraform's environment variables, as when a user runs the plugin from a shell.
    pub(crate) fn by_hand(mut self, arguments: &[&str]) -> Self {
        self.arguments = arguments.iter().map(Into::into).collect();
        self.environment.clear();
        self.identity = None;
        self
    }

    /// Starts the plugin from a shell, so that a test can kill the plugin's parent.
    pub(crate) fn through_a_shell(mut self) -> Self {
        let plugin = std::mem::replace(&mut self.program, "/bin/sh".into());
        // Without `true`, the shell would replace itself with the plugin.
        self.arguments = vec!["-c".into(), "\"$0\"; true".into(), plugin.into()];
        self
    }

    /// Leaves stderr unread, so that its pipe fills.
    pub(crate) fn with_stderr_unread(mut self) -> Self {
        self.reads_stderr = false;
        self
    }

    /// Starts the process and reads nothing yet.
    pub(crate) fn spawn(self) -> Process {
        let mut command = Command::new(&self.program);
        for (name, _) in env::vars().filter(|(name, _)| name.starts_with("TF_")) {
            command.env_remove(name);
        }
        // A killed plugin leaves its socket behind. Dropping this directory removes it.
        let parent = TempDir::with_prefix("plugin-").unwrap();
        let mut child = command
            .args(&self.arguments)
            .env("TMPDIR", parent.path())
            .envs(self.environment)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let stderr = child.stderr.take().unwrap();
        let log = Arc::default();
        let unread = if self.reads_stderr {
            tokio::spawn(collect(stderr, Arc::clone(&log)));
            None
        } else {
            Some(stderr)
        };
        let identity = self.identity;
        Process { child, stdout, log, _unread: unread, identity, _parent: parent }
    }

    /// Starts the process and reads the handshake line.
    pub(crate) async fn start(self) -> Plugin {
        let mut process = self.spawn();
        let line = process.line().await;
        let handshake = Handshake::parse(&line);
        Plugin { process, handshake }
    }

    /// Starts the process with `--debug`, and reads the value of `TF_REATTACH_PROVIDERS` that it prints.
    pub(crate) async fn debug(self) -> Plugin {
        let mut process = self.by_hand(&["--debug"]).spawn();
        let line = loop {
            let line = process.line().await;
            if let Some((_, value)) = line.trim().split_once("TF_REATTACH_PROVIDERS=") {
                break value.trim_matches('\'').to_owned();
            }
        };
        let providers: serde_json::Value = serde_json::from_str(&line).unwrap();
        let socket = providers.as_object().unwrap().values().next().unwrap()["Addr"]["String"]
            .as_str()
            .unwrap()
            .into();
        Plugin { process, handshake: Handshake { line, socket, certificate: None } }
    }
}

async fn collect(mut stderr: ChildStderr, log: Arc<Mutex<String>>) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = stderr.read(&mut buffer).await {
        log.lock().unwrap().push_str(&String::from_utf8_lossy(&buffer[..count]));
    }
}

/// A plugin process, which may not have completed its handshake.
pub(crate) struct Process {
    child: Child,
    stdout: BufReader<ChildStdout>,
    log: Arc<Mutex<String>>,
    _unread: Option<ChildStderr>,
    /// The client identity whose certificate was passed to the plugin.
    pub(crate) identity: Option<Identity>,
    _parent: TempDir,
}

impl Process {
    /// Reads the next line of stdout. Returns an empty string at the end of the stream.
    pub(crate) async fn line(&mut self) -> String {
        let mut line = String::new();
        within("a line on stdout", self.stdout.read_line(&mut line)).await.unwrap();
        line
    }

    /// Reads the rest of stdout, until every process has closed it.
    pub(crate) async fn rest(&mut self) -> String {
        let mut rest = String::new();
        within("the end of stdout", self.stdout.read_to_string(&mut rest)).await.unwrap();
        rest
    }

    /// Returns the output on stderr so far.
    pub(crate) fn stderr(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Waits for the process to exit.
    pub(crate) async fn exit(&mut self) -> ExitStatus {
        within("the exit of the process", self.child.wait()).await.unwrap()
    }

    /// Sends a signal to the process that was started.
    pub(crate) fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.child.id().unwrap()).unwrap();
        kill_process(Pid::from_raw(id).unwrap(), signal).unwrap();
    }
}

/// The plugin's handshake line and its parsed fields.
#[derive(Debug)]
pub(crate) struct Handshake {
    pub(crate) line: String,
    pub(crate) socket: PathBuf,
    pub(crate) certificate: Option<CertificateDer<'static>>,
}

impl Handshake {
    fn parse(line: &str) -> Self {
        let fields: Vec<_> = line.trim_end_matches('\n').split('|').collect();
        assert!(fields.len() >= 6, "not a handshake: {line:?}");
        assert_eq!([fields[0], fields[1], fields[2], fields[4]], ["1", "6", "unix", "grpc"]);
        // Like go-plugin, ignores a field that is too short to be a certificate.
        let certificate = (fields[5].len() > 50)
            .then(|| CertificateDer::from(STANDARD_NO_PAD.decode(fields[5]).unwrap()));
        Self { line: line.to_owned(), socket: fields[3].into(), certificate }
    }
}

/// A plugin that has completed its handshake.
pub(crate) struct Plugin {
    pub(crate) process: Process,
    pub(crate) handshake: Handshake,
}

impl Plugin {
    /// Connects as the client that started the plugin.
    pub(crate) async fn connect(&self) -> Connection {
        self.connect_as(self.process.identity.as_ref(), &[&TLS13, &TLS12]).await.unwrap()
    }

    /// Connects with the given client certificate, or with none. With TLS 1.3, a refusal may appear only at the first call.
    pub(crate) async fn connect_as(
        &self,
        identity: Option<&Identity>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Connection, Box<dyn std::error::Error>> {
        let stream = UnixStream::connect(&self.handshake.socket).await?;
        let Some(server) = &self.handshake.certificate else {
            return Connection::over(stream).await;
        };
        let connector = TlsConnector::from(Arc::new(tls(server, identity, versions)));
        let name = "localhost".try_into()?;
        let stream = within("the TLS handshake", connector.connect(name, stream)).await?;
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        Connection::over(stream).await
    }

    /// Calls `Shutdown`, closes the connection, and returns the time from the response to the exit of the process.
    pub(crate) async fn shut_down(&mut self) -> Duration {
        let connection = self.connect().await;
        within("Shutdown", connection.controller().shutdown(Empty {})).await.unwrap();
        let answered = Instant::now();
        drop(connection);
        assert!(self.process.exit().await.success());
        answered.elapsed()
    }
}

/// An HTTP/2 connection, for the generated clients.
#[derive(Clone, Debug)]
pub(crate) struct Connection(http2::SendRequest<Body>);

impl Connection {
    async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let http = http2::Builder::new(TokioExecutor::new());
        let (sender, connection) = http.handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    pub(crate) fn provider(&self) -> ProviderClient<Self> {
        ProviderClient::with_origin(self.clone(), origin())
            .max_decoding_message_size(MESSAGE_LIMIT)
            .max_encoding_message_size(MESSAGE_LIMIT)
    }

    pub(crate) fn controller(&self) -> GrpcControllerClient<Self> {
        GrpcControllerClient::with_origin(self.clone(), origin())
    }

    pub(crate) fn stdio(&self) -> GrpcStdioClient<Self> {
        GrpcStdioClient::with_origin(self.clone(), origin())
    }

    pub(crate) fn health(&self) -> HealthClient<Self> {
        HealthClient::with_origin(self.clone(), origin())
    }
}

fn origin() -> http::Uri {
    http::Uri::from_static("http://localhost")
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<hyper::body::Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
