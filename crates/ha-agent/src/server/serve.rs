//! The start and the end of the gRPC server on standard input and output.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use agent_api::agent_server::AgentServer;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::AsyncWriteExt as _;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use super::change::Host;
use super::lifetime::Life;
use super::rpc::{FORMAT, MESSAGE_LIMIT, Rpc};
use super::stdio;
use crate::host::files::path_handle::Root;
use crate::host::state::lock::Locks;
use crate::options::Options;

/// The interval and timeout of HTTP/2 pings. A network partition releases the locks within twice this time, whereas sshd alone would
/// keep the connection for hours.
const PING: Duration = Duration::from_secs(2);
/// The flow control window. The HTTP/2 default makes uploads slow on links with high latency. One upload must leave room
/// for other calls in the 2 MiB that sshd allows a channel.
const STREAM_WINDOW: u32 = 3 << 19;
const CONNECTION_WINDOW: u32 = 2 << 20;

/// Greets the client and serves its calls. Returns once it is gone and all started changes have ended.
pub(crate) fn serve(options: &Options) -> io::Result<()> {
    let (input, output) = stdio::take()?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let ended = runtime.block_on(async {
        let root = Root::open(options.root.as_deref()).map_err(io::Error::other)?;
        let root = root.with_binaries(options.binaries.clone());
        let (reader, mut writer) = stdio::streams(input, output)?;
        let hello = format!("ha-agent {} {FORMAT}\n", options.nonce);
        writer.write_all(hello.as_bytes()).await?;
        writer.flush().await?;
        let (root, locks, life) = (Arc::new(root), Locks::default(), Life::new());
        let host = Arc::new(Host { root, locks, life });
        let ended =
            live(Arc::clone(&host), options.client_silence, tokio::io::join(reader, writer)).await;
        host.locks.report_end();
        host.life.end().await;
        ended
    });
    // Do not wait for tasks that are still reading.
    runtime.shutdown_background();
    ended
}

/// Serves calls until the client disconnects, its heartbeats stop for `client_silence`, or SIGTERM arrives.
async fn live(
    host: Arc<Host>,
    client_silence: Duration,
    stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    // Install handlers that ignore these signals. Ctrl-C reaches the terminal's whole process group, and the client decides when to
    // stop.
    let _interrupt = signal(SignalKind::interrupt())?;
    let _hangup = signal(SignalKind::hangup())?;
    let service = AgentServer::new(Rpc::new(Arc::clone(&host)))
        .max_decoding_message_size(MESSAGE_LIMIT)
        .max_encoding_message_size(MESSAGE_LIMIT);
    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING)
        .keep_alive_timeout(PING)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
    tokio::select! {
        // With or without an error, the client is gone.
        _ = connection => Ok(()),
        () = host.life.client_silence(client_silence) => {
            Err(io::Error::other(format!("no heartbeat for {client_silence:?}")))
        }
        _ = terminate.recv() => Ok(()),
    }
}
