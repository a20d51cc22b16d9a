//! Observation of one host through its agent. Queries to the etcd API are in `members`.
#![expect(clippy::disallowed_methods, reason = "judges certificates by the clock")]

mod connections;
pub(super) mod consistency;
pub(super) mod consumers;
mod failure;
pub(super) mod hashes;
pub(super) mod host_facts;
pub(super) mod inspection;
pub(super) mod member_health;
pub(super) mod members;
mod progress;
pub(super) mod round;
pub(super) mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use host::messages::{self, FactsReply, file};
use host::{Host, HostError};
use planner::artifacts::Architecture;
use planner::etcd::restore::{Progress, mark};
use planner::etcd::{
    Certificates, Disk, Facts, MachineId, MemberId, Owner, Settings, Unit, Version,
};
use planner::pki::{Found, Seen};
use sha256::Sha256;
use time::OffsetDateTime;

use self::consumers::Consumers;
use self::failure::{last_exit, runs_with_data};
use self::host_facts::{disks, is_gone, marks, pairs, read_journal, request, work};
use self::progress::Work;
use self::volume::identify;
use super::journal::{HostState, Restoring};
use super::layout::{HostLayout, UnitOnDisk};
use super::perform::certificates::{judge, read_certificate};
use super::perform::initial::Initial;
use super::perform::space::copies;
use super::run_config::{PEER, RunConfig};
use crate::drivers::agent_service::Change;
use crate::drivers::ca_rotation::Rotation;
use crate::drivers::etcd_client::SERVER;
use crate::drivers::health::service;
use crate::drivers::installed_versions::actual;
use crate::drivers::journal::Journal as _;
use crate::drivers::services::state;
use crate::drivers::{Marker, Recorded, SeenHost, record_name};

