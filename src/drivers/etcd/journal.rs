//! The journal that each host keeps about its member, next to its ownership record. The planner reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use formats::backup::Upgrade;
use planner::etcd::restore::Begun;
use planner::etcd::{ClusterId, Data, Disk, MemberId, Name, PeerUrl, Token};
use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

use crate::drivers::journal::{Journal, Retired};

/// The journal of one host. It is written before each change is requested, so that a lost reply cannot hide a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HostState {
    /// The bootstrap token, shared by all hosts. A new cluster or a restore gets a new token.
    pub(super) token: Option<String>,
    /// The ID of the cluster whose data the member has, or will have.
    pub(super) cluster: Option<u64>,
    pub(super) member: Option<u64>,
    /// The cluster has had a quorum at least once.
    pub(super) is_formed: bool,
    pub(super) voters: BTreeSet<u64>,
    /// The address in the peer URL that the provider last registered, or tried to register, for this member.
    #[serde(rename = "told")]
    pub(super) reported: Option<IpAddr>,
    #[serde(skip_serializing)]
    started: Retired,
    /// The generation of the last completed restore.
    #[serde(skip_serializing_if = "is_none")]
    pub(super) generation: u64,
    /// The highest revision that a member reported when that restore completed.
    #[serde(skip_serializing_if = "is_none")]
    pub(super) revision: u64,
    /// The restore in progress, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restoring: Option<Restoring>,
    /// The upgrade of Kubernetes before which the snapshot of that restore was taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undone_upgrade: Option<Upgrade>,
    /// The disk of each data directory that is not on the root file system, by path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) disks: BTreeMap<String, Disk>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_none(number: &u64) -> bool {
    *number == 0
}

/// The parameters of a restore in progress, and whether its snapshot has been copied to this host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Restoring {
    generation: u64,
    source: String,
    token: String,
    digest: String,
    size: u64,
    bump: u64,
    cluster: u64,
    pub(super) has_file: bool,
}

impl Restoring {
    pub(super) fn new(begun: &Begun, has_file: bool) -> Self {
        Self {
            generation: begun.generation,
            source: begun.source.clone(),
            token: begun.token.0.clone(),
            digest: begun.digest.clone(),
            size: begun.size,
            bump: begun.bump,
            cluster: begun.cluster.0,
            has_file,
        }
    }

    pub(super) fn begun(&self) -> Begun {
        Begun {
            generation: self.generation,
            source: self.source.clone(),
            token: Token(self.token.clone()),
            digest: self.digest.clone(),
            size: self.size,
            bump: self.bump,
            cluster: ClusterId(self.cluster),
        }
    }
}

impl Journal for HostState {}

impl HostState {
    pub(super) fn token(&self) -> Option<Token> {
        self.token.clone().map(Token)
    }

    /// Returns the cluster and member IDs of the data on the host. Data whose IDs are unknown gets the IDs 0, which marks it as
    /// foreign.
    pub(super) fn data(&self) -> Data {
        let [cluster, member] = [self.cluster, self.member].map(Option::unwrap_or_default);
        Data { cluster: ClusterId(cluster), member: MemberId(member) }
    }

    /// Returns a disk that held a data directory and is no longer mounted. The files now at that path are not the member's data.
    pub(super) fn missing_disk(&self, now: &BTreeMap<String, Disk>) -> Option<Disk> {
        let is_missing = |(path, noted): &(&String, &Disk)| {
            noted.is_missing(now.get(*path).map_or("/", |it| it.mount.as_str()))
        };
        self.disks.iter().find(is_missing).map(|(_, noted)| noted.clone())
    }

    /// Clears the fields that describe the member's data, after the data has been moved away.
    pub(super) fn forget_data(&mut self) {
        (self.cluster, self.member, self.is_formed) = (None, None, false);
        self.reported = None;
    }
}

