//! One host in one observation: everything that is asked of its agent, and nothing of its member.
#![expect(clippy::disallowed_methods, reason = "judges certificates by the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::SystemTime;

use host::messages::{self, FactsReply, FactsRequest, OwnedTree, file};
use host::{Host, HostError};
use planner::artifacts::Architecture;
use planner::etcd::restore::{Progress, mark};
use planner::etcd::{
    Certificates, Disk, Facts, MachineId, MemberId, Owner, Settings, Unit, Version,
};
use planner::pki::{self, Certificate, Found, Pair, Seen};
use sha256::Sha256;
use time::OffsetDateTime;

use super::certificates::judge;
use super::consumers::Consumers;
use super::failure::{last_exit, runs_with_data};
use super::host_state::{HostState, Restoring};
use super::layout::{HostLayout, Initial, USER, UnitOnDisk};
use super::run_config::{PEER, RunConfig, SERVER};
use crate::actions::ca_rotation::Rotation;
use crate::actions::health::service;
use crate::actions::host_state::Journal as _;
use crate::actions::installed::actual;
use crate::actions::renewal::Change;
use crate::actions::services::state;
use crate::actions::signing::found_key;
use crate::actions::{Marker, Recorded, SeenHost, record_name};

/// A host that answered completely.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct HostObservation {
    pub(super) facts: Facts,
    pub(super) pki: Seen,
    pub(super) host_state: HostState,
    pub(super) renewal: Change,
    /// How far the replacement of its CA is.
    pub ca_rotation: Rotation,
    pub(super) initial: Initial,
    pub(super) architecture: Option<Architecture>,
    /// Who lives off the cluster, by the record.
    pub(super) consumers: BTreeSet<String>,
    /// Those of them whose hosts it remembers.
    pub(super) known: Consumers,
    /// Of the unit; 0: none.
    pub(super) process: u32,
    /// The member has exited several times, the last time within a minute.
    pub(super) is_looping: bool,
    /// Not as rendered, or gone.
    pub(super) is_unit_edited: bool,
    /// As an earlier provider rendered it.
    pub(super) is_unit_released: bool,
    /// It starts a later version than is specified.
    pub(super) is_newer: bool,
    /// What runs, and the other version that it was started as.
    pub(super) mislabeled: Option<(Version, Version)>,
    /// The installed binaries that contradict a pinned checksum.
    pub(super) pin_drift: Option<String>,
    /// What its record states of an object of this kind and name.
    pub(super) marker: Option<Marker>,
    /// SHA-256 of what the data there, and what may take its place, are marked with.
    marks: [Vec<u8>; 2],
    /// The key that the host has proven to have.
    host_key: Option<String>,
    /// What its data directories are on, where that is not the file system of the system.
    pub(super) disks: BTreeMap<String, Disk>,
    /// A disk with data of its member that is not mounted. Then nothing else that is seen counts.
    pub(super) missing_disk: Option<Disk>,
}

impl SeenHost for HostObservation {
    fn is_ours(&self) -> bool {
        self.facts.is_ours()
    }

    fn machine(&self) -> &MachineId {
        &self.facts.machine
    }
}

impl HostObservation {
    /// Whether the host belongs to the cluster.
    pub fn is_ours(&self) -> bool {
        self.facts.is_ours()
    }

    /// The certificate of the CA in PEM, where there is one.
    pub fn ca(&self) -> Option<String> {
        match &self.pki.ca.certificate {
            Found::Is(it) => self.ca_rotation.published().or_else(|| Some(it.pem())),
            _ => None,
        }
    }

    /// The key that the host has proven to have, for pinning. None for a local one.
    pub fn host_key(&self) -> Option<&str> {
        self.host_key.as_deref()
    }

    /// Whether the data of this member is there.
    pub fn holds(&self, member: MemberId) -> bool {
        self.facts.data.is_some_and(|it| it.member == member)
    }

    /// Whether it can sign.
    pub(super) fn signs(&self) -> bool {
        self.ca().is_some() && matches!(self.pki.ca.key, Found::Is(_))
    }

