//! Observation of a backup on one host.

pub(super) mod listing;

use std::collections::BTreeMap;

use formats::backup::{Activity, DirectoryFault, Failure, Settings, disk_record};
use host::messages::{self, FactsReply, FactsRequest, file};
use host::{File, Host, HostError};
use planner::backup::{Agent, Facts};
use planner::health::{About, Finding};
use planner::host::MachineId;
use sha256::Sha256;

use super::layout::{HostLayout, KEYS_MODE, RunConfig, settings_path};
use crate::drivers::agent_service::Installation;
use crate::drivers::{Marker, Recorded, record_name, stamp_path};

/// Observed state of a host that answered completely.
#[derive(Clone, Debug)]
pub struct HostObservation {
    pub(super) facts: Facts,
    /// Marker from the host's record for a resource of this kind and name.
    pub(super) marker: Option<Marker>,
    /// The desired service.
    pub(super) installation: Installation,
    /// Digest of the installed agent binary, if there is one.
    program: Option<[u8; 32]>,
    keys: Keys,
    edited: Vec<String>,
    drill_failure: Option<Failure>,
    is_up: bool,
    host_key: Option<String>,
}

/// State of the store's credentials file on a host.
#[derive(Clone, Copy, Debug)]
struct Keys {
    /// True if something exists at the file's path.
    exist: bool,
    /// True if the file has the desired content and mode, or is absent as desired.
    are_current: bool,
}

impl Keys {
    fn of(run_config: &RunConfig, on_disk: Option<&messages::File>) -> Self {
        let specified = run_config.keys().map(Sha256::digest);
        let on_disk = on_disk.filter(|it| it.kind() != file::Kind::Absent);
        let are_current = match (on_disk, specified) {
            (None, None) => true,
            (Some(it), Some(specified)) => {
                let specified: [u8; 32] = specified;
                let has_content = it.kind() == file::Kind::Regular && *it.digest == specified;
                has_content && it.mode & 0o7777 == KEYS_MODE
            }
            (None, Some(_)) | (Some(_), None) => false,
        };
        Self { exist: on_disk.is_some(), are_current }
    }
}

impl HostObservation {
    /// Returns the reason why the host cannot use the snapshot directory, if there is one.
    pub fn directory_fault(&self) -> Option<DirectoryFault> {
        self.facts.directory_fault.clone()
    }

    /// Returns the SSH host key that the host authenticated with, for pinning. Returns `None` for a local host.
    pub fn host_key(&self) -> Option<&str> {
        self.host_key.as_deref()
    }

    /// Returns true if the host's record names this backup, its files are as configured, and the service runs with them.
    pub fn is_joined(&self) -> bool {
        self.facts.owner.is_us() && self.facts.is_written && self.facts.runs
    }

    /// Returns true if the host's record names this backup as its owner.
    pub fn is_ours(&self) -> bool {
        self.facts.owner.is_us()
    }

    /// Returns the failure of the host's last restore drill. Returns `None` if the backup has no drills configured.
    pub fn drill_failure(&self) -> Option<&Failure> {
        self.drill_failure.as_ref()
    }

    /// Returns the differences on this host that an apply would repair.
    pub fn drift(&self, layout: &HostLayout, run_config: &RunConfig) -> Vec<Finding> {
        let (key, unit) = (&layout.key, run_config.unit());
        if !self.is_ours() {
            return vec![Finding::not_owned(key, &self.facts.owner, "the backup")];
        }
        let mut found: Vec<_> = self.edited.iter().map(|it| Finding::on(key, it)).collect();
        if !self.has_agent() {
            found.push(
                Finding::on(key, "the backup agent is from another provider version")
                    .about(About::Agent),
            );
        } else if self.program.is_none() {
            found.push(Finding::on(key, format!("{} is missing", layout.program(run_config))));
        }
        if !self.keys.are_current {
            found.push(Finding::on(
                key,
                "the object store credentials file differs from the configuration",
            ));
        }
        // The health check reports the other faults of the directory.
        if let Some(missing @ DirectoryFault::Unmounted { .. }) = &self.facts.directory_fault {
            found.push(Finding::on(key, missing).about(About::Disk));
        }
        if self.is_up && found.is_empty() && !self.facts.runs {
            found.push(Finding::on(key, format!("{unit} is running with outdated settings")));
        }
        found
    }

    /// Returns true if an agent binary of any version is installed.
    pub(super) fn has_program(&self) -> bool {
        self.program.is_some()
    }

    /// Returns true unless the installed agent is from another provider version.
    fn has_agent(&self) -> bool {
        self.facts.agent == Agent::Current
    }

    pub(super) fn has_keys(&self) -> bool {
        self.keys.exist
    }
}

/// Judges the snapshot directory, which must be the first disk of `facts`, and compares it with the agent's record of its disk.
pub(super) fn directory_fault(
    directory: &str,
    facts: &FactsReply,
    records: &[messages::Record],
) -> Option<DirectoryFault> {
    let disk = facts.disks.first()?;
    if !disk.error.is_empty() {
        return Some(DirectoryFault::Unusable { cause: disk.error.clone() });
    }
    let noted = records.iter().find(|it| it.name == disk_record(directory))?;
    DirectoryFault::unmounted(directory, &noted.content, &String::from_utf8_lossy(&disk.mount))
}

/// Returns true if the snapshot directory, which must be the first disk of `facts`, is on a network share.
pub(super) fn is_share(facts: &FactsReply) -> bool {
    facts.disks.first().is_some_and(|it| it.is_share)
}

