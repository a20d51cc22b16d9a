//! The desired state of an etcd cluster, in types that cannot hold an invalid spec.

pub(super) mod extra_args;
pub(super) mod timing;
pub(super) mod version;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::ops::Deref;
use std::time::Duration;

use formats::service::Secrets;

use self::extra_args::{Arguments, Environment};
use self::timing::Timing;
use self::version::Version;
use super::refusal::Refusal;
use super::refusal::subject::Subject;
use crate::host::Metrics;
pub use crate::host::Placement;
pub use crate::name::{ClusterName, DirPath, Name, OnDestroy, TextError};

/// The URL at which other members reach a member, such as `https://192.0.2.1:2380`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerUrl(String);

/// The three ports of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// The port for clients.
    pub client: u16,
    /// The port for traffic between members.
    pub peer: u16,
    /// The plain HTTP port for metrics. It listens on loopback or, for a local host, on the host's address.
    pub metrics: u16,
}

/// The name of one of a member's three ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The client port.
    Client,
    /// The peer port.
    Peer,
    /// The metrics port.
    Metrics,
}

/// The user's configuration of a cluster. [`Desired::new`] validates it as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spec {
    /// The cluster name.
    pub name: ClusterName,
    /// The etcd version that all members should run.
    pub version: Version,
    /// The placement of each member, by name.
    pub members: BTreeMap<Name, Placement>,
    /// The ports, which are the same on all members.
    pub ports: Ports,
    /// The data directory. The default in the configuration is `/var/lib/etcd/<name>`.
    pub data_dir: DirPath,
    /// The directory of the write-ahead log. `None` keeps the log inside the data directory.
    pub wal_dir: Option<DirPath>,
    /// The heartbeat interval and election timeout of all members.
    pub timing: Timing,
    /// The database size limit in bytes.
    pub quota: u64,
    /// The retention period for automatic compaction. `None` leaves compaction to clients.
    pub auto_compaction: Option<Duration>,
    /// The rules for defragmentation between applies, or `None` if the hosts need no service for it.
    pub defragmentation: Option<formats::defragmentation::Policy>,
    /// The address on which the metrics port listens in addition to loopback.
    pub metrics: Metrics,
    /// Extra command-line arguments for all members.
    pub arguments: Arguments,
    /// Extra environment variables for all members.
    pub environment: Environment,
    /// Extra environment variables whose values are secret and are not stored.
    pub secrets: Secrets,
    /// Values whose change restarts the members.
    pub restart_triggers: BTreeMap<String, String>,
    /// Members whose machines are gone permanently.
    pub lost_hosts: BTreeSet<Name>,
    /// True if the cluster must not be destroyed.
    pub is_protected: bool,
    /// The treatment of the data when the cluster is destroyed.
    pub on_destroy: OnDestroy,
}

/// A validated [`Spec`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired(Spec);

/// The maximum number of members. More members make a cluster slower without making it safer.
pub const MAX_MEMBERS: usize = 7;

/// The smallest quota that a configuration may set, in bytes. An empty database has 20 KiB, and a quota of 32 KiB is used up
/// after about 30 writes of 100 bytes.
pub const MIN_QUOTA: u64 = 64 << 10;

/// The smallest quota that a stored state may have, in bytes. Earlier versions accepted it, and such a cluster must remain
/// readable, so that its quota can be raised.
pub const MIN_STORED_QUOTA: u64 = 16 << 10;

/// The largest quota that etcd recommends (`server/storage/quota.go`), in bytes.
pub const MAX_QUOTA: u64 = 8 << 30;

