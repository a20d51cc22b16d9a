//! An HTTP/2 channel over a single stream. It never reconnects, so that callers notice a lost connection.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tonic::body::Body;
use tonic::codegen::Service;

use super::connect::Stream;

/// Interval between HTTP/2 pings. Together with `PING_TIMEOUT`, it detects a stalled peer within 13 s. SSH keepalives alone would not
/// detect a stopped agent.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(8);
/// Flow-control window. The HTTP/2 defaults make uploads slow on high-latency links.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 2 << 20;

/// The HTTP/2 transport for gRPC calls to one agent.
#[derive(Clone, Debug)]
pub(super) struct Channel(http2::SendRequest<Body>);

/// A transport failure. The variant determines whether the call is safe to retry.
#[derive(Debug, thiserror::Error)]
pub(super) enum Broken {
    /// No part of the request was sent.
    #[error("the connection was already closed")]
    Before(#[source] hyper::Error),
    /// All or part of the request was sent.
    #[error("{}", describe(.0))]
    Partway(#[source] hyper::Error),
}

/// Describes the failure of a request that was sent. A single stream can fail, such as by a reset, while the connection stays open.
fn describe(error: &hyper::Error) -> &'static str {
    let is_io = error.source().and_then(|it| it.downcast_ref::<std::io::Error>()).is_some();
    if is_io || error.is_closed() || error.is_canceled() || error.is_timeout() {
        "connection lost"
    } else {
        "no response from the agent"
    }
}

impl Channel {
    /// Performs the HTTP/2 client handshake. Returns the channel, and a future that drives the connection until it closes.
    pub(super) async fn open(
        stream: impl Stream,
    ) -> Result<(Self, impl Future<Output = Result<(), hyper::Error>>), hyper::Error> {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
        Ok((Self(sender), connection))
    }

    pub(super) fn is_open(&self) -> bool {
        !self.0.is_closed()
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Incoming>;
    type Error = Broken;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Broken>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        self.0.poll_ready(context).map_err(Broken::Before)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let answer = self.0.try_send_request(request);
        Box::pin(async move {
            answer.await.map_err(|mut failed| {
                // The request is handed back only if none of it was sent.
                let is_whole = failed.take_message().is_some();
                let error = failed.into_error();
                if is_whole { Broken::Before(error) } else { Broken::Partway(error) }
            })
        })
    }
}

/// Returns the [`Broken`] error in the source chain of `error`, if there is one.
pub(super) fn broken<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Broken> {
    let mut sources = std::iter::successors(Some(error), |it| (*it).source());
    sources.find_map(|it| it.downcast_ref())
}