/// Computes the cluster and member IDs that etcd derives from the token and the peer URLs at bootstrap (`computeMemberID` and `genID` in
/// etcd's `membership` package).
pub(super) fn first_ids(
    token: &str,
    seeds: &BTreeMap<Name, PeerUrl>,
) -> (ClusterId, BTreeMap<Name, MemberId>) {
    let first_eight = |digest: &[u8]| {
        digest.iter().take(8).fold(0_u64, |sum, byte| (sum << 8) | u64::from(*byte))
    };
    let member = |url: &PeerUrl| first_eight(&Sha1::digest(format!("{url}{token}")));
    let members: BTreeMap<_, _> =
        seeds.iter().map(|(name, url)| (name.clone(), MemberId(member(url)))).collect();
    let sorted: BTreeSet<_> = members.values().map(|it| it.0).collect();
    let all: Vec<u8> = sorted.into_iter().flat_map(u64::to_be_bytes).collect();
    (ClusterId(first_eight(&Sha1::digest(all))), members)
}

#[cfg(test)]
mod tests {
    use host::messages;

    use super::*;
    use crate::engine::record::Claim;

    #[test]
    fn computes_ids_of_bootstrap() {
        // The IDs are those of etcd 3.6.16 with `--name=default`, the default peer URL and the default token.
        let url = PeerUrl::listed("http://localhost:2380");
        let seeds = BTreeMap::from([("default".parse().unwrap(), url)]);
        let (cluster, members) = first_ids("etcd-cluster", &seeds);
        assert_eq!(cluster.to_string(), "cdf818194e3a8c32");
        assert_eq!(members.values().next().unwrap().to_string(), "8e9e05c52164694d");
    }

    #[test]
    fn misses_only_unmounted_disk() {
        let on = |mount: &str| {
            let (mount, device) = (mount.to_owned(), "/dev/vdb".to_owned());
            BTreeMap::from([("/var/lib/etcd/prod".to_owned(), Disk { mount, device })])
        };
        let check = |noted: BTreeMap<String, Disk>, now: BTreeMap<String, Disk>, is_missing| {
            let state = HostState { disks: noted, ..HostState::default() };
            assert_eq!(state.missing_disk(&now).is_some(), is_missing, "{state:?} {now:?}");
        };
        let nothing = BTreeMap::new;
        check(nothing(), nothing(), false);
        check(nothing(), on("/var/lib/etcd"), false);
        check(on("/var/lib/etcd"), on("/var/lib/etcd"), false);
        check(on("/var/lib/etcd"), on("/var/lib/etcd/prod"), false);
        check(on("/var/lib/etcd"), nothing(), true);
        check(on("/var/lib/etcd"), on("/var/lib"), true);
        check(on("/var/lib/etcd/prod"), on("/var/lib/etcd"), true);
    }

    /// Provider versions without `disks` wrote this text. Of its fields, only `started` is no longer written.
    #[test]
    fn reads_state_without_disks() {
        let text = r#"{"token":"1","cluster":2,"member":3,"is_formed":true,"voters":[3],"told":null,"started":null}"#;
        let state: HostState = serde_json::from_str(text).unwrap();
        assert!(state.disks.is_empty());
        assert_eq!(serde_json::to_string(&state).unwrap(), text.replace(r#","started":null"#, ""));
    }

    #[test]
    fn refuses_unreadable_state() {
        let claim = Claim {
            kind: "etcd_cluster".to_owned(),
            name: "prod".to_owned(),
            id: None,
            given: None,
        };
        let stored = |format, content: &str| messages::Record {
            name: "etcd_cluster-prod.notes".to_owned(),
            format,
            content: content.to_owned().into(),
        };
        assert_eq!(HostState::of(&[], &claim), Some(HostState::default()));
        let one = HostState { token: Some("1".to_owned()), ..HostState::default() };
        let text = serde_json::to_string(&one).unwrap();
        assert_eq!(HostState::of(&[stored(1, &text)], &claim), Some(one));
        assert_eq!(HostState::of(&[stored(2, &text)], &claim), None);
        assert_eq!(HostState::of(&[stored(1, "{")], &claim), None);
    }
}
