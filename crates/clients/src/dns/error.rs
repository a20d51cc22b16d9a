//! Errors of DNS queries and updates.

use std::fmt;
use std::io;
use std::time::Duration;

use hickory_proto::ProtoError;

use super::Server;

/// Failure of a request to one server.
///
/// # Caveats
/// No error means that a record is absent. Only an answer can show that.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    /// The name of the server cannot be resolved.
    #[error("cannot resolve the server's name")]
    Unresolved(#[source] io::Error),
    /// The message could not be sent, or nothing listens at the address.
    #[error("the server is unreachable")]
    Unreachable(#[source] io::Error),
    /// No answer came in time.
    #[error("no response within {0:?}")]
    NoAnswer(Duration),
    /// The connection broke before the answer.
    #[error("the connection was lost before the server responded")]
    Broken(#[source] io::Error),
    /// The response cannot be parsed, or does not match the request.
    #[error("the response is malformed")]
    Malformed,
    /// The request cannot be encoded.
    #[error("cannot encode the DNS message")]
    Unsendable(#[source] ProtoError),
    /// The answer is unsigned, so anybody may have sent it.
    #[error("the response is not signed, although the request was")]
    Unsigned,
    /// The signature was made with another key, or for another answer.
    #[error("the response has an invalid signature")]
    BadSignature,
    /// The signing time is too far from the local clock, by this many seconds.
    #[error("the response's signing time differs from this machine's clock by {0} seconds")]
    Stale(u64),
    /// The server returned an error code.
    #[error("the server returned {0}")]
    Answered(Code),
    /// The server is not authoritative for the zone, and only relays the answers of others.
    #[error("the server is not authoritative for the zone")]
    NotAuthoritative,
}

/// An error code in a DNS response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// FORMERR, 1.
    FormErr,
    /// SERVFAIL, 2.
    ServFail,
    /// NXDOMAIN, 3, in a response where it does not simply mean an absent name.
    NxDomain,
    /// NOTIMP, 4.
    NotImp,
    /// REFUSED, 5.
    Refused,
    /// NOTAUTH, 9.
    NotAuth,
    /// NOTZONE, 10.
    NotZone,
    /// BADSIG, 16 of TSIG.
    BadSig,
    /// BADKEY, 17 of TSIG.
    BadKey,
    /// BADTIME, 18 of TSIG.
    BadTime {
        /// Seconds by which the server's clock is ahead of the local clock, if the server reports its time.
        ahead: Option<i64>,
    },
    /// Any other code.
    Other(u16),
}

impl DnsError {
    /// Returns true if the server certainly changed nothing, and a retry would fail in the same way.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::Answered(code) => *code != Code::ServFail,
            Self::NotAuthoritative | Self::Unsendable(_) => true,
            _ => false,
        }
    }

    /// Returns true if the server may have executed the request in spite of the error.
    pub fn may_have_run(&self) -> bool {
        !self.is_refusal() && !matches!(self, Self::Unresolved(_) | Self::Unreachable(_))
    }
}

/// Failure of a request on all servers that were tried.
#[derive(Debug, Default)]
pub struct Failed {
    /// The most recent error of each server.
    pub errors: Vec<(Server, DnsError)>,
}

impl Failed {
    pub(super) fn note(&mut self, server: &Server, error: DnsError) {
        self.errors.retain(|(it, _)| it != server);
        self.errors.push((server.clone(), error));
    }

    /// Returns true if a retry may succeed. If the request may have been executed, query the records before retrying.
    pub fn is_transient(&self) -> bool {
        self.errors.iter().any(|(_, error)| !error.is_refusal())
    }

    /// Returns true if any server may have executed the request.
    pub fn may_have_run(&self) -> bool {
        self.errors.iter().any(|(_, error)| error.may_have_run())
    }
}

impl std::error::Error for Failed {}

/// Lists each server with its error and the full chain of causes.
impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.errors.is_empty() {
            return f.write_str("the timeout expired before any server was contacted");
        }
        for (at, (server, error)) in self.errors.iter().enumerate() {
            let separator = if at == 0 { "" } else { "; " };
            write!(f, "{separator}{server}: {error}")?;
            let mut source = std::error::Error::source(error);
            while let Some(cause) = source {
                write!(f, ": {cause}")?;
                source = cause.source();
            }
        }
        Ok(())
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FormErr => "FORMERR (malformed request)",
            Self::ServFail => "SERVFAIL (internal server failure)",
            Self::NxDomain => "NXDOMAIN (the name does not exist)",
            Self::NotImp => "NOTIMP (this kind of request is not supported)",
            Self::Refused => "REFUSED (the server's policy does not allow the request)",
            Self::NotAuth => {
                "NOTAUTH (not authoritative for the zone, or the key is not authorised)"
            }
            Self::NotZone => "NOTZONE (the name is not in the zone)",
            Self::BadSig => "BADSIG (the signature does not match the server's key)",
            Self::BadKey => "BADKEY (unknown key name or algorithm)",
            Self::BadTime { ahead: Some(ahead) } => {
                return write!(f, "BADTIME (its clock is {ahead} seconds ahead of this machine's)");
            }
            Self::BadTime { ahead: None } => {
                "BADTIME (its clock differs too much from this machine's)"
            }
            Self::Other(code) => return write!(f, "code {code}"),
        })
    }
}
