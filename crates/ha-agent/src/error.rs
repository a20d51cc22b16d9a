//! The agent's error type and its mapping to gRPC status codes.

use std::error::Error;
use std::fmt::Write as _;
use std::io;

use tonic::Status;

/// The reason why a call was rejected or failed partway.
#[derive(Debug, thiserror::Error)]
pub(super) enum AgentError {
    /// The request is invalid and would be rejected on any host.
    #[error("{0}")]
    Invalid(String),
    /// The host is not in the state that the call needs. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The content of a snapshot is damaged, so an older one may serve instead. Nothing was changed.
    #[error("{0}")]
    Damaged(String),
    /// The operation was attempted, and the operating system returned an error.
    #[error("cannot {doing}")]
    Failed { doing: String, source: io::Error },
    /// The operation failed because the host is shutting down. It may still have taken effect.
    #[error("the host is going down: {0}")]
    GoingDown(String),
    /// The agent is shutting down and did not start the operation.
    #[error("the agent is shutting down")]
    Ending,
}

impl AgentError {
    /// Returns a closure for `map_err` that wraps an I/O error. `doing` completes the message "cannot …".
    pub(super) fn failed<E: Into<io::Error>>(doing: impl Into<String>) -> impl FnOnce(E) -> Self {
        move |source| Self::Failed { doing: doing.into(), source: source.into() }
    }
}

/// Formats an error and all of its sources, separated by colons.
pub(super) fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        // Writing to a string cannot fail.
        let _ = write!(text, ": {error}");
        cause = error.source();
    }
    text
}

impl From<AgentError> for Status {
    fn from(error: AgentError) -> Self {
        let text = chain(&error);
        match error {
            AgentError::Invalid(_) => Self::invalid_argument(text),
            AgentError::Refused(_) => Self::failed_precondition(text),
            AgentError::Damaged(_) => Self::data_loss(text),
            AgentError::Failed { .. } => Self::internal(text),
            // The client treats this code as a connection that was lost during the call.
            AgentError::GoingDown(_) => Self::unavailable(text),
            AgentError::Ending => Self::aborted(text),
        }
    }
}
