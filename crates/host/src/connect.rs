//! Traits and errors that all transports to an agent share.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use super::Cause;

/// A bidirectional byte stream to an agent.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// A custom transport to a host, used instead of SSH or a child process.
pub trait Connector: fmt::Debug + Send + Sync {
    /// Returns an identifier that is equal for all connectors to the same host.
    fn key(&self) -> String;

    /// Opens a new connection.
    ///
    /// # Errors
    /// Fails if the host is currently unreachable.
    fn connect(&self) -> Result<Box<dyn Stream>, ConnectError>;

    /// Returns the host's verified key, if it has one.
    fn host_key(&self) -> Option<String>;
}

/// A failure to connect. No call has been sent to the agent yet, so nothing has changed on the host.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No server answered: the network failed, the attempt timed out, or the host is stalled or booting. A retry may succeed.
    #[error(transparent)]
    NoAnswer(Cause),
    /// The server answered but accepts no login now: the host is booting, or sshd is blocking this client. A retry after a pause may
    /// succeed.
    #[error(transparent)]
    Closed(Cause),
    /// The login was denied. On a host that is still being set up, the user or key may appear later; otherwise the denial is permanent.
    #[error(transparent)]
    Denied(Cause),
    /// The server answered, but there is a permanent problem, for example with the host key, sudo or the disk. A retry would fail too.
    #[error(transparent)]
    Refused(Cause),
}

impl ConnectError {
    /// Returns true if a retry may succeed, even after [`Hosts::connect`](super::Hosts::connect) has finished its own retries.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::NoAnswer(_) | Self::Closed(_))
    }

    /// Returns true if nothing shows that the machine runs. A machine that refuses the connection does.
    pub fn is_silence(&self) -> bool {
        let mut causes =
            std::iter::successors(Some(self as &(dyn Error + 'static)), |it| (*it).source());
        let is_refusal = |cause: &(dyn Error + 'static)| {
            cause
                .downcast_ref::<std::io::Error>()
                .is_some_and(|it| it.kind() == std::io::ErrorKind::ConnectionRefused)
        };
        matches!(self, Self::NoAnswer(_)) && !causes.any(is_refusal)
    }

    /// Splits an SSH error into the login that failed, such as `ops@10.0.0.11`, and the failure. Returns `None` for other errors.
    pub fn login(&self) -> Option<(&str, &(dyn Error + 'static))> {
        let (Self::NoAnswer(cause)
        | Self::Closed(cause)
        | Self::Denied(cause)
        | Self::Refused(cause)) = self;
        // The pool wraps the errors that it repeats from its cache.
        match cause.downcast_ref::<Arc<Self>>() {
            Some(cached) => cached.login(),
            None => super::ssh::hop_of(cause),
        }
    }
}
