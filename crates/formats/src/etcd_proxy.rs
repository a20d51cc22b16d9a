//! The settings and the status of the proxy between an API server and etcd (ADR 0028).
//!
//! An update of the provider leaves the proxy's process running, so both sides ignore fields that they do not know.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The DNS name in the server certificate of every member, and the file name of the proxy's socket. etcd's client verifies a server
/// behind a Unix socket against the socket's file name.
pub const SERVER_NAME: &str = "etcd-member";

/// The file name of the socket on which the proxy sends its [`Status`].
pub const STATUS_SOCKET: &str = "status.sock";

/// The proxy's settings file. The provider writes it, and the proxy rereads it while it runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The client addresses of the members, the preferred one first.
    pub members: Vec<SocketAddr>,
    /// The files with which the proxy checks the members: CA certificates, client certificate and key.
    pub credentials: [String; 3],
    /// The digest of the installed agent.
    pub agent: String,
}

/// The state of a running proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The value of [`Settings::agent`] when the process started.
    pub agent: String,
    /// The latest value of [`Settings::members`] that the process has read.
    pub configured: Vec<SocketAddr>,
    /// The members that the proxy uses. They differ from the configured ones once etcd has reported others.
    pub members: Vec<Member>,
    /// True if a TLS handshake through the proxy's own socket has succeeded.
    pub has_forwarded: bool,
    /// The number of connections that the process has closed to move them away from a failure.
    pub cut: u64,
}

/// The proxy's view of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The member's client address.
    pub address: SocketAddr,
    /// The result of the latest TLS handshake for [`SERVER_NAME`], or `None` before the first one has ended.
    pub handshake: Option<Result<(), String>>,
    /// True if the member answers reads that need the quorum.
    pub is_passing: bool,
    /// The number of connections that the proxy forwards to the member.
    pub connections: usize,
}

impl Status {
    /// Returns true if an API server can reach every member through the proxy.
    pub fn is_proven(&self) -> bool {
        self.has_forwarded && self.members.iter().all(|it| it.handshake == Some(Ok(())))
    }

    /// Returns true if the proxy is proven, or if a member has failed its handshake.
    pub fn has_verdict(&self) -> bool {
        self.is_proven() || self.members.iter().any(|it| matches!(it.handshake, Some(Err(_))))
    }

    /// Lists the members that pass their checks.
    pub fn passing(&self) -> Vec<SocketAddr> {
        self.members.iter().filter(|it| it.is_passing).map(|it| it.address).collect()
    }
}
