//! One HTTP request to an API server: its timeout, its repetition after throttling, and its response.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use http::header::{CONTENT_TYPE, DATE, RETRY_AFTER};
use http::{Method, StatusCode};
use serde::Deserialize;
use tokio::select;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::body::Body;
use tonic::codegen::Service as _;

use super::{Api, CallError, objects, secrets};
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

/// An HTTP response of an API server.
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) date: Option<String>,
    pub(super) retry_after: Option<Duration>,
    pub(super) text: Vec<u8>,
}

/// The body of a rejection.
#[derive(Deserialize)]
struct Status {
    message: String,
    #[serde(default)]
    details: Details,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Details {
    causes: Vec<Cause>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cause {
    reason: String,
    message: String,
}

impl Status {
    /// Returns the message. For a refused eviction, only the details name the budget.
    fn into_message(self) -> String {
        let budgets = self.details.causes.into_iter().filter(|it| it.reason == "DisruptionBudget");
        budgets.fold(self.message, |message, cause| format!("{message} {}", cause.message))
    }
}

impl Api {
    /// Sends a request. Repeats it while the server throttles it, and returns the last such answer if the time is up.
    #[boxed]
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<Answer, CallError> {
        let call = format!("{method} {path}");
        let mut throttled = None;
        let attempts = async {
            loop {
                let answer = self.exchange(&call, method.clone(), path, body.clone()).await?;
                let Some(pause) = answer.pause_before_retry(path) else { return Ok(answer) };
                throttled = Some(answer);
                sleep(pause).await;
            }
        };
        select! {
            biased;
            answer = attempts => return answer,
            () = time_limit() => {}
        }
        throttled.ok_or(CallError::Late(call))
    }

    /// Asks a health endpoint once.
    #[boxed]
    pub(super) async fn probe(&self, path: &str) -> Result<Answer, CallError> {
        self.send_once(&format!("GET {path}"), Method::GET, path, None).await
    }

    /// Sends a request with the timeout of a health probe, and does not repeat it.
    #[boxed]
    pub(super) async fn send_once(
        &self,
        call: &str,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<Answer, CallError> {
        let answer = timeout(PROBE_TIMEOUT, self.exchange(call, method, path, body)).await;
        answer.unwrap_or_else(|_| Err(CallError::Late(call.to_owned())))
    }

    async fn exchange(
        &self,
        call: &str,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<Answer, CallError> {
        Answer::read(call, self.begin(call, method, path, body).await?).await
    }

    /// Sends a request, and returns the response before its body has arrived.
    pub(super) async fn begin(
        &self,
        call: &str,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<http::Response<hyper::body::Incoming>, CallError> {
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
        channel.call(request).await.map_err(|err| broken(Box::new(err)))
    }
}

impl Answer {
    pub(super) async fn read(
        call: &str,
        response: http::Response<hyper::body::Incoming>,
    ) -> Result<Self, CallError> {
        let status = response.status();
        let header = |name| response.headers().get(name)?.to_str().ok();
        let date = header(DATE).map(str::to_owned);
        let seconds = header(RETRY_AFTER).and_then(|it| it.parse::<u64>().ok());
        let retry_after = seconds.map(|it| Duration::from_secs(it.max(1)));
        let text = body::whole(response.into_body(), MAX_RESPONSE_BYTES).await;
        let incomplete = "the response body is incomplete or too large";
        let text = text.ok_or_else(|| CallError::Broken(call.to_owned(), incomplete.into()))?;
        Ok(Self { status, date, retry_after, text })
    }

    /// Returns the pause after which a throttled request is sent again.
    fn pause_before_retry(&self, path: &str) -> Option<Duration> {
        // A disruption budget refuses an eviction with the same status. The drain decides how long to wait for the budget.
        if self.status != StatusCode::TOO_MANY_REQUESTS || path.ends_with("/eviction") {
            return None;
        }
        self.retry_after
    }

    pub(super) fn into_error(self, call: String) -> CallError {
        let reported = match serde_json::from_slice::<Status>(&self.text) {
            Ok(rejection) => rejection.into_message(),
            Err(_) => String::from_utf8_lossy(&self.text).trim().chars().take(MAX_QUOTED).collect(),
        };
        CallError::Status { call, status: self.status, reported }
    }
}