impl Desired {
    /// Validates a spec.
    ///
    /// # Errors
    /// Returns every problem found, each with the attribute that causes it.
    pub fn new(spec: Spec) -> Result<Self, Vec<Refusal>> {
        let mut errors = Vec::new();
        if spec.version.lowest().is_none() {
            let error = version::VersionError::Unknown(spec.version);
            errors.push(Refusal::Version(error));
        }
        if spec.members.is_empty() {
            errors.push(Refusal::NoMembers);
        }
        if MAX_MEMBERS < spec.members.len() {
            errors.push(Refusal::TooManyMembers(spec.members.len()));
        }
        let all_local = spec.members.values().all(|it| it.is_local);
        let mut addresses = BTreeMap::new();
        for (name, placement) in &spec.members {
            let at = placement.address;
            if at.is_unspecified() || at.is_multicast() || at.is_loopback() && !all_local {
                errors.push(Refusal::Address { name: name.clone(), address: at });
            } else if let Some(other) = addresses.insert(at, name) {
                let (name, other) = (name.clone(), other.clone());
                errors.push(Refusal::SameAddress { name, other, address: at });
            }
        }
        errors.extend(spec.ports.invalid().map(Refusal::Ports));
        if spec.wal_dir.as_ref() == Some(&spec.data_dir) {
            errors.push(Refusal::WalDir);
        }
        if !(MIN_STORED_QUOTA..=MAX_QUOTA).contains(&spec.quota) {
            errors.push(Refusal::Quota(spec.quota));
        }
        let is_odd = |it: &Duration| it.subsec_nanos() != 0;
        errors.extend(spec.auto_compaction.filter(is_odd).map(Refusal::Compaction));
        for (at, error) in spec.arguments.unknown_to(spec.version.minor) {
            errors.push(Refusal::Argument { subject: Subject::ExtraArgs(at), error });
        }
        if errors.is_empty() { Ok(Self(spec)) } else { Err(errors) }
    }

    /// Returns the peer URL of a member with this placement.
    pub fn peer_url(&self, placement: Placement) -> PeerUrl {
        PeerUrl::new(placement.address, self.ports.peer)
    }
}

impl Deref for Desired {
    type Target = Spec;

    fn deref(&self) -> &Spec {
        &self.0
    }
}

impl Default for Ports {
    /// Returns etcd's registered ports, and the next port for metrics.
    fn default() -> Self {
        Self { client: 2379, peer: 2380, metrics: 2381 }
    }
}

impl Ports {
    /// Returns a port that is 0 or collides with another. Prefers a port that the user set over one that has its default.
    fn invalid(self) -> Option<Port> {
        let all = |it: Self| {
            [(Port::Client, it.client), (Port::Peer, it.peer), (Port::Metrics, it.metrics)]
        };
        let is_unsuitable = |(port, number): (Port, u16)| {
            number == 0 || all(self).iter().any(|it| it.0 != port && it.1 == number)
        };
        let invalid: Vec<_> = all(self).into_iter().filter(|it| is_unsuitable(*it)).collect();
        let chosen = invalid.iter().find(|it| !all(Self::default()).contains(it));
        chosen.or(invalid.last()).map(|(port, _)| *port)
    }
}

impl Port {
    /// Returns the name of the port's attribute in the configuration.
    pub fn attribute(self) -> &'static str {
        match self {
            Self::Client => "client_port",
            Self::Peer => "peer_port",
            Self::Metrics => "metrics_port",
        }
    }
}

impl PeerUrl {
    /// Builds the HTTPS URL for an address and port.
    pub fn new(address: IpAddr, port: u16) -> Self {
        Self(format!("https://{}", std::net::SocketAddr::new(address, port)))
    }