/// The facts of a host that answered all requests.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct HostObservation {
    pub(super) facts: Facts,
    pub(super) pki: Seen,
    pub(super) host_state: HostState,
    pub(super) renewal: Change,
    pub(super) defragmentation: Change,
    /// The progress of the CA rotation on this host.
    pub ca_rotation: Rotation,
    pub(super) initial: Initial,
    pub(super) architecture: Option<Architecture>,
    /// The IDs of the control planes that use the cluster, from the host's ownership record.
    pub(super) consumers: BTreeSet<String>,
    /// The control planes for which the host has also recorded how to reach their nodes.
    pub(super) known: Consumers,
    /// The unit's main process, and the work that it has done.
    pub(super) work: Work,
    /// The time since that process started.
    pub(super) age: Duration,
    /// The member has exited several times, the last time within a minute.
    pub(super) is_looping: bool,
    /// The unit file is missing or differs from the configuration.
    pub(super) is_unit_edited: bool,
    /// The unit file matches the configuration, but has the format of an earlier provider version.
    pub(super) is_unit_legacy: bool,
    /// The host has data whose IDs are not in its journal yet.
    pub(super) is_data_unrecorded: bool,
    /// The version that is running and the version that it was started as, if they differ.
    pub(super) mislabeled: Option<(Version, Version)>,
    /// The installed binaries that contradict a pinned checksum.
    pub(super) pin_drift: Option<String>,
    /// The ID and completeness of the host's record for a resource of this kind and name, whoever owns it.
    pub(super) marker: Option<Marker>,
    /// SHA-256 digests of the restore marker files: that of the data in use, and that of the data prepared to replace it.
    marks: [Vec<u8>; 2],
    /// The SSH host key that the host authenticated with.
    host_key: Option<String>,
    /// The disk of each data directory that is not on the root file system, by path.
    pub(super) disks: BTreeMap<String, Disk>,
    /// A disk that held the member's data and is not mounted. If it is set, the other facts are not reliable.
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
    /// Returns true if the host belongs to the cluster.
    pub fn is_ours(&self) -> bool {
        self.facts.is_ours()
    }

    /// Returns the CA certificate in PEM, if the host has one.
    pub fn ca(&self) -> Option<String> {
        match &self.pki.ca.certificate {
            Found::Is(it) => self.ca_rotation.published().or_else(|| Some(it.pem())),
            _ => None,
        }
    }

    /// Returns the SSH host key that the host authenticated with, for pinning. Returns `None` for a local host.
    pub fn host_key(&self) -> Option<&str> {
        self.host_key.as_deref()
    }

    /// Returns true if the host has recorded a control plane that uses the cluster.
    pub fn has_consumers(&self) -> bool {
        !self.known.0.is_empty()
    }

    /// Returns true if the host has the data of this member.
    pub fn holds(&self, member: MemberId) -> bool {
        self.facts.data.is_some_and(|it| it.member == member)
    }

    /// Returns true if the host holds the data of another member than this one.
    pub fn holds_other(&self, member: MemberId) -> bool {
        self.facts.has_member_data() && !self.holds(member)
    }

    /// Returns true if the host has the CA's certificate and key, so that it can sign certificates.
    pub(super) fn can_sign(&self) -> bool {
        self.ca().is_some() && matches!(self.pki.ca.key, Found::Is(_))
    }

    /// Returns the etcd cluster ID from the host's journal, once the cluster has formed.
    pub fn cluster(&self) -> Option<u64> {
        self.host_state.cluster.filter(|_| self.host_state.is_formed)
    }

    /// Returns the member ID from the host's journal. The member's data may be missing.
    pub fn member(&self) -> Option<MemberId> {
        self.host_state.member.map(MemberId)
    }

    /// Returns the progress of a restore on this host.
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
            is_for_other_members: false,
        }
    }

    /// Returns the machine's memory in bytes, if it is known.
    pub fn memory(&self) -> Option<u64> {
        self.facts.memory
    }

    /// Returns the generation of the last restore that has replaced the data on this host, even if that restore is not complete.
    pub fn restored(&self) -> u64 {
        let Progress { generation, begun, is_switched, .. } = self.progress();
        let switched = begun.filter(|_| is_switched).map(|it| it.generation);
        switched.unwrap_or_default().max(generation)
    }

    /// Returns the `restore.generation` of the last completed restore, or 0 if there was none.
    pub fn generation(&self) -> u64 {
        self.host_state.generation
    }

    /// Returns true if the host has no member data, and belongs to this cluster or to no resource.
    pub fn is_blank(&self) -> bool {
        let is_open = matches!(self.facts.owner, Owner::Unowned) || self.facts.is_ours();
        is_open
            && self.facts.data.is_none_or(|it| it.member == MemberId::NOBODY && it.cluster.0 != 0)
    }

    /// Returns the settings of the running member, or `None` if it does not run.
    pub fn running(&self) -> Option<Settings> {
        self.facts.running
    }

    /// Returns the settings that the member gets at its next start. A unit in the format of an earlier provider version counts as
    /// current.
    pub(super) fn on_disk(&self) -> Option<Settings> {
        let on_disk = self.facts.on_disk?;
        Some(Settings { is_current: on_disk.is_current || self.is_unit_legacy, ..on_disk })
    }

    /// Returns the member's address if the host no longer has that address.
    pub(super) fn lost_address(&self) -> Option<IpAddr> {
        self.facts.on_disk.filter(|_| self.facts.is_address_gone).map(|it| it.address)
    }

    /// Returns the address on which the running member listens, according to the host's journal.
    pub(super) fn listen_address(&self) -> Option<IpAddr> {
        let started = self.host_state.started.as_ref()?;
        (!self.facts.unit.is_down()).then_some(started.address)
    }

    /// Returns true if the last exit of the member was caused by damaged data.
    pub(super) fn shows_damage(&self) -> bool {
        self.facts.exit.as_ref().is_some_and(|it| it.is_damage)
    }
}

/// Returns the current time, for checking the validity of certificates.
pub(super) fn now() -> OffsetDateTime {
    SystemTime::now().into()
}

