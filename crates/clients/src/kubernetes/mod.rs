//! The client of a control plane and its nodes: kube-rs on one connection to one API server, over any stream (ADR 0016).
//!
//! Only a request that the server has throttled or ignored is repeated here. If a response is lost, the next observation shows whether
//! the request took effect.

mod binding;
mod connection;
mod dry_run;
mod error;
mod exchange;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
mod lease;
mod objects;
mod secrets;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::FutureExt as _;
use http::StatusCode;
use k8s_openapi::apimachinery::pkg::version::Info;
pub use kube_client::api::ListParams;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

pub use self::binding::{Binding, NameError, Subject};
use self::connection::Connection;
pub use self::error::{CallError, is_blocked_write, names_admission};
pub use self::exchange::with_deadline;
use self::exchange::{MAX_RESPONSE_BYTES, PROBE_TIMEOUT, get};
pub use self::lease::{
    Lease, LeaseWatch, controller_address, controller_port, holder_host, lease_key,
};
pub use self::objects::Request;
pub use self::secrets::SecretList;
pub use super::etcd::{Channel, Credentials, OpenError};

/// Timeout of the handshake on a stream that is already connected.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one API server.
#[derive(Clone)]
pub struct Api(kube_client::Client);

impl Api {
    /// Opens a connection over `stream`, and verifies that the server's certificate is valid for `address`. An API server may end the
    /// connection after any request, so more than one request needs [`Self::open_reconnecting`].
    ///
    /// # Errors
    /// The handshake fails or times out.
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: IpAddr,
        credentials: &Credentials,
    ) -> Result<Self, CallError> {
        Ok(Self::over(Connection::new(handshake(stream, address, credentials).await?, None)))
    }

    /// Opens a connection like [`Self::open`]. Whenever the server has ended it, `reconnect` supplies another stream to that server.
    ///
    /// # Errors
    /// The first handshake fails or times out.
    pub async fn open_reconnecting<S, F>(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        reconnect: impl Fn() -> F + Send + Sync + 'static,
        address: IpAddr,
        credentials: &Credentials,
    ) -> Result<Self, CallError>
    where
        F: Future<Output = Option<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let channel = handshake(stream, address, credentials).await?;
        let credentials = credentials.clone();
        let reopen = move || {
            let (stream, credentials) = (reconnect(), credentials.clone());
            async move { handshake(stream.await?, address, &credentials).await.ok() }.boxed()
        };
        Ok(Self::over(Connection::new(channel, Some(Box::new(reopen)))))
    }

    /// Checks the server as a load balancer does: on a new connection without a client certificate, it must have a certificate of
    /// `ca` for the DNS name `name`, and answer `path` with status 200.
    ///
    /// # Errors
    /// The check fails.
    pub async fn check_health(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        ca: &str,
        name: &str,
        path: &str,
    ) -> Result<(), CallError> {
        let name = name.to_owned().try_into().map_err(|it| OpenError::Credentials(Box::new(it)))?;
        let opened =
            timeout(OPEN_TIMEOUT, Channel::open_as(stream, name, &Credentials::trusting(ca)?))
                .await;
        let channel = opened.map_err(|_| CallError::Late("connect".to_owned()))??;
        let api = Self::over(Connection::new(channel, None));
        api.probe(get(path)).await?.accepted().map(drop)
    }

    /// Returns true if the server's `/readyz` reports success.
    ///
    /// # Errors
    /// The server does not respond. A rejected request is not an error: it counts as not ready.
    #[boxed]
    pub async fn is_ready(&self) -> Result<bool, CallError> {
        Ok(self.failed_checks("/readyz").await?.is_none())
    }

    /// Asks a health endpoint such as `/readyz`. Returns `None` if it reports success, and otherwise the names of the checks
    /// that fail. The list is empty if the answer names none.
    ///
    /// # Errors
    /// The server does not answer.
    #[boxed]
    pub async fn failed_checks(&self, path: &str) -> Result<Option<Vec<String>>, CallError> {
        let answer = self.probe(get(path)).await?;
        Ok((answer.status != StatusCode::OK).then(|| failed_checks(&answer.text)))
    }

    /// Connects without verifying the server, and without credentials. That suits a controller manager or a scheduler, which creates a
    /// certificate of its own when it starts, and a probe that only asks whether a server is ready.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn open_anonymous(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: IpAddr,
    ) -> Result<Self, CallError> {
        Self::open(stream, address, &Credentials::none()?).await
    }

    /// Returns true if a controller manager or a scheduler reaches its API server.
    ///
    /// The component has the API server authorise every request for a protected path. It answers 403 to an anonymous client if
    /// that works, and 500 or nothing if it does not. Its `/healthz` succeeds in both cases.
    #[boxed]
    pub async fn reaches_api_server(&self) -> bool {
        let answer = timeout(OPEN_TIMEOUT, self.probe(get("/metrics/slis"))).await;
        matches!(answer, Ok(Ok(it)) if !it.status.is_server_error())
    }

    /// Returns true unless `/readyz` reports a server error. A server that rejects the client counts as ready, so this needs no
    /// credentials.
    ///
    /// # Errors
    /// The server does not answer.
    #[boxed]
    pub async fn is_ready_or_refuses(&self) -> Result<bool, CallError> {
        Ok(!self.probe(get("/readyz")).await?.status.is_server_error())
    }

    /// Returns true if a controller manager leads and has started all its controllers. It then adds a health check for each.
    #[boxed]
    pub async fn runs_controllers(&self) -> bool {
        let Ok(answer) = self.probe(get("/healthz?verbose")).await else { return false };
        let text = String::from_utf8_lossy(&answer.text);
        text.lines().any(|line| line.starts_with("[+]") && line.contains("controller"))
    }

    /// Returns the server's version, such as `1.34.4`.
    ///
    /// # Errors
    /// The request fails, or the response has no version.
    #[boxed]
    pub async fn version(&self) -> Result<String, CallError> {
        let answer = self.send(get("/version")).await?;
        let info: Info = answer.called("read the API server's version").parse()?;
        Ok(info.git_version.trim_start_matches('v').to_owned())
    }

    /// Returns the samples of one of the server's metrics, each as a line of the Prometheus text format.
    ///
    /// # Errors
    /// The request fails or is rejected.
    #[boxed]
    pub async fn metric(&self, name: &str) -> Result<Vec<String>, CallError> {
        let answer = self.send(get("/metrics")).await?;
        let answer = answer.called("read the API server's metrics").accepted()?;
        let text = String::from_utf8_lossy(&answer.text);
        Ok(text.lines().filter(|it| it.starts_with(name)).map(str::to_owned).collect())
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    address: IpAddr,
    credentials: &Credentials,
) -> Result<Channel, CallError> {
    let opened = timeout(OPEN_TIMEOUT, Channel::open(stream, address, credentials)).await;
    Ok(opened.map_err(|_| CallError::Late("connect".to_owned()))??)
}

/// Returns the names of the checks of a kubelet's `/healthz` that fail, or `None` if the kubelet does not answer.
pub async fn kubelet_failed_checks(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Option<Vec<String>> {
    let answer = timeout(PROBE_TIMEOUT, crate::plain::get(stream, "/healthz", MAX_RESPONSE_BYTES))
        .await
        .ok()??;
    Some(failed_checks(&answer))
}

/// Parses lines such as `[-]etcd failed: reason withheld`.
fn failed_checks(answer: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(answer);
    let names = text.lines().filter_map(|it| it.strip_prefix("[-]")?.split(' ').next());
    names.map(str::to_owned).collect()
}
