//! The binaries that can lead clients to API servers.

use std::fmt;

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// It checks backends itself, and takes them in and out while it runs.
    Haproxy,
    /// With its stream module. The agent checks the backends for it.
    Nginx,
}

impl Engine {
    /// What a load balancer may have run with before.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::Haproxy => Self::Nginx,
            Self::Nginx => Self::Haproxy,
        }
    }

    /// Its binary in `/usr/sbin`, and the beginning of its unit's name.
    pub fn program(self) -> &'static str {
        match self {
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
        }
    }

    /// The name of its configuration.
    pub(super) fn config(self) -> &'static str {
        match self {
            Self::Haproxy => "haproxy.cfg",
            Self::Nginx => "nginx.conf",
        }
    }
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Haproxy => "HAProxy",
            Self::Nginx => "Nginx",
        })
    }
}