/// Observes one host.
///
/// # Errors
/// The host did not answer, or its answer is incomplete. The host then counts as unreachable.
pub(super) async fn observe(
    host: &Host,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Result<HostObservation, HostError> {
    let claim = &run_config.own.claim;
    let names = [record_name(claim), HostState::name(claim), Consumers::name(claim)];
    let certificate = |path| read_certificate(host, path);
    let (facts, ca_rotation, services, records, unit, environment, ca, copy, server, peer) = tokio::try_join!(
        host.facts(request(layout)),
        async { run_config.cas().observe(host).await },
        Box::pin(observe_services(host, layout, run_config)),
        async { host.records(&[&names[0], &names[1], &names[2]]).await },
        async { host.read(&layout.unit_path(), 1 << 20).await },
        async { host.read(&layout.environment_path(), 1 << 20).await },
        certificate(format!("{}/ca.crt", layout.ca())),
        certificate(layout.certificate("ca")),
        certificate(layout.certificate(SERVER)),
        certificate(layout.certificate(PEER)),
    )?;
    let (renewal, defragmentation) = services;
    let mut host_state = read_journal(layout, &facts, HostState::of(&records, claim))?;
    let pki = pairs(&facts.keys, [ca, server, peer]);
    let has_copy = matches!((&copy, &pki.ca.certificate), (Found::Is(a), Found::Is(b)) if a == b);
    let is_there = environment.file.is_some_and(|it| it.kind() == file::Kind::Regular);
    let environment = is_there.then_some(&environment.content[..]);
    let read = layout.read_unit(&run_config.desired, &unit.content, environment);
    let (unit_settings, is_unit_legacy) = judge_unit(read.as_ref(), &facts);
    // A unit in an earlier format is rewritten without a restart.
    let on_disk =
        unit_settings.map(|it| Settings { is_current: it.is_current && !is_unit_legacy, ..it });
    let (initial, disks) = (read.map(|it| it.initial).unwrap_or_default(), disks(&facts));
    let seen = facts.units.first();
    let service = service(seen.unwrap_or(&messages::Unit::default()));
    let missing_disk = match host_state.missing_disk(&disks) {
        // An administrator has moved the data.
        Some(_) if runs_with_data(host, layout, &run_config.desired, &service).await => None,
        missing => missing,
    };
    let runs_version = seen.and_then(|it| it.version.parse::<Version>().ok());
    let unit = seen.map_or(Unit::Absent, state);
    let has_data = facts.files[0].kind() != file::Kind::Absent;
    let runs = host_state.started.as_ref().map(|it| it.address).filter(|_| !unit.is_down());
    let specs = run_config.leaves(layout, runs, &ca_rotation).unwrap_or_default();
    let recorded = Recorded::of(&records, &run_config.own.claim);
    let owner = run_config.own.owner(&recorded);
    let is_bare = owner == Owner::Unowned && unit == Unit::Absent;
    let is_data_unrecorded = has_data
        && Box::pin(identify(host, (layout, run_config), is_bare, &mut host_state)).await?;
    let (installed, pin_drift) = run_config.installed(&facts);
    let facts_of = Facts {
        machine: MachineId(facts.machine_id.clone()),
        memory: facts.memory.as_ref().map(|it| it.total),
        owner,
        token: host_state.token(),
        is_formed: host_state.is_formed,
        cluster: host_state.cluster.map(planner::etcd::ClusterId),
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
            renewal.judge(judge(&pki, &specs), Certificates::Due)
        } else {
            Certificates::Missing
        },
        exit: last_exit(host, layout, &service, &facts.disks).await,
        misowned: facts.misowned.first().map(|it| String::from_utf8_lossy(it).into_owned()),
        free_space: facts.disks.iter().map(|it| it.available).min(),
        data_free_space: facts.disks.first().map(|it| it.available),
        database_copies: copies(layout, &facts),
        is_schedule_outdated: defragmentation.is_needed(),
    };
    Ok(HostObservation {
        age: service.age,
        is_looping: service.keeps_exiting(&service),
        is_unit_edited: unit_settings.is_none_or(|it| !it.is_spec(run_config.desired.version)),
        is_unit_legacy,
        is_data_unrecorded,
        mislabeled: mislabeled(&host_state, runs_version),
        pin_drift,
        marker: Marker::of(&records, &run_config.own.claim),
        facts: facts_of,
        ca_rotation,
        renewal,
        defragmentation,
        pki,
        host_state,
        initial,
        consumers: recorded.record().map(|it| it.consumers.clone()).unwrap_or_default(),
        // If this record is unreadable, a restore cannot stop the control planes, and the user has to confirm that they are stopped.
        known: Consumers::of(&records, claim).unwrap_or_default(),
        architecture: Architecture::of_kernel(&facts.architecture),
        work: work(&facts),
        marks: marks(&facts),
        disks,
        missing_disk,
        host_key: host.key().map(str::to_owned),
    })
}

/// Returns the changes that the renewal service and the defragmentation service need.
async fn observe_services(
    host: &Host,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Result<(Change, Change), HostError> {
    let (renewal, defragmentation) =
        (run_config.renewal(layout), run_config.defragmentation(layout));
    let hosts = &run_config.hosts;
    tokio::try_join!(renewal.observe(host, hosts), defragmentation.observe(host, hosts))
}

/// Returns the version that the process reports and the one that the journal has for it, if they differ.
fn mislabeled(host_state: &HostState, runs: Option<Version>) -> Option<(Version, Version)> {
    let started = host_state.started.as_ref()?.version.parse().ok()?;
    runs.filter(|it| *it != started).zip(Some(started))
}

/// Returns the settings that the unit starts, with the version that its binary reports. The flag is true if the unit differs from the
/// configuration only by having the format of an earlier provider version.
fn judge_unit(read: Option<&UnitOnDisk>, facts: &FactsReply) -> (Option<Settings>, bool) {
    let Some(read) = read else { return (None, false) };
    let installed = read.settings.version.to_string();
    let settings = read.settings.with_actual(actual(&facts.projects, &installed, "etcd"));
    (Some(settings), read.is_legacy && settings.is_current)
}

/// Returns the settings of the running process: those in the journal, with the version that its binary reports, if known. A process that
/// the journal does not mention counts as outdated.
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