    /// The cluster whose data is there.
    pub fn cluster(&self) -> Option<u64> {
        self.host_state.cluster.filter(|_| self.host_state.is_formed)
    }

    /// The member whose data is there, or should.
    pub fn member(&self) -> Option<MemberId> {
        self.host_state.member.map(MemberId)
    }

    /// How far a restore is there.
    pub(super) fn progress(&self) -> Progress {
        let restoring = self.host_state.restoring.as_ref();
        let begun = restoring.map(Restoring::begun);
        let mark = begun.as_ref().map(|it| Sha256::digest(mark(it)).to_vec());
        let [is_switched, is_prepared] = [0, 1].map(|it| mark.as_ref() == Some(&self.marks[it]));
        Progress {
            generation: self.host_state.generation,
            begun,
            has_file: restoring.is_some_and(|it| it.has_file),
            is_prepared,
            is_switched,
        }
    }

    /// The last restore that has put data in its place there, whether it has come to its end or not.
    pub fn restored(&self) -> u64 {
        let Progress { generation, begun, is_switched, .. } = self.progress();
        let switched = begun.filter(|_| is_switched).map(|it| it.generation);
        switched.unwrap_or_default().max(generation)
    }

    /// How often its data was replaced by a restore, by the numbers that users gave.
    pub fn generation(&self) -> u64 {
        self.host_state.generation
    }

    /// Whether the host is proven to hold no data of any member.
    pub fn is_blank(&self) -> bool {
        let is_open = matches!(self.facts.owner, Owner::Unowned) || self.facts.is_ours();
        is_open && self.facts.data.is_none()
    }

    /// What runs.
    pub fn running(&self) -> Option<Settings> {
        self.facts.running
    }

    /// What a start makes of the unit that is there, whichever provider has written it.
    pub(super) fn on_disk(&self) -> Option<Settings> {
        let on_disk = self.facts.on_disk?;
        Some(Settings { is_current: on_disk.is_current || self.is_unit_released, ..on_disk })
    }

    /// The address of its member, where the host does not have it any more.
    pub(super) fn lost_address(&self) -> Option<IpAddr> {
        self.facts.on_disk.filter(|_| self.facts.is_address_gone).map(|it| it.address)
    }

    /// Where its member listens, as far as a run has noted it.
    pub(super) fn listens(&self) -> Option<IpAddr> {
        let started = self.host_state.started.as_ref()?;
        (!self.facts.unit.is_down()).then_some(started.address)
    }

    /// Returns true if the last exit of the member was caused by damaged data.
    pub(super) fn shows_damage(&self) -> bool {
        self.facts.exit.as_ref().is_some_and(|it| it.is_damage)
    }
}

/// By which certificates are judged.
pub(super) fn now() -> OffsetDateTime {
    SystemTime::now().into()
}

