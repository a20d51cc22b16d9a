//! The versions of the installed programs and the features that they support. Configuration files are rendered for the installed
//! version.

use std::fmt;

use crate::load_balancer::desired::engine::Engine;
use crate::load_balancer::desired::{Desired, Protocol};

/// The major, minor and patch version of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u16, u16, u16);

/// The program versions on a host. A version is `None` if the program is not installed, or was not installed from a package.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The HAProxy version.
    pub haproxy: Option<Version>,
    /// The Nginx version.
    pub nginx: Option<Version>,
    /// The keepalived version.
    pub keepalived: Option<Version>,
}

/// The first release that supports each feature, according to HAProxy's `doc/configuration.txt`, keepalived's
/// `vrrp/vrrp_parser.c`, and Nginx's `docs/xml/nginx/changes.xml`.
mod since {
    use super::Version;

    /// `mworker-max-reloads`.
    pub(super) const MAX_RELOADS: Version = Version(2, 0, 0);
    /// `http-check send`.
    pub(super) const CHECK_SEND: Version = Version(2, 2, 0);
    /// `proxy_socket_keepalive`.
    pub(super) const SOCKET_KEEPALIVE: Version = Version(1, 15, 6);
    /// `track_file` in place of `vrrp_track_file`.
    pub(super) const TRACK_FILE: Version = Version(2, 1, 0);
    /// `unicast_fault_no_peer`.
    pub(super) const FAULT_NO_PEER: Version = Version(2, 2, 5);
}

impl Version {
    /// Parses a package version. For example, `1:2.2.7-1+b2` gives 2.2.7.
    pub fn of_package(text: &str) -> Option<Self> {
        let text = text.split_once(':').map_or(text, |(_, it)| it);
        let mut numbers = text.split(['-', '+', '~']).next()?.split('.').map(|it| it.parse().ok());
        let (major, minor) = (numbers.next()??, numbers.next()??);
        Some(Self(major, minor, numbers.next().flatten().unwrap_or_default()))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(major, minor, patch) = self;
        match patch {
            0 => write!(f, "{major}.{minor}"),
            _ => write!(f, "{major}.{minor}.{patch}"),
        }
    }
}

impl Versions {
    /// Returns true if keepalived supports `unicast_fault_no_peer`, or its version is unknown. Older versions log an unknown keyword.
    pub(crate) fn supports_fault_no_peer(self) -> bool {
        self.keepalived.is_none_or(|it| since::FAULT_NO_PEER <= it)
    }

    /// Returns the keyword with which keepalived declares a tracked file.
    pub(crate) fn file_tracker(self) -> &'static str {
        let is_old = self.keepalived.is_some_and(|it| it < since::TRACK_FILE);
        if is_old { "vrrp_track_file" } else { "track_file" }
    }

    /// Returns the installed and the minimum version if the proxy is too old for this spec.
    pub(crate) fn outdated(self, desired: &Desired) -> Option<(Version, Version)> {
        let (found, least) = match (desired.engine, &desired.check.protocol) {
            (Engine::Haproxy, Protocol::Https { .. }) => (self.haproxy, since::CHECK_SEND),
            (Engine::Haproxy, Protocol::Tcp) => (self.haproxy, since::MAX_RELOADS),
            (Engine::Nginx, _) => (self.nginx, since::SOCKET_KEEPALIVE),
        };
        found.filter(|it| *it < least).map(|it| (it, least))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load_balancer::tests::samples::spec;
    use crate::load_balancer::tests::tables::{observed, reported};
    use crate::load_balancer::{Check, Node, Spec, next};

    fn version(text: &str) -> Option<String> {
        Version::of_package(text).map(|it| it.to_string())
    }

    #[test]
    fn reads_versions_of_packages() {
        for (text, expected) in [
            ("2.4.0-1", "2.4"),
            ("2.6.12-1+deb12u1", "2.6.12"),
            ("1:2.4.22-3.el9", "2.4.22"),
            ("1:2.2.7-1+b2", "2.2.7"),
            ("1.8.27-5.el8", "1.8.27"),
            ("10.0~dev3-1", "10.0"),
        ] {
            assert_eq!(version(text).as_deref(), Some(expected), "{text}");
        }
        for text in ["", "2", "unknown", "x.2"] {
            assert_eq!(version(text), None, "{text}");
        }
    }

    #[test]
    fn knows_features_of_distributions() {
        // Debian 11 to 14, Ubuntu 22.04 and 24.04, RHEL 8 to 10.
        for (keepalived, expected) in [
            ("1:2.2.4-0.2build1", false),
            ("1:2.2.8-1build2", true),
            ("2.1.5-10.el8", false),
            ("2.2.8-6.el9", true),
        ] {
            let it =
                Versions { keepalived: Version::of_package(keepalived), ..Versions::default() };
            assert_eq!(it.supports_fault_no_peer(), expected, "{keepalived}");
        }
        assert!(Versions::default().supports_fault_no_peer());
    }

    #[test]
    fn refuses_old_haproxy() {
        let check = |spec: Spec, version: &str, expected: &str| {
            let it = Desired::new(spec).unwrap();
            // The packages have just been installed.
            let mut seen =
                observed(&it, "lb1 unfinished, unconfigured; lb2 unfinished, unconfigured");
            for node in seen.nodes.values_mut() {
                let Node::Seen(facts) = node else { panic!() };
                facts.versions.haproxy = Version::of_package(version);
            }
            let found = reported(next(&it, &seen));
            assert!(found.starts_with(expected), "{version}: {found}");
        };
        let refused = "refuse nodes[\"lb1\"]: lb1 has HAProxy 1.8.27, but this load balancer needs";
        check(spec(), "1.8.27-5.el8", &format!("{refused} 2.2 or newer"));
        check(spec(), "2.2.9-2+deb11u6", "validate and write the configuration on lb1");
        let tcp = || Spec { check: Check { protocol: Protocol::Tcp, ..spec().check }, ..spec() };
        check(tcp(), "1.8.27-5.el8", &format!("{refused} 2.0 or newer"));
        check(tcp(), "2.0.13-2ubuntu0.5", "validate and write the configuration on lb1");
    }
}
