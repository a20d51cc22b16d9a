//! The accept loop and the HTTP/2 server for each connection.
//!
//! This uses hyper directly, because tonic's transport can neither pin a client certificate nor drain with a timeout.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::running::{Entered, Running};
use super::services::Services;
use crate::proto::tfplugin6::provider_server::Provider;

/// The timeout of a TLS handshake. A client on the same machine needs only milliseconds.
const TLS_HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, so that running out of file descriptors does not cause a busy loop.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(50);
/// The HTTP/2 flow-control window of a stream. With it, a state of 16 MiB takes a few round trips. The default of 64 KiB would take
/// hundreds.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;
/// The maximum number of concurrent calls. Terraform makes 10 at a time by default, and Go servers have no limit.
const CALLS_AT_A_TIME: u32 = 10_000;

/// The maximum number of streams that the client may reset before the server has accepted them. Exceeding it closes the connection and
/// loses the responses of all applies. The default of 20 guards against attackers, but the only client here is trusted.
const GIVEN_UP_AT_A_TIME: usize = 10_000;

/// The state that all connections share.
pub(super) struct Connections<P> {
    pub(super) services: Services<P>,
    /// The TLS acceptor. `None` means plaintext, which is used in debug mode or when the client has disabled TLS.
    pub(super) tls: Option<TlsAcceptor>,
    pub(super) open: Running,
    pub(super) draining: CancellationToken,
}

impl<P> Clone for Connections<P> {
    fn clone(&self) -> Self {
        Self {
            services: self.services.clone(),
            tls: self.tls.clone(),
            open: self.open.clone(),
            draining: self.draining.clone(),
        }
    }
}

impl<P: Provider> Connections<P> {
    /// Accepts connections forever. Each connection runs in its own task, so it cannot block the next.
    pub(super) async fn accept(self, listener: UnixListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    tokio::spawn(self.clone().serve(stream, self.open.enter()));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(PAUSE_AFTER_ERROR).await;
                }
            }
        }
    }

    async fn serve(self, stream: UnixStream, _open: Entered) {
        let Some(tls) = &self.tls else { return self.speak(stream).await };
        match timeout(TLS_HANDSHAKE_LIMIT, tls.accept(stream)).await {
            Ok(Ok(stream)) => self.speak(stream).await,
            Ok(Err(error)) => tracing::warn!(%error, "refused a connection"),
            Err(_) => tracing::warn!("refused a connection that did not finish its TLS handshake"),
        }
    }

    async fn speak(self, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
        let Self { services, draining, .. } = self;
        let answer = service_fn(move |request| {
            let answer = services.clone().answer(request);
            async { Ok::<_, Infallible>(answer.await) }
        });
        let mut http = http2::Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_concurrent_streams(CALLS_AT_A_TIME)
            .max_pending_accept_reset_streams(GIVEN_UP_AT_A_TIME);
        let mut connection = pin!(http.serve_connection(TokioIo::new(stream), answer));
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = draining.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a connection broke");
        }
    }
}