/// Checks one host.
///
/// # Errors
/// It did not answer, or not completely: it is unobserved then.
pub(super) async fn observe(
    host: &Host,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Result<HostObservation, HostError> {
    let claim = &run_config.own.claim;
    let names = [record_name(claim), HostState::name(claim), Consumers::name(claim)];
    let certificate = |path| read_certificate(host, path);
    let (facts, ca_rotation, renewal, records, unit, environment, ca, copy, server, peer) = tokio::try_join!(
        host.facts(request(layout)),
        async { run_config.cas().observe(host).await },
        async { run_config.renewal(layout).observe(host, &run_config.hosts).await },
        async { host.records(&[&names[0], &names[1], &names[2]]).await },
        async { host.read(&layout.unit_path(), 1 << 20).await },
        async { host.read(&layout.environment_path(), 1 << 20).await },
        certificate(format!("{}/ca.crt", layout.ca())),
        certificate(layout.certificate("ca")),
        certificate(layout.certificate(SERVER)),
        certificate(layout.certificate(PEER)),
    )?;
    let incomplete = |what: String| HostError::Failed {
        host: layout.host.clone(),
        call: "report all that was asked".to_owned(),
        reason: what,
    };
    if let Some(error) = unknown_state(&facts) {
        return Err(incomplete(error));
    }
    let Some(host_state) = HostState::of(&records, &run_config.own.claim) else {
        return Err(incomplete("its notes about the member cannot be read".to_owned()));
    };
    let pki = pairs(&facts.keys, [ca, server, peer]);
    let has_copy = matches!((&copy, &pki.ca.certificate), (Found::Is(a), Found::Is(b)) if a == b);
    let is_there = environment.file.is_some_and(|it| it.kind() == file::Kind::Regular);
    let environment = is_there.then_some(&environment.content[..]);
    let read = layout.read_unit(&run_config.desired, &unit.content, environment);
    let (unit_settings, is_unit_released) = judge_unit(read.as_ref(), &facts);
    // To write it again restarts nothing.
    let on_disk =
        unit_settings.map(|it| Settings { is_current: it.is_current && !is_unit_released, ..it });
    let initial = read.map(|it| it.initial).unwrap_or_default();
    let disks = disks(&facts);
    let seen = facts.units.first();
    let service = service(seen.unwrap_or(&messages::Unit::default()));
    let missing_disk = match host_state.missing_disk(&disks) {
        // An administrator has moved the data.
        Some(_) if runs_with_data(host, layout, &run_config.desired, &service).await => None,
        missing => missing,
    };
    let runs_version = seen.and_then(|it| it.version.parse::<Version>().ok());
    let started = host_state.started.as_ref().and_then(|it| it.version.parse::<Version>().ok());
    let unit = seen.map_or(Unit::Absent, state);
    let has_data = facts.files[0].kind() != file::Kind::Absent;
    let runs = host_state.started.as_ref().map(|it| it.address).filter(|_| !unit.is_down());
    let specs = run_config.leaves(layout, runs).unwrap_or_default();
    let recorded = Recorded::of(&records, &run_config.own.claim);
    let (installed, pin_drift) = run_config.installed(&facts);
    let facts_of = Facts {
        machine: MachineId(facts.machine_id.clone()),
        memory: facts.memory.as_ref().map(|it| it.total),
        owner: run_config.own.owner(&recorded),
        token: host_state.token(),
        is_formed: host_state.is_formed,
        data: has_data.then(|| host_state.data()),
        unit,
        seeds: initial.seeds(),
        installed,
        reported: host_state.reported,
        on_disk,
        is_address_gone: on_disk.is_some_and(|it| is_gone(it.address, &facts.addresses)),
        running: (!unit.is_down())
            .then(|| running(&host_state, layout, run_config, runs_version))
            .flatten(),
        certificates: if ca_rotation.is_synced && (has_copy || 0 < ca_rotation.ring.revision) {
            renewal.judge(judge(&pki, &specs))
        } else {
            Certificates::Missing
        },
        exit: last_exit(host, layout, &service).await,
        misowned: facts.misowned.first().map(|it| String::from_utf8_lossy(it).into_owned()),
        free_space: facts.disks.iter().map(|it| it.available).min(),
    };
    Ok(HostObservation {
        is_looping: service.keeps_exiting(&service),
        is_unit_edited: unit_settings.is_none_or(|it| !it.is_spec(run_config.desired.version)),
        is_unit_released,
        is_newer: on_disk.is_some_and(|it| run_config.desired.version < it.version),
        mislabeled: runs_version.zip(started).filter(|(runs, started)| runs != started),
        pin_drift,
        marker: Marker::of(&records, &run_config.own.claim),
        facts: facts_of,
        ca_rotation,
        renewal,
        pki,
        host_state,
        initial,
        consumers: recorded.record().map(|it| it.consumers.clone()).unwrap_or_default(),
        // Of whom no host remembers anything has to be informed that he is stopped.
        known: Consumers::of(&records, claim).unwrap_or_default(),
        architecture: Architecture::of_kernel(&facts.architecture),
        process: seen.map_or(0, |it| it.process),
        marks: marks(&facts),
        disks,
        missing_disk,
        host_key: host.key().map(str::to_owned),
    })
}

async fn read_certificate(host: &Host, path: String) -> Result<Found<Certificate>, HostError> {
    let read = host.read(&path, 1 << 16).await?;
    let is_there = read.file.is_some_and(|it| it.kind() == file::Kind::Regular);
    Ok(Found::parse(is_there.then_some(&read.content[..])))
}

fn request(layout: &HostLayout) -> FactsRequest {
    let [in_place, next_to, inside] = layout.marks();
    let files =
        [layout.member_path(), layout.certificate("ca"), in_place, next_to, inside].map(Into::into);
    let keys =
        [format!("{}/ca.key", layout.ca()), layout.key(SERVER), layout.key(PEER)].map(Into::into);
    let tree = |path: &str| OwnedTree { path: path.to_owned().into(), user: USER.to_owned() };
    FactsRequest {
        disks: layout.data_dirs().map(|it| it.to_owned().into()).collect(),
        units: vec![layout.unit()],
        files: files.to_vec(),
        keys: keys.to_vec(),
        projects: vec!["etcd".to_owned()],
        owned_trees: layout.data_dirs().map(tree).collect(),
        ..FactsRequest::default()
    }
}

/// What the unit starts, by the binary that is there, and whether it lacks only what units have got since.
fn judge_unit(read: Option<&UnitOnDisk>, facts: &FactsReply) -> (Option<Settings>, bool) {
    let Some(read) = read else { return (None, false) };
    let installed = read.settings.version.to_string();
    let settings = read.settings.with_actual(actual(&facts.projects, &installed, "etcd"));
    (Some(settings), read.is_released && settings.is_current)
}

/// The keys come in the order of the certificates: of the CA, for clients, for members.
fn pairs(keys: &[messages::Key], certificates: [Found<pki::Certificate>; 3]) -> Seen {
    let mut keys = keys.iter().map(found_key);
    let [ca, server, peer] =
        certificates.map(|certificate| Pair { key: keys.next().unwrap_or_default(), certificate });
    let leaves = BTreeMap::from([(SERVER.to_owned(), server), (PEER.to_owned(), peer)]);
    Seen { ca, leaves }
}

/// Why something that was asked for is not known.
fn unknown_state(facts: &messages::FactsReply) -> Option<String> {
    let file = facts.files.iter().find(|it| it.kind() == file::Kind::StateUnknown);
    let file = file.map(|it| format!("{}: {}", String::from_utf8_lossy(&it.path), it.error));
    let disk = || facts.disks.iter().find(|it| !it.error.is_empty());
    file.or_else(|| disk().map(|it| it.error.clone()))
}

/// Of the files of [`HostLayout::marks`], which come third to fifth.
fn marks(facts: &messages::FactsReply) -> [Vec<u8>; 2] {
    let is_mount_point = facts.disks.first().is_some_and(|it| it.is_mount_point);
    let prepared = if is_mount_point { 4 } else { 3 };
    [2, prepared].map(|it| facts.files[it].digest.to_vec())
}

/// Every address of the loopback network is there, whatever it is called.
fn is_gone(address: IpAddr, own: &[messages::Address]) -> bool {
    let is_it = |it: &messages::Address| it.address.parse() == Ok(address);
    !own.is_empty() && !address.is_loopback() && !own.iter().any(is_it)
}

/// By the paths of the data.
fn disks(facts: &messages::FactsReply) -> BTreeMap<String, Disk> {
    let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
    let seen = facts.disks.iter().filter(|it| it.error.is_empty());
    let apart =
        |it: &messages::Disk| Some((text(&it.path), Disk::apart(&text(&it.mount), &it.device)?));
    seen.filter_map(apart).collect()
}

/// What it was started with, as it was noted, and what it is by its own binary, where that is known. A process that no run has
/// noted runs with no run's settings.
fn running(
    host_state: &HostState,
    layout: &HostLayout,
    run_config: &RunConfig,
    actual: Option<Version>,
) -> Option<Settings> {
    let Some(started) = &host_state.started else {
        let version = actual.unwrap_or(run_config.desired.version);
        let address = layout.placement.address;
        return Some(Settings { version, address, is_current: false });
    };
    let version = started.version.parse().ok()?;
    let is_current = started.stamp == layout.stamp(&run_config.desired, version);
    Some(Settings { version, address: started.address, is_current }.with_actual(actual))
}
