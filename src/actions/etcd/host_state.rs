//! What a host remembers of its member next to its record: the journal that the planner reads.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use planner::etcd::restore::Begun;
use planner::etcd::{ClusterId, Data, Disk, MemberId, Name, PeerUrl, Token, Version};
use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};

use super::layout::HostLayout;
use crate::actions::host_state::Journal;

/// Written before each change is asked for, for a lost answer must not hide what was done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HostState {
    /// One for all hosts of one incarnation of the cluster.
    pub(super) token: Option<String>,
    /// Whose data the member has, or will have.
    pub(super) cluster: Option<u64>,
    pub(super) member: Option<u64>,
    /// A quorum was seen.
    pub(super) is_formed: bool,
    pub(super) voters: BTreeSet<u64>,
    /// By which address the others were asked to find it.
    #[serde(rename = "told")]
    pub(super) reported: Option<IpAddr>,
    pub(super) started: Option<Started>,
    /// Of the last restore that came to its end.
    #[serde(skip_serializing_if = "is_none")]
    pub(super) generation: u64,
    /// The highest that was seen then.
    #[serde(skip_serializing_if = "is_none")]
    pub(super) revision: u64,
    /// A restore that has not come to its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restoring: Option<Restoring>,
    /// What its data directories are on, where that is not the file system of the system.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) disks: BTreeMap<String, Disk>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_none(number: &u64) -> bool {
    *number == 0
}

/// What a restore brings to this host, and whether it has come.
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

/// What the process was started with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Started {
    pub(super) version: String,
    pub(super) address: IpAddr,
    pub(super) stamp: String,
}

impl Journal for HostState {}

impl HostState {
    pub(super) fn token(&self) -> Option<Token> {
        self.token.clone().map(Token)
    }

    /// Whose data is there, given that there is some. What no run has noted belongs to no run of ours.
    pub(super) fn data(&self) -> Data {
        let [cluster, member] = [self.cluster, self.member].map(Option::unwrap_or_default);
        Data { cluster: ClusterId(cluster), member: MemberId(member) }
    }

    pub(super) fn start(&mut self, layout: &HostLayout, version: Version, stamp: String) {
        let (version, address) = (version.to_string(), layout.placement.address);
        self.started = Some(Started { version, address, stamp });
    }

    /// A disk on which data was, and which is not there now: what is in its place is nothing of the member.
    pub(super) fn missing_disk(&self, now: &BTreeMap<String, Disk>) -> Option<Disk> {
        let is_missing = |(path, noted): &(&String, &Disk)| {
            noted.is_missing(now.get(*path).map_or("/", |it| it.mount.as_str()))
        };
        self.disks.iter().find(is_missing).map(|(_, noted)| noted.clone())
    }

    /// The data is not there any more.
    pub(super) fn forget_data(&mut self) {
        (self.cluster, self.member, self.is_formed) = (None, None, false);
        (self.started, self.reported) = (None, None);
    }
}

/// The ids that the first start of a cluster gives: they follow from the token and the peer URLs
/// (`computeMemberID` and `genID` in etcd's `membership`).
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
        // As etcd 3.6.16 with `--name=default`, its default peer URL and its default token.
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

    /// As a version without `disks` has written it, which this one writes where there is none.
    #[test]
    fn reads_state_without_disks() {
        let text = r#"{"token":"1","cluster":2,"member":3,"is_formed":true,"voters":[3],"told":null,"started":null}"#;
        let state: HostState = serde_json::from_str(text).unwrap();
        assert!(state.disks.is_empty());
        assert_eq!(serde_json::to_string(&state).unwrap(), text);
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
