//! What all ways to an agent have in common.

use std::fmt;

use tokio::io::{AsyncRead, AsyncWrite};

use super::Cause;

/// Anything that carries the bytes of an agent.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// What leads to a host in place of SSH or a child process.
pub trait Connector: fmt::Debug + Send + Sync {
    /// The same for all that lead to the same host.
    fn key(&self) -> String;

    /// A new connection.
    ///
    /// # Errors
    /// The host cannot be reached now.
    fn connect(&self) -> Result<Box<dyn Stream>, ConnectError>;

    /// The key that the host proves to have, if it has one.
    fn host_key(&self) -> Option<String>;
}

/// Why there is no connection. Nothing was asked of the agent yet, so nothing happened on the host.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No server answers: the network, a time limit, a host that stalls or boots. Worth trying again.
    #[error(transparent)]
    NoAnswer(Cause),
    /// A server answers and lets no client in now: the host boots, or sshd has shut us out. Worth trying again, with pauses.
    #[error(transparent)]
    Closed(Cause),
    /// The login is denied. While a host is set up, its user or the key may still be missing; later it stays like this.
    #[error(transparent)]
    Denied(Cause),
    /// A server answers, and this does not work: host key, sudo, disk. Trying again gives the same.
    #[error(transparent)]
    Refused(Cause),
}

impl ConnectError {
    /// Whether trying again may help, after all the waiting that [`Hosts::connect`](super::Hosts::connect) does.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::NoAnswer(_) | Self::Closed(_))
    }
}
