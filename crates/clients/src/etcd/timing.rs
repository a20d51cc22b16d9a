//! The election timeout of a running member. etcd's API and metrics lack it, but Go's page `/debug/vars` has the command line.

use std::time::Duration;

use rustls::pki_types::ServerName;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::Service as _;

use super::{Channel, Credentials, LIMIT};
use crate::body::whole;

/// Maximum response size. A member sends about 6 KB.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[derive(Deserialize)]
struct Variables {
    cmdline: Vec<String>,
}

/// Asks the member whose certificate is valid for `name`, over a stream to its client port. Returns `None` if it does not answer, or
/// was started without `--election-timeout=`.
pub async fn election_timeout(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    name: &'static str,
    credentials: &Credentials,
) -> Option<Duration> {
    let read = async {
        let name = ServerName::try_from(name).ok()?;
        let mut channel = Channel::open_as(stream, name, credentials).await.ok()?;
        let request = http::Request::get("https://etcd/debug/vars").body(Body::empty()).ok()?;
        std::future::poll_fn(|context| channel.poll_ready(context)).await.ok()?;
        whole(channel.call(request).await.ok()?.into_body(), MAX_RESPONSE_BYTES).await
    };
    let variables: Variables = serde_json::from_slice(&timeout(LIMIT, read).await.ok()??).ok()?;
    let value = variables.cmdline.iter().find_map(|it| it.strip_prefix("--election-timeout="))?;
    value.parse().ok().map(Duration::from_millis)
}
