//! Observation of one host through its agent. Queries to the etcd API are in `members`.
#![expect(clippy::disallowed_methods, reason = "judges certificates by the clock")]

mod connections;
pub(super) mod consistency;
pub(super) mod consumers;
mod failure;
pub(super) mod hashes;
pub(super) mod host_facts;
pub(super) mod inspection;
mod launch;
pub(super) mod member_health;
pub(super) mod members;
mod progress;
pub(super) mod round;
pub(super) mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use host::messages::{self, file};
use host::{Host, HostError};
use planner::artifacts::Architecture;
use planner::etcd::restore::{Progress, mark};
use planner::etcd::{
    Certificates, Disk, Facts, MachineId, MemberId, Owner, Settings, StartSettings, Unit, Version,
};
use planner::launch::Launched;
use planner::pki::{Found, Seen};
use sha256::Sha256;
use time::OffsetDateTime;

use self::consumers::Consumers;
use self::failure::{last_exit, runs_with_data};
use self::host_facts::{disks, is_gone, marks, pairs, read_journal, work};
use self::launch::{judge_unit, launched, mislabeled, read_facts, running};
use self::progress::Work;
use self::volume::identify;
use super::journal::{HostState, Restoring};
use super::layout::HostLayout;
use super::perform::certificates::{judge, read_certificate};
use super::perform::initial::Initial;
use super::perform::space::copies;
use super::run_config::{PEER, RunConfig};
use crate::drivers::agent_service::Change;
use crate::drivers::ca_rotation::Rotation;
use crate::drivers::etcd_client::SERVER;
use crate::drivers::health::service;
use crate::drivers::journal::Journal as _;
use crate::drivers::services::state;
use crate::drivers::{Marker, Recorded, SeenHost, record_name};

/// The facts of a host that answered all requests.
#[derive(Clone, Debug)]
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
    /// The record and the process of the member.
    pub(super) launched: Launched<StartSettings>,
    /// The unit has the configured settings, but an earlier provider version has written it.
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

    /// Returns the member's address if the host no longer has that address.
    pub(super) fn lost_address(&self) -> Option<IpAddr> {
        self.facts.on_disk.filter(|_| self.facts.is_address_gone).map(|it| it.address)
    }

    /// Returns the address on which the running member listens.
    pub(super) fn listen_address(&self) -> Option<IpAddr> {
        self.facts.running.map(|it| it.address)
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
    let ((facts, record), ca_rotation, services, records, unit, environment, certificates) = tokio::try_join!(
        read_facts(host, layout),
        async { run_config.cas().observe(host).await },
        Box::pin(observe_services(host, layout, run_config)),
        async { host.records(&[&names[0], &names[1], &names[2]]).await },
        async { host.read(&layout.unit_path(), 1 << 20).await },
        async { host.read(&layout.environment_path(), 1 << 20).await },
        async {
            let read = |path| read_certificate(host, path);
            let [copy, server, peer] = ["ca", SERVER, PEER].map(|it| read(layout.certificate(it)));
            tokio::try_join!(read(format!("{}/ca.crt", layout.ca())), copy, server, peer)
        },
    )?;
    let ((renewal, defragmentation), (ca, copy, server, peer)) = (services, certificates);
    let mut host_state = read_journal(layout, &facts, HostState::of(&records, claim))?;
    let pki = pairs(&facts.keys, [ca, server, peer]);
    let has_copy = matches!((&copy, &pki.ca.certificate), (Found::Is(a), Found::Is(b)) if a == b);
    let is_there = environment.file.is_some_and(|it| it.kind() == file::Kind::Regular);
    let environment = is_there.then_some(&environment.content[..]);
    let read = layout.read_unit(&run_config.desired, &unit.content, environment);
    let launched = launched(record, &facts, read.as_ref(), layout, run_config);
    let (on_disk, is_unit_legacy) =
        judge_unit(read.as_ref(), &launched, &facts, layout, run_config);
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
    let running = (!unit.is_down()).then(|| running(&launched, layout, run_config, runs_version));
    let specs =
        run_config.leaves(layout, running.map(|it| it.address), &ca_rotation).unwrap_or_default();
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
        running,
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
        is_unit_legacy,
        is_data_unrecorded,
        mislabeled: mislabeled(&launched, runs_version),
        launched,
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
