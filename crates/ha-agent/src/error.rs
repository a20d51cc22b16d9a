//! Why a call came to nothing, and how that is reported to the client.

use std::error::Error;
use std::fmt::Write as _;
use std::io;

use tonic::Status;

/// A call that came to nothing, or stopped on its way.
#[derive(Debug, thiserror::Error)]
pub(super) enum AgentError {
    /// The call makes no sense: it would be refused on every host.
    #[error("{0}")]
    Invalid(String),
    /// The host is not in the state that the call needs. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// It was tried, and the system refused.
    #[error("cannot {doing}")]
    Failed { doing: String, source: io::Error },
    /// The host is going down, so the system refused. It may have happened.
    #[error("the host is going down: {0}")]
    GoingDown(String),
    /// It was not begun.
    #[error("the agent is ending")]
    Ending,
}

impl AgentError {
    /// For `map_err`: what was being done.
    pub(super) fn failed<E: Into<io::Error>>(doing: impl Into<String>) -> impl FnOnce(E) -> Self {
        move |source| Self::Failed { doing: doing.into(), source: source.into() }
    }
}

/// An error with all that led to it.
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
            AgentError::Failed { .. } => Self::internal(text),
            // The client takes it for a connection that was lost partway.
            AgentError::GoingDown(_) => Self::unavailable(text),
            AgentError::Ending => Self::aborted(text),
        }
    }
}
