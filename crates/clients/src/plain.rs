//! Plain HTTP over a stream, for the health and metrics endpoints of etcd and the kubelet.

use http::header::HOST;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;

use crate::body::whole;

/// Returns the response body for `path`, whatever the status. Returns `None` if the request fails or the body exceeds `most` bytes.
pub(crate) async fn get(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    path: &str,
    most: usize,
) -> Option<Vec<u8>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
    // The connection task ends when the sender is dropped.
    tokio::spawn(connection);
    let request = http::Request::get(path).header(HOST, "localhost").body(Body::empty()).ok()?;
    whole(sender.send_request(request).await.ok()?.into_body(), most).await
}