    /// Wraps a URL from etcd's member list. The URL is only compared, so it is not validated.
    pub fn listed(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// Returns the IP address and port of the URL, if it has them.
    pub fn socket(&self) -> Option<std::net::SocketAddr> {
        formats::urls::https_socket(&self.0)
    }

    /// Returns true if the URL's host is this address.
    pub fn is_at(&self, address: IpAddr) -> bool {
        self.socket().is_some_and(|it| it.ip() == address)
    }

    /// Returns the URL as etcd formats it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for PeerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::tests::notation::spec;

    #[test]
    fn brackets_ipv6_peer_url() {
        let url = |it: &str| PeerUrl::new(it.parse().unwrap(), 2380).to_string();
        assert_eq!(url("192.0.2.1"), "https://192.0.2.1:2380");
        assert_eq!(url("2001:db8::1"), "https://[2001:db8::1]:2380");
        let at =
            |it: &str| PeerUrl::listed("https://[2001:db8::1]:2380").is_at(it.parse().unwrap());
        assert!(at("2001:db8::1") && !at("2001:db8::2"));
    }

    #[test]
    fn names_attribute_of_invalid_part() {
        let check = |edit: fn(&mut Spec), expected: &[&str]| {
            let mut spec = spec("a b c", "3.6.16");
            edit(&mut spec);
            let errors = Desired::new(spec).err().unwrap_or_default();
            let found: Vec<_> = errors.iter().map(|it| format!("{}: {it}", it.subject())).collect();
            assert_eq!(found, expected);
        };
        check(|_| (), &[]);
        check(
            |it| it.members.clear(),
            &[
                "members: `members` is empty: add at least one member, or destroy the resource to remove the cluster",
            ],
        );
        check(
            |spec| spec.members.values_mut().for_each(|it| it.address = [0, 0, 0, 0].into()),
            &[
                "members[\"a\"].address: other members cannot reach a at 0.0.0.0: set its `address` to an IP address that they can reach",
                "members[\"b\"].address: other members cannot reach b at 0.0.0.0: set its `address` to an IP address that they can reach",
                "members[\"c\"].address: other members cannot reach c at 0.0.0.0: set its `address` to an IP address that they can reach",
            ],
        );
        check(
            |spec| spec.members.values_mut().for_each(|it| it.address = [192, 0, 2, 1].into()),
            &[
                "members[\"b\"].address: a and b have the same address 192.0.2.1: give each member its own `address`",
                "members[\"c\"].address: b and c have the same address 192.0.2.1: give each member its own `address`",
            ],
        );
        let ports = "`client_port`, `peer_port` and `metrics_port` must be three different ports, and none may be 0";
        check(|it| it.ports.peer = 2379, &[format!("peer_port: {ports}").as_str()]);
        check(|it| it.ports.client = 2380, &[format!("client_port: {ports}").as_str()]);
        check(|it| it.ports.metrics = 0, &[format!("metrics_port: {ports}").as_str()]);
        check(
            |it| it.wal_dir = Some(it.data_dir.clone()),
            &[
                "wal_dir: `wal_dir` must differ from `data_dir`: omit `wal_dir` to keep the write-ahead log inside `data_dir`",
            ],
        );
        check(
            |it| it.quota = 9 << 30,
            &[
                "quota_backend_bytes: `quota_backend_bytes` is 9663676416, but must be between 65536 and 8589934592 bytes",
            ],
        );
        check(
            |it| it.quota = 8,
            &[
                "quota_backend_bytes: `quota_backend_bytes` is 8, but must be between 65536 and 8589934592 bytes; for 8 GiB write 8589934592",
            ],
        );
        check(
            |it| it.arguments = Arguments::new(vec!["--enable-v2=true".to_owned()]).unwrap(),
            &[
                "extra_args[0]: --enable-v2 is not a supported flag for etcd 3.6: correct or remove it",
            ],
        );
        check(
            |it| it.version = Version::new(4, 30),
            &["version: etcd 3.4.30 is not supported: use a release of 3.5, 3.6 or 3.7"],
        );
        check(
            |it| {
                for at in 0..5 {
                    let placement =
                        Placement { address: [192, 0, 2, 50 + at].into(), is_local: false };
                    it.members.insert(format!("x{at}").parse().unwrap(), placement);
                }
            },
            &[
                "members: `members` has 8 entries, but the maximum is 7, because larger clusters are slower and no safer: remove some from `members`",
            ],
        );
    }

    #[test]
    fn restricts_loopback_to_local_hosts() {
        let mut spec = spec("a", "3.6.16");
        let local = |is_local| Placement { address: [127, 0, 0, 1].into(), is_local };
        *spec.members.values_mut().next().unwrap() = local(false);
        assert!(Desired::new(spec.clone()).is_err());
        *spec.members.values_mut().next().unwrap() = local(true);
        assert!(Desired::new(spec).is_ok());
    }
}
