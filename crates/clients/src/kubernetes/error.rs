//! The failures of requests to an API server.

use http::StatusCode;
use kube_client::core::{Status, request};

use super::OpenError;

/// The failure of a request to an API server.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The connection could not be established.
    #[error("cannot connect")]
    Open(#[from] OpenError),
    /// The server responded with an unexpected HTTP status.
    #[error("cannot {call}: {status}: {reported}")]
    Status {
        /// The operation, as an imperative phrase.
        call: String,
        status: StatusCode,
        /// The server's error message, or the beginning of the response body.
        reported: String,
        /// The machine-readable causes in the details of the answer, such as `NamespaceTerminating`.
        causes: Vec<String>,
    },
    /// The request was not sent, for example because a name has a slash.
    #[error("cannot send the request")]
    Invalid(#[from] request::Error),
    /// The connection broke, or the response was malformed.
    #[error("cannot {0}: the connection broke")]
    Broken(String, #[source] Box<dyn std::error::Error + Send + Sync>),
    /// The request timed out. It may still have taken effect.
    #[error("cannot {0}: the request timed out")]
    Late(String),
}

impl CallError {
    /// Converts an error of kube-rs.
    pub(super) fn of(call: &str, error: kube_client::Error) -> Self {
        let call = call.to_owned();
        match error {
            kube_client::Error::Api(it) => {
                let status = StatusCode::from_u16(it.code);
                Self::rejected(call, status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), *it)
            }
            // These two would show their cause twice.
            kube_client::Error::HyperError(cause) => Self::Broken(call, cause.into()),
            kube_client::Error::Service(cause) => Self::Broken(call, cause),
            other => Self::Broken(call, other.into()),
        }
    }

    pub(super) fn rejected(call: String, status: StatusCode, rejection: Status) -> Self {
        let causes = rejection.details.map(|it| it.causes).unwrap_or_default();
        // For a refused eviction, only the details name the budget.
        let budgets = causes.iter().filter(|it| it.reason == "DisruptionBudget");
        let reported = budgets.fold(rejection.message, |text, it| format!("{text} {}", it.message));
        let causes = causes.into_iter().map(|it| it.reason).collect();
        Self::Status { call, status, reported, causes }
    }

    /// Returns the HTTP status, if the server responded.
    pub fn status(&self) -> Option<u16> {
        if let Self::Status { status, .. } = self { Some(status.as_u16()) } else { None }
    }

    /// Returns the API server's message if it reports an internal error, as it does for data that it cannot read.
    pub fn internal_error(&self) -> Option<&str> {
        match self {
            Self::Status { status: StatusCode::INTERNAL_SERVER_ERROR, reported, .. } => {
                Some(reported)
            }
            _ => None,
        }
    }

    /// Returns the API server's message if it has refused the request, so that sending it again now would not help. That includes
    /// a webhook that cannot be called, and a request that exceeded the server's own timeout.
    pub fn refusal(&self) -> Option<&str> {
        let Self::Status { status, reported, .. } = self else { return None };
        // A webhook chooses the status of its denial, and one that cannot be called causes status 500.
        let is_from_admission = names_admission(reported);
        let may_pass = [
            StatusCode::UNAUTHORIZED,
            StatusCode::CONFLICT,
            StatusCode::GONE,
            StatusCode::TOO_MANY_REQUESTS,
        ];
        let is_rejected = status.is_client_error() && !may_pass.contains(status);
        if is_from_admission || is_rejected || *status == StatusCode::GATEWAY_TIMEOUT {
            return Some(reported);
        }
        None
    }
}

/// The phrases with which an API server reports a webhook or an admission policy. No status code or reason tells them from other errors.
/// Each has a space, so the name of an object cannot match.
const ADMISSION_PHRASES: [&str; 3] =
    ["admission webhook \"", "failed calling webhook", " denied request"];

/// Returns true if an API server's message names a webhook or an admission policy. Those are objects in the cluster, and no setting of
/// the API server.
pub fn names_admission(message: &str) -> bool {
    ADMISSION_PHRASES.iter().any(|it| message.contains(it))
}

/// Returns true if the text of a [`CallError`] shows a write that a webhook or a policy has refused, or that a webhook may have delayed
/// beyond the API server's timeout.
pub fn is_blocked_write(error: &str) -> bool {
    names_admission(error) || error.contains(&StatusCode::GATEWAY_TIMEOUT.to_string())
}