/// Returns true if the host keeps its own copy of each snapshot of the backup with this title.
pub(crate) async fn keeps_own_snapshots(host: &Host, title: &str) -> Result<bool, HostError> {
    // A snapshot with such settings fails, and reports the cause.
    let Ok((settings, _)) = Settings::parse(&host.read(&settings_path(title), 0).await?.content)
    else {
        return Ok(false);
    };
    let disks = vec![settings.directory.clone().into()];
    let facts = host.facts(FactsRequest { disks, ..FactsRequest::default() }).await?;
    Ok(has_own_copies(&settings, &facts))
}

/// Returns true if every member takes each snapshot, and this host's directory is not one that they share.
fn has_own_copies(settings: &Settings, facts: &FactsReply) -> bool {
    let is_share = is_share(facts);
    settings.is_on_every_member(is_share) && !is_share
}

/// Reads the failure of the last drill from the host's activity file. Ignores the results of an earlier cluster with the same name, and
/// a malformed file, which the next snapshot replaces.
async fn drill_failure(host: &Host, run_config: &RunConfig) -> Result<Option<Failure>, HostError> {
    let file = host.read(&run_config.activity_path(), 0).await?;
    let activity = serde_json::from_slice::<Activity>(&file.content).ok();
    let activity = activity.filter(|it| it.cluster_resource == run_config.cluster_id);
    Ok(activity.and_then(|it| it.drill_failure))
}

/// Observes the backup on one host.
///
/// # Errors
/// The host did not answer, or answered incompletely. It then counts as unobserved.
pub(super) async fn observe(
    host: &Host,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Result<HostObservation, HostError> {
    let incomplete = |reason: String| HostError::Failed {
        host: layout.host.clone(),
        call: "inspect the backup".to_owned(),
        reason,
    };
    let (unit, member) = (run_config.unit(), run_config.member_unit());
    let own = [run_config.settings_path(), run_config.unit_path(), run_config.keys_path()];
    let mut paths = [&own[..], &[layout.program(run_config), stamp_path(&unit)]].concat();
    paths.extend(run_config.drill_schedule.is_some().then(|| run_config.activity_path()));
    let directory = run_config.directory();
    let request = FactsRequest {
        disks: vec![directory.clone().into()],
        units: vec![unit.clone(), member.clone()],
        files: paths.into_iter().map(Into::into).collect(),
        ..FactsRequest::default()
    };
    let names = [record_name(&run_config.own.claim), disk_record(&directory)];
    let (facts, records) = tokio::try_join!(host.facts(request), async {
        host.records(&[&names[0], &names[1]]).await
    })?;
    let all: BTreeMap<String, &messages::File> =
        facts.files.iter().map(|it| (String::from_utf8_lossy(&it.path).into_owned(), it)).collect();
    if let Some((path, it)) = all.iter().find(|(_, it)| it.kind() == file::Kind::StateUnknown) {
        return Err(incomplete(format!("{path}: {}", it.error)));
    }
    let is_there = |path: &str| all.get(path).is_some_and(|it| it.kind() != file::Kind::Absent);
    let is_same = |wanted: &File| {
        let digest: [u8; 32] = Sha256::digest(&wanted.content);
        all.get(&wanted.path)
            .is_some_and(|it| it.kind() == file::Kind::Regular && *it.digest == digest)
    };
    let edited = |it: &File| match (is_same(it), is_there(&it.path)) {
        (true, _) => None,
        (false, true) => Some(format!("{} differs from the configuration", it.path)),
        (false, false) => Some(format!("{} is missing", it.path)),
    };
    let agent = run_config.hosts.agent_digest(&facts.architecture).map_err(incomplete)?;
    let installation = layout.installation(run_config, agent).ok_or_else(|| {
        incomplete("the backup settings cannot be written as a systemd unit".to_owned())
    })?;
    let program =
        all.get(&layout.program(run_config)).filter(|it| it.kind() == file::Kind::Regular);
    let program = program.map(|it| it.digest[..].try_into().unwrap_or_default());
    // The unit of another provider version may start a copy in another place.
    let has_other_unit =
        is_there(&installation.unit_file.path) && !is_same(&installation.unit_file);
    let is_outdated = program.map_or(has_other_unit, |it| it != agent);
    let has_files = installation.files().all(is_same);
    // The unit comes with the agent, so one finding covers both.
    let is_explained =
        |file: &&File| program != Some(agent) && file.path == installation.unit_file.path;
    let edited = installation.files().filter(|it| !is_explained(it)).filter_map(edited).collect();
    let keys = Keys::of(run_config, all.get(&run_config.keys_path()).copied());
    // The planner replaces an outdated agent in a step of its own, so the service is judged by the installed one.
    let state = installation.clone().with_agent(program.unwrap_or_default()).check(&facts);
    let recorded = Recorded::of(&records, &run_config.own.claim);
    let foreign = own.into_iter().find(|it| is_there(it));
    let has_activity =
        all.get(&run_config.activity_path()).is_some_and(|it| it.kind() == file::Kind::Regular);
    let drill_failure = if has_activity { drill_failure(host, run_config).await? } else { None };
    Ok(HostObservation {
        facts: Facts {
            machine: MachineId(facts.machine_id.clone()),
            owner: run_config.own.owner(&recorded),
            foreign: foreign.filter(|_| recorded == Recorded::Absent),
            is_written: has_files && keys.are_current && program.is_some(),
            agent: if is_outdated { Agent::Outdated } else { Agent::Current },
            runs: state.runs && !state.needs_restart,
            has_member: facts.units.iter().any(|it| it.name == member && it.active == "active"),
            keeps_own_snapshots: has_own_copies(&layout.settings(run_config), &facts),
            directory_fault: directory_fault(&directory, &facts, &records),
        },
        marker: Marker::of(&records, &run_config.own.claim),
        installation,
        program,
        keys,
        edited,
        drill_failure,
        is_up: state.runs,
        host_key: host.key().map(str::to_owned),
    })
}
