//! The agent's entry point: subcommand dispatch, and the gRPC server on standard input and output.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agent_api::agent_server::AgentServer;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::AsyncWriteExt as _;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use super::options::{self, Options, Subcommand, USAGE};
use super::{backup, balancer, supervise};
use crate::files::path_handle::Root;
use crate::keepalived::{address_hook, probe};
use crate::server::change::Host;
use crate::server::lifetime::Life;
use crate::server::lock::Locks;
use crate::server::rpc::{FORMAT, MESSAGE_LIMIT, Rpc};
use crate::server::stdio;

/// The interval and timeout of HTTP/2 pings. A network partition releases the locks within twice this time, whereas sshd alone would
/// keep the connection for hours.
const PING: Duration = Duration::from_secs(2);
/// The flow control window. The HTTP/2 default makes uploads slow on links with high latency.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 2 << 20;

/// Runs the subcommand given on the command line and returns the exit code.
pub(super) fn run() -> ExitCode {
    // Disable core dumps, which would contain the keys of the agent and of the services that it supervises.
    let no_dump = Rlimit { current: Some(0), ..getrlimit(Resource::Core) };
    // Lowering a limit needs no privileges.
    let _ = setrlimit(Resource::Core, no_dump);
    let ended = match options::parse(std::env::args_os().skip(1)) {
        Some(Subcommand::Serve(options)) => serve(&options),
        Some(Subcommand::Supervise(args)) => supervise::supervise(&args),
        Some(Subcommand::Launch(args)) => Err(supervise::launch(&args)),
        Some(Subcommand::Probe(args)) => probe::probe(&args),
        Some(Subcommand::AwaitAddress(address)) => probe::await_address(address),
        Some(Subcommand::Follow(args)) => address_hook::follow(&args),
        Some(Subcommand::Nginx(args)) => Err(balancer::start_nginx(&args)),
        Some(Subcommand::CheckBackends(args)) => balancer::monitor(&args),
        Some(Subcommand::Backup(args)) => backup::stay(&args),
        Some(Subcommand::Renew(settings, root)) => {
            crate::pki::renew_certificates(&settings, root.as_deref())
        }
        Some(Subcommand::Defragment(settings, root)) => {
            crate::defragmentation::run(&settings, root.as_deref())
        }
        Some(Subcommand::EtcdProxy(args)) => crate::proxy::run_for_etcd(&args),
        Some(Subcommand::ApiProxy(args)) => crate::proxy::run_for_api(&args),
        Some(Subcommand::Answer(service)) => crate::monitor::services::run(service),
        Some(Subcommand::Watch(seconds)) => crate::watchdog::watch(seconds),
        Some(Subcommand::Version) => {
            writeln!(io::stdout(), "ha-agent {} format {FORMAT}", env!("CARGO_PKG_VERSION"))
        }
        None => {
            report(USAGE);
            return ExitCode::from(2);
        }
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(&format!("ha-agent: {error}\n"));
            ExitCode::FAILURE
        }
    }
}

fn report(text: &str) {
    // If standard error fails, there is nowhere else to report to.
    let _ = io::stderr().write_all(text.as_bytes());
}

fn serve(options: &Options) -> io::Result<()> {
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
