//! The API of Kubernetes, as far as a control plane and its nodes need it: one connection to one API server, over any stream.
//!
//! Nothing is repeated here: what a lost answer has done shows when it is checked again.

mod binding;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
mod lease;
mod objects;
mod secrets;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::Service as _;

use self::binding::Existing;
pub use self::binding::{Binding, NameError, Subject};
pub use self::lease::Lease;
pub use self::objects::Request;
use super::body;
pub use super::etcd::{Channel, Credentials, OpenError};

/// An API server gives up a request after 60 s; what is asked here takes milliseconds.
const LIMIT: Duration = Duration::from_secs(10);
/// For the handshake, on a host that is reached already.
const OPEN_LIMIT: Duration = Duration::from_secs(5);
/// Of an answer: a page of objects without their content, each with the most annotations.
const MOST: usize = 32 << 20;
/// Of what is reported of one that was refused.
const MOST_QUOTED: usize = 500;

/// A connection to one API server.
#[derive(Clone, Debug)]
pub struct Api(Channel);

/// Why an API server did not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// There is no connection.
    #[error("cannot connect")]
    Open(#[from] OpenError),
    /// It has answered with another status than one that has a meaning here.
    #[error("cannot {call}: {status}: {reported}")]
    Status {
        /// In the imperative.
        call: String,
        /// Of HTTP.
        status: StatusCode,
        /// The beginning of what it printed.
        reported: String,
    },
    /// The connection broke, or it speaks something else.
    #[error("cannot {0}: the connection broke")]
    Broken(String, #[source] Box<dyn std::error::Error + Send + Sync>),
    /// No answer in time: it may have happened.
    #[error("cannot {0}: no answer in time")]
    Late(String),
}

/// What an API server has answered.
pub(super) struct Answer {
    status: StatusCode,
    date: Option<String>,
    text: Vec<u8>,
}

impl Api {
    /// Speaks to the server that proves to have this address.
    ///
    /// # Errors
    /// It is not there, or not who it should be.
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: IpAddr,
        credentials: &Credentials,
    ) -> Result<Self, CallError> {
        let opened = timeout(OPEN_LIMIT, Channel::open(stream, address, credentials)).await;
        Ok(Self(opened.map_err(|_| CallError::Late("connect".to_owned()))??))
    }

    /// Whether it is ready, by its own word.
    ///
    /// # Errors
    /// It does not answer. One that refuses is not ready for us.
    pub async fn is_ready(&self) -> Result<bool, CallError> {
        Ok(self.failed_checks("/readyz").await?.is_none())
    }

    /// Asks a health endpoint such as `/readyz`. Returns `None` if it reports success, and otherwise the names of the checks
    /// that fail. The list is empty if the answer names none.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn failed_checks(&self, path: &str) -> Result<Option<Vec<String>>, CallError> {
        let answer = self.ask(Method::GET, path, None).await?;
        Ok((answer.status != StatusCode::OK).then(|| failed_checks(&answer.text)))
    }

    /// Connects to a controller manager or a scheduler. Each creates a certificate of its own when it starts, so the server is
    /// not verified and no credentials are sent.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn open_controller(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: IpAddr,
    ) -> Result<Self, CallError> {
        Self::open(stream, address, &Credentials::none()?).await
    }

    /// Returns true if a controller manager or a scheduler reaches its API server.
    ///
    /// The component has the API server authorise every request for a protected path. It answers 403 to an anonymous client if
    /// that works, and 500 or nothing if it does not. Its `/healthz` succeeds in both cases.
    pub async fn reaches_api_server(&self) -> bool {
        let answer = timeout(OPEN_LIMIT, self.ask(Method::GET, "/metrics/slis", None)).await;
        matches!(answer, Ok(Ok(it)) if !it.status.is_server_error())
    }

    /// What it runs, as `1.34.4`.
    ///
    /// # Errors
    /// It was refused, or what was answered names no version.
    pub async fn version(&self) -> Result<String, CallError> {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Info {
            git_version: String,
        }
        let call = || "ask for its version".to_owned();
        let answer = self.ask(Method::GET, "/version", None).await?;
        if answer.status != StatusCode::OK {
            return Err(answer.refused(call()));
        }
        let info: Info = serde_json::from_slice(&answer.text)
            .map_err(|err| CallError::Broken(call(), err.into()))?;
        Ok(info.git_version.trim_start_matches('v').to_owned())
    }

    /// Whether a binding is there. Who may not look at it is not bound by it either.
    ///
    /// # Errors
    /// Neither yes nor no was answered.
    pub async fn has(&self, binding: &Binding) -> Result<bool, CallError> {
        let call = format!("inspect the binding {}", binding.name());
        let answer = self.ask(Method::GET, &binding.path(), None).await?;
        match answer.status {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND | StatusCode::FORBIDDEN => Ok(false),
            _ => Err(answer.refused(call)),
        }
    }

    /// Makes a binding, or adds to it whom it is for. False: it was there.
    ///
    /// # Errors
    /// It was refused, gives another role, or the answer was lost.
    pub async fn bind(&self, binding: &Binding) -> Result<bool, CallError> {
        let call = || format!("make the binding {}", binding.name());
        let body = Some(binding.object());
        let answer = self.ask(Method::POST, Binding::COLLECTION, body).await?;
        match answer.status {
            StatusCode::CREATED => return Ok(true),
            StatusCode::CONFLICT => {}
            _ => return Err(answer.refused(call())),
        }
        let existing = self.ask(Method::GET, &binding.path(), None).await?;
        if existing.status != StatusCode::OK {
            return Err(existing.refused(call()));
        }
        match binding.compare(&existing.text) {
            Existing::Whole => Ok(false),
            Existing::Lacks(object) => {
                let answer = self.ask(Method::PUT, &binding.path(), Some(object)).await?;
                let is_done = answer.status == StatusCode::OK;
                if is_done { Ok(true) } else { Err(answer.refused(call())) }
            }
            Existing::OtherRole => {
                let reported = "it gives another role: delete it, and apply again".to_owned();
                Err(CallError::Status { call: call(), status: StatusCode::CONFLICT, reported })
            }
        }
    }

    async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<Answer, CallError> {
        let call = format!("{method} {path}");
        timeout(LIMIT, self.exchange(&call, method, path, body))
            .await
            .unwrap_or(Err(CallError::Late(call)))
    }

    async fn exchange(
        &self,
        call: &str,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<Answer, CallError> {
        let broken =
            |err: Box<dyn std::error::Error + Send + Sync>| CallError::Broken(call.to_owned(), err);
        let media = if path.ends_with(objects::APPLY) {
            "application/apply-patch+yaml"
        } else if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let request = http::Request::builder()
            .method(method)
            .uri(format!("https://kubernetes{path}"))
            .header(CONTENT_TYPE, media)
            .header(http::header::ACCEPT, secrets::accepted(path))
            .body(body.map_or_else(Body::empty, Body::new))
            .map_err(|err| broken(Box::new(err)))?;
        let mut channel = self.0.clone();
        std::future::poll_fn(|it| channel.poll_ready(it))
            .await
            .map_err(|err| broken(Box::new(err)))?;
        let response = channel.call(request).await.map_err(|err| broken(Box::new(err)))?;
        let status = response.status();
        let date = response.headers().get(http::header::DATE);
        let date = date.and_then(|it| it.to_str().ok()).map(str::to_owned);
        let text = body::whole(response.into_body(), MOST).await;
        let text = text.ok_or_else(|| broken("the answer has no end".into()))?;
        Ok(Answer { status, date, text })
    }
}

/// Returns the names of the checks of a kubelet's `/healthz` that fail, or `None` if the kubelet does not answer.
pub async fn kubelet_failed_checks(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Option<Vec<String>> {
    let answer = timeout(LIMIT, crate::plain::get(stream, "/healthz", MOST)).await.ok()??;
    Some(failed_checks(&answer))
}

/// Parses lines such as `[-]etcd failed: reason withheld`.
fn failed_checks(answer: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(answer);
    let names = text.lines().filter_map(|it| it.strip_prefix("[-]")?.split(' ').next());
    names.map(str::to_owned).collect()
}

impl Answer {
    fn refused(self, call: String) -> CallError {
        let text = String::from_utf8_lossy(&self.text);
        let reported = text.chars().take(MOST_QUOTED).collect();
        CallError::Status { call, status: self.status, reported }
    }
}
