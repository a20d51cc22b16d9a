//! The connection to an API server, which is opened again if the server has ended it.
//!
//! With `--goaway-chance`, an API server ends the connection after one request in a thousand. It answers that request, and tells the
//! client which later ones it has ignored. Those are safe to send again, even if they are writes.

use std::error::Error as _;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use kube_client::client::Body;
use tokio::sync::Mutex;
use tower::{BoxError, ServiceExt as _};

use super::Channel;

/// The number of new connections that one request may use.
const MAX_REOPENINGS: usize = 3;

/// Opens another channel to the same server. Returns `None` if that fails.
pub(super) type Reopen = Box<dyn Fn() -> BoxFuture<'static, Option<Channel>> + Send + Sync>;

pub(super) struct Connection {
    channel: Mutex<Arc<Channel>>,
    reopen: Option<Reopen>,
}

impl Connection {
    pub(super) fn new(channel: Channel, reopen: Option<Reopen>) -> Self {
        Self { channel: Mutex::new(Arc::new(channel)), reopen }
    }

    pub(super) async fn send(
        &self,
        request: http::Request<Body>,
    ) -> Result<http::Response<Incoming>, BoxError> {
        let (mut head, body) = request.into_parts();
        // HTTP/2 requires a scheme and an authority.
        head.uri = format!("https://kubernetes{}", head.uri).parse()?;
        let request = http::Request::from_parts(head, body.collect_bytes().await?);
        let mut channel = Arc::clone(&*self.channel.lock().await);
        for _ in 0..MAX_REOPENINGS {
            match send_once(&channel, request.clone()).await {
                Err(error) if was_ignored(&error) => {
                    channel = self.replace(&channel).await.ok_or(error)?;
                }
                response => return Ok(response?),
            }
        }
        Ok(send_once(&channel, request).await?)
    }

    /// Returns the successor of a channel that has ended. Concurrent requests share it.
    async fn replace(&self, ended: &Arc<Channel>) -> Option<Arc<Channel>> {
        let mut current = self.channel.lock().await;
        if Arc::ptr_eq(&current, ended) {
            *current = Arc::new(self.reopen.as_ref()?().await?);
        }
        Some(Arc::clone(&current))
    }
}

async fn send_once(
    channel: &Channel,
    request: http::Request<Bytes>,
) -> Result<http::Response<Incoming>, hyper::Error> {
    let request = request.map(|bytes| tonic::body::Body::new(Body::from(bytes)));
    channel.clone().oneshot(request).await
}

/// Returns true if the request was never sent, or if the server has said that it did not process it.
fn was_ignored(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|it| it.downcast_ref::<h2::Error>());
    let is_after_goaway = cause.is_some_and(|it| it.is_go_away() && it.is_remote());
    error.is_canceled() || error.is_closed() || is_after_goaway
}
