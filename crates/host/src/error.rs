//! Errors of calls to a host, classified by how the caller must react.

use std::error::Error;

use super::{ConnectError, HostName};

/// The underlying error of a failed connection, for any transport.
pub type Cause = Box<dyn Error + Send + Sync>;

/// A failed call to a host.
///
/// # Caveats
/// An error never means that something is absent from the host. Only a successful answer can show that.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The call never reached the host, so trying again is safe.
    #[error("{host}: cannot be reached")]
    Unreachable {
        /// The host.
        host: HostName,
        /// The underlying connection error.
        source: Cause,
    },
    /// The call ran and was refused or failed: trying again gives the same answer.
    #[error("{host}: cannot {call}: {reason}")]
    Failed {
        /// The host.
        host: HostName,
        /// The operation, in the imperative and without secrets: "put /etc/etcd.conf".
        call: String,
        /// The reason that the host reported.
        reason: String,
    },
    /// The call ran and found that the content of a snapshot is damaged, as opposed to a full disk or a failed download.
    #[error("{host}: cannot {call}: {reason}")]
    Damaged {
        /// The host.
        host: HostName,
        /// The operation, in the imperative.
        call: String,
        /// The damage that the host reported.
        reason: String,
    },
    /// The call may have run: the connection broke during it, or the server returned an error that leaves its effect uncertain. Observe
    /// the host before doing anything else.
    #[error("{host}: could not confirm the request to {call}")]
    Interrupted {
        /// The host.
        host: HostName,
        /// The operation, in the imperative and without secrets.
        call: String,
        /// The connection error, or the error that the server returned.
        source: Cause,
    },
}

/// The message for a host whose disk is full.
pub(crate) const DISK_FULL: &str = "its disk is full: free space there";

/// Returns the cause and the remedy if the text of a failed write blames the disk. The C libraries word these errors differently.
pub(crate) fn disk_trouble(text: &str) -> Option<&'static str> {
    let text = text.to_lowercase();
    if text.contains("no space left on device") || text.contains("quota exceeded") {
        Some(DISK_FULL)
    } else if text.contains("read-only file system") {
        Some("its disk is read-only: look for disk errors with `dmesg` there")
    } else {
        None
    }
}

impl HostError {
    /// Returns the name of the host on which the call failed.
    pub fn host(&self) -> &HostName {
        match self {
            Self::Unreachable { host, .. }
            | Self::Failed { host, .. }
            | Self::Damaged { host, .. }
            | Self::Interrupted { host, .. } => host,
        }
    }

    /// Returns true if a retry may succeed. After an interrupted call, observe the host again before retrying.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { source, .. } => {
                source.downcast_ref().is_none_or(ConnectError::is_transient)
            }
            Self::Failed { .. } | Self::Damaged { .. } => false,
            Self::Interrupted { .. } => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn check(error: &HostError, text: &str, source: Option<&str>) {
        assert_eq!(error.to_string(), text);
        assert_eq!(error.source().map(ToString::to_string).as_deref(), source);
        assert_eq!(error.host().as_str(), "b");
    }

    #[test]
    fn names_host_without_cause() {
        let host: HostName = "b".parse().unwrap();
        let cause = || io::Error::other("connection reset").into();
        let call = "start etcd.service".to_owned();
        check(
            &HostError::Unreachable { host: host.clone(), source: cause() },
            "b: cannot be reached",
            Some("connection reset"),
        );
        check(
            &HostError::Failed {
                host: host.clone(),
                call: call.clone(),
                reason: "no such unit".to_owned(),
            },
            "b: cannot start etcd.service: no such unit",
            None,
        );
        check(
            &HostError::Interrupted { host, call, source: cause() },
            "b: could not confirm the request to start etcd.service",
            Some("connection reset"),
        );
    }

    #[test]
    fn stops_after_refused_login() {
        let check = |source: Cause, expected| {
            let error = HostError::Unreachable { host: "b".parse().unwrap(), source };
            assert_eq!(error.is_transient(), expected, "{error:?}");
        };
        check(Box::new(ConnectError::Refused("its key has changed".into())), false);
        check(Box::new(ConnectError::NoAnswer("no answer".into())), true);
        check(io::Error::other("reset").into(), true);
    }
}
