//! One HTTP request to an API server: its timeout, its repetition after throttling, and its response.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use http::StatusCode;
use http::header::{DATE, RETRY_AFTER};
use kube_client::Client;
use kube_client::client::Body;
use kube_client::core::{Status, request};
use serde::de::DeserializeOwned;
use tokio::select;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tower::service_fn;

use super::connection::Connection;
use super::{Api, CallError};
use crate::body;

/// Timeout of a request. An API server gives up a read after 60 s, and a write after 34 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(65);
/// Timeout of a health probe, which neither throttling nor webhooks delay.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response. It fits one page of object metadata with annotations of the maximum size.
pub(super) const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// Maximum number of characters that an error quotes from a response that is not a `Status` object.
const MAX_QUOTED: usize = 500;

tokio::task_local! {
    static DEADLINE: Instant;
}

/// Runs `work`, whose requests time out at `deadline` at the latest. Each still gets the time of a health probe, so that the work can
/// clean up after its deadline.
pub async fn with_deadline<T>(deadline: Instant, work: impl Future<Output = T>) -> T {
    DEADLINE.scope(deadline, work).await
}

/// Waits for as long as a request that begins now may take.
async fn time_limit() {
    let Ok(deadline) = DEADLINE.try_get() else { return sleep(REQUEST_TIMEOUT).await };
    let until_deadline = async {
        sleep(PROBE_TIMEOUT).await;
        sleep_until(deadline).await;
    };
    let _ = timeout(REQUEST_TIMEOUT, until_deadline).await;
}

/// A request, or the reason why kube-rs could not build it.
pub(super) type Built = Result<http::Request<Vec<u8>>, request::Error>;

/// Builds the request for a path that belongs to no object.
pub(super) fn get(path: &str) -> Built {
    http::Request::get(path).body(Vec::new()).map_err(request::Error::BuildRequest)
}

/// Returns the method and the path of a request.
pub(super) fn describe(request: &http::Request<Vec<u8>>) -> String {
    format!("{} {}", request.method(), request.uri().path())
}

/// An HTTP response of an API server.
pub(super) struct Answer {
    /// The request, as errors name it.
    pub(super) call: String,
    pub(super) status: StatusCode,
    pub(super) date: Option<String>,
    pub(super) retry_after: Option<Duration>,
    pub(super) text: Vec<u8>,
}

impl Api {
    pub(super) fn over(connection: Connection) -> Self {
        let connection = Arc::new(connection);
        let service = service_fn(move |request| {
            let connection = Arc::clone(&connection);
            async move { connection.send(request).await }
        });
        Self(Client::new(service, "default"))
    }

    /// Sends a request. Repeats it while the server throttles it, and returns the last such answer if the time is up.
    #[boxed]
    pub(super) async fn send(&self, request: Built) -> Result<Answer, CallError> {
        let request = request?;
        // A disruption budget refuses an eviction with the same status. The drain decides how long to wait for the budget.
        let may_repeat = !request.uri().path().ends_with("/eviction");
        let mut throttled = None;
        let attempts = async {
            loop {
                let answer = self.exchange(request.clone()).await?;
                let is_throttled = may_repeat && answer.status == StatusCode::TOO_MANY_REQUESTS;
                let Some(pause) = answer.retry_after.filter(|_| is_throttled) else {
                    return Ok(answer);
                };
                throttled = Some(answer);
                sleep(pause).await;
            }
        };
        select! {
            biased;
            answer = attempts => return answer,
            () = time_limit() => {}
        }
        throttled.ok_or_else(|| CallError::Late(describe(&request)))
    }

    /// Sends a request with the timeout of a health probe, and does not repeat it.
    #[boxed]
    pub(super) async fn probe(&self, request: Built) -> Result<Answer, CallError> {
        let request = request?;
        let call = describe(&request);
        timeout(PROBE_TIMEOUT, self.exchange(request)).await.unwrap_or(Err(CallError::Late(call)))
    }

    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, CallError> {
        let call = describe(&request);
        let response = self.0.send(request.map(Body::from)).await;
        let (head, body) = response.map_err(|it| CallError::of(&call, it))?.into_parts();
        let header = |name| head.headers.get(name)?.to_str().ok();
        let seconds = header(RETRY_AFTER).and_then(|it| it.parse::<u64>().ok());
        let Some(text) = body::whole(body, MAX_RESPONSE_BYTES).await else {
            let cause = "the response body is incomplete or too large";
            return Err(CallError::Broken(call, cause.into()));
        };
        Ok(Answer {
            call,
            status: head.status,
            date: header(DATE).map(str::to_owned),
            retry_after: seconds.map(|it| Duration::from_secs(it.max(1))),
            text,
        })
    }
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Api")
    }
}

impl Answer {
    /// Names the request in errors, by a phrase in the imperative.
    pub(super) fn called(self, call: impl Into<String>) -> Self {
        Self { call: call.into(), ..self }
    }

    /// Turns a rejection into an error.
    pub(super) fn accepted(self) -> Result<Self, CallError> {
        if self.status.is_success() {
            return Ok(self);
        }
        let parsed = serde_json::from_slice::<Status>(&self.text).ok();
        let rejection = parsed.filter(|it| !it.message.is_empty()).unwrap_or_else(|| {
            let text = String::from_utf8_lossy(&self.text);
            Status { message: text.trim().chars().take(MAX_QUOTED).collect(), ..Status::default() }
        });
        Err(CallError::rejected(self.call, self.status, rejection))
    }

    /// Reads the body of an accepted request. `Client::request` would log a body that it cannot parse, which may be a Secret.
    pub(super) fn parse<T: DeserializeOwned>(self) -> Result<T, CallError> {
        let Self { call, status, text, .. } = self.accepted()?;
        serde_json::from_slice(&text).map_err(|error| {
            let reported = format!("cannot parse the response: {error}");
            CallError::Status { call, status, reported, causes: Vec::new() }
        })
    }

    /// Reads the body like [`Self::parse`]. Returns `None` if the object does not exist.
    pub(super) fn parse_found<T: DeserializeOwned>(self) -> Result<Option<T>, CallError> {
        if self.status == StatusCode::NOT_FOUND { Ok(None) } else { self.parse().map(Some) }
    }
}
