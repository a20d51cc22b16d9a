//! The `restore` attribute of `ha_etcd_cluster`, and its plan.

mod guard;
mod preview;
mod schema;
mod source;

use std::collections::BTreeMap;

use planner::Kind;
use planner::etcd::Desired;
use planner::etcd::restore::{Clients, Observed, Refusal, Step, Subject, Wanted, next, predict};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::configured;
use tfplugin::path::Path;
use tfplugin::value::Value;

pub(super) use self::preview::{LOOKUP_TIMEOUT, preview, warnings};
use self::schema::at;
pub(super) use self::schema::{RestoreModel, check};
use self::source::ConfiguredSource;
use super::model::{EtcdClusterModel, members};
use super::plan::{forecast, moves, steps};
use super::{EtcdCluster, PrivateState, spec};
use crate::drivers::control_plane;
use crate::drivers::etcd::{Consumer, RestoreRequest};
use crate::engine::{ApprovedChanges, Failures, Fleet, Stopped, plan_lines, steps_of};
use crate::lifecycle::host_resource::Describes as _;
use crate::lifecycle::host_resource::forecast::expected_failure;
use crate::lifecycle::host_resource::instances::lost_hosts;
use crate::lifecycle::import::import_command;
use crate::provider::host_model::{HostModel, target};
use crate::provider::{Client, Unresolved};
use crate::reports::explain::refused;

/// Returns the highest generation in the state, or 0 if there is none.
pub(super) fn last_generation(prior: Option<&EtcdClusterModel>) -> u64 {
    let shown = prior.and_then(|it| it.access.known()?.generation.known());
    let asked = prior.and_then(|it| it.restore.known()?.generation.known());
    let highest = shown.into_iter().chain(asked).max();
    highest.and_then(|it| u64::try_from(*it).ok()).unwrap_or_default()
}

/// Returns the configured generation, or `None` while it is unknown.
fn generation(restore: &RestoreModel) -> Option<u64> {
    u64::try_from(*restore.generation.known()?).ok()
}

/// Returns the value for `access.generation`, which is unknown while the configured generation is unknown.
pub(super) fn access_generation(model: &EtcdClusterModel) -> Value<i64> {
    let before = model.access.known().and_then(|it| it.generation.known()).copied();
    let before = before.unwrap_or_default();
    match &model.restore {
        Value::Null => Value::Known(before),
        Value::Unknown => Value::Unknown,
        Value::Known(it) => match it.generation {
            Value::Known(generation) => Value::Known(before.max(generation)),
            _ => Value::Unknown,
        },
    }
}

/// Returns the value for `access.clone_of`, which belongs to the same restore as `access.generation`.
pub(super) fn access_clone_of(model: &EtcdClusterModel) -> Value<String> {
    let before = model.access.or_default();
    let Value::Known(restore) = &model.restore else {
        return if model.restore.is_unknown() { Value::Unknown } else { before.clone_of };
    };
    match (&restore.generation, &before.generation) {
        (Value::Known(generation), Value::Known(last)) if generation <= last => before.clone_of,
        (Value::Known(_), _) => restore.clone_of.clone(),
        _ => Value::Unknown,
    }
}

/// Returns true if the configured generation is higher than the one in the state, or `None` if that is not known yet.
pub(super) fn raises_generation(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
) -> Option<bool> {
    match &planned.restore {
        Value::Null => Some(false),
        Value::Unknown => None,
        Value::Known(it) => generation(it).map(|it| last_generation(prior) < it),
    }
}

/// Returns true if the plan restores a snapshot or a named member, so that it does not matter which member has the correct data.
pub(super) fn settles_dispute(prior: &EtcdClusterModel, planned: &EtcdClusterModel) -> bool {
    let names_source = |it: &RestoreModel| it.from != "survivor".into() || !it.member.is_null();
    raises_generation(Some(prior), planned) == Some(true)
        && planned.restore.known().is_some_and(names_source)
}

/// Plans to record a restore that is on the hosts, but in neither the state nor the configuration: its apply was interrupted, and
/// `restore` was taken back. Control planes must still follow it. Returns the step for the plan.
pub(super) fn adopt(
    prior: Option<&EtcdClusterModel>,
    planned: &mut EtcdClusterModel,
    private: &PrivateState,
) -> Option<String> {
    let restored = private.restored;
    if raises_generation(prior, planned) != Some(false) || restored <= last_generation(prior) {
        return None;
    }
    let Value::Known(access) = &mut planned.access else { return None };
    access.generation = Value::Known(restored.try_into().ok()?);
    Some(format!("record the restore of generation {restored}, whose apply was interrupted"))
}

/// Returns an error if the configured generation is lower than one that was already restored.
pub(super) fn check_generation(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    private: &PrivateState,
) -> Option<Diagnostic> {
    let generation = generation(planned.restore.known()?)?;
    let last_generation = last_generation(prior).max(private.restored);
    (generation < last_generation).then(|| {
        let detail = format!(
            "`restore.generation` is {generation}, but generation {last_generation} was already restored."
        );
        let error = Diagnostic::error("The restore generation is lower than before", detail)
            .at(at("generation"));
        let next = last_generation + 1;
        error.hint(&format!("Remove `restore`, or set `generation` to {next} to restore again."))
    })
}

/// Returns the restore for the planner, or `None` if none is requested or a value is unknown. `id` is the cluster's Terraform id, which
/// is `None` during a create.
fn wanted(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    id: Option<&str>,
) -> Option<Wanted> {
    let restore =
        planned.restore.known().filter(|_| raises_generation(prior, planned) == Some(true))?;
    let written = ConfiguredSource::of(restore)?;
    if restore.clone_of.is_unknown() || restore.control_planes.is_unknown() {
        return None;
    }
    Some(Wanted {
        clone_of: restore.clone_of.known().cloned(),
        control_planes: restore.control_planes.or_default(),
        generation: generation(restore)?,
        source: written.to_string(),
        is_from_survivor: matches!(written, ConfiguredSource::Survivor(_)),
        member: restore.member.known().and_then(|it| it.parse().ok()),
        discards: *restore.discard_current_data.known()?,
        clients_stopped: *restore.clients_stopped.known()?,
        resource: match &restore.cluster_resource {
            Value::Null if restore.clone_of.is_known() => None,
            Value::Null => id.map(str::to_owned),
            other => Some(other.known()?.clone()),
        },
    })
}

/// Returns the restore that an apply must perform, or `None` if none is requested.
///
/// # Errors
/// Fails if the object store is missing from the provider block, or is not known yet.
pub(super) fn request(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    id: Option<&str>,
    client: &Client,
) -> Result<Option<RestoreRequest>, Unresolved> {
    let Some(restore) = planned.restore.known() else { return Ok(None) };
    let Some((wanted, written)) = wanted(prior, planned, id).zip(ConfiguredSource::of(restore))
    else {
        return Ok(None);
    };
    let gone = lost_hosts::<EtcdCluster>(prior, planned);
    let gone = prior.into_iter().flat_map(members).filter(|it| gone.contains(it.0));
    let at = Path::root("members");
    let gone = gone.filter_map(|(key, it)| target(it.host.known()?, key, &at, client, None).ok());
    Ok(Some(RestoreRequest {
        wanted,
        destroyed: gone.collect(),
        source: written.source(client)?,
        // Only the snapshot shows whether an identity is needed.
        identity: client.recovery_identity().ok().cloned(),
        allows_missing_checksum: restore.allow_missing_checksum.or_default(),
        allows_unreadable_secrets: restore.allow_unreadable_secrets.or_default(),
    }))
}

/// Returns an error if the provider block lacks the object store. A store that is not known yet is not an error.
fn missing_store(planned: &EtcdClusterModel, client: &Client) -> Option<Diagnostic> {
    let written = ConfiguredSource::of(planned.restore.known()?)?;
    match written.source(client) {
        Err(Unresolved::Invalid(error)) => Some(error),
        Err(Unresolved::Unknown(_)) | Ok(_) => None,
    }
}

/// Returns the steps and errors that a plan shows for a restore, or `None` if none is requested or a value is unknown.
pub(super) fn plan(
    client: &Client,
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    desired: &Desired,
    private: &mut PrivateState,
) -> Option<(Vec<String>, Diagnostics)> {
    let id = prior.and_then(|it| it.id.known());
    let wanted = wanted(prior, planned, id.map(String::as_str))?;
    let is_begun = wanted.generation <= private.restored;
    // An interrupted restore may have brought about the quorum by moving members to their new addresses. The apply checks this.
    let may_be_own = wanted.is_from_survivor && moves::changes_address(prior, desired);
    let has_quorum = has_usable_quorum(private, &wanted) && !is_begun && !may_be_own;
    let mut observed = assumed(prior, planned, desired, &wanted, has_quorum);
    if !is_begun && !planned.lost_control_planes.is_unknown() {
        observed.clients.all = &private.control_planes - &planned.lost_control_planes.or_default();
    }
    let (steps, approved, refusal) = step_plan(planned, desired, &wanted, observed.clone());
    private.common.approved = approved;
    let warning = prior.filter(|_| refusal.is_none()).and_then(|prior| {
        let (mut observed, desired) = (observed, spec::for_run(Some(prior), planned)?.ok()?);
        forecast::mark_unreachable(&mut observed.etcd, (prior, planned), private);
        let (.., refusal) = step_plan(planned, &desired, &wanted, observed);
        expected_failure::<EtcdCluster>(prior, planned, refusal.as_ref().map(explain))
    });
    let error = refusal.map(|it| match (&it, import_hint(planned)) {
        (Refusal::NoSurvivor, Some(hint)) if prior.is_none() => explain(&it).hint(&hint),
        _ => explain(&it),
    });
    let errors = missing_store(planned, client).into_iter().chain(error).chain(warning);
    Some((plan_lines(&steps), errors.collect()))
}

/// Returns the advice for a cluster that is planned as new although its hosts may still have it.
fn import_hint(planned: &EtcdClusterModel) -> Option<String> {
    let host = members(planned).find_map(|(_, it)| it.host.known())?;
    let command = import_command(EtcdCluster::NAME, planned.name.known()?, host);
    Some(format!(
        "The state has no such cluster. If the state was lost, import the cluster with {command}."
    ))
}

/// Returns the refusal that stopped a restore, if it concerns the hosts of the cluster.
pub(super) fn cluster_refusal(stopped: &Stopped) -> Option<&planner::etcd::Refusal> {
    let Refusal::Cluster(refusal) = stopped.refusal()? else { return None };
    Some(refusal)
}

/// Returns the observation from which a restore is predicted, with all hosts answering.
fn assumed(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    desired: &Desired,
    wanted: &Wanted,
    has_quorum: bool,
) -> Observed {
    let mut etcd = steps::observed(prior, planned, desired);
    if wanted.is_from_survivor {
        steps::assume_same_machines(&mut etcd);
    }
    if !has_quorum {
        etcd.cluster = None;
    }
    let heard = desired.members.keys().cloned().collect();
    Observed { etcd, progress: BTreeMap::new(), found: None, heard, clients: Clients::default() }
}

/// Predicts a restore. Returns its steps, the destructive changes that the plan approves, and the refusal, if any.
fn step_plan(
    planned: &EtcdClusterModel,
    desired: &Desired,
    wanted: &Wanted,
    observed: Observed,
) -> (Vec<Step>, ApprovedChanges, Option<Refusal>) {
    let former: Vec<_> = observed.etcd.former.keys().map(ToString::to_string).collect();
    let apply = |it: &mut Observed, step: &Step| predict(desired, wanted, it, step);
    let found = steps_of(observed, |it| next(desired, wanted, it), apply);
    let mut approved = ApprovedChanges::by(&found.steps);
    // Approve all hosts, because hosts that differ from the state must stop and switch too.
    approved.add(Kind::Restore, members(planned).map(|(key, _)| key.as_str()));
    approved.add(Kind::Restore, former.iter().map(String::as_str));
    approved.add(Kind::MoveAside, former.iter().map(String::as_str));
    (found.steps, approved, found.end.refusal())
}

/// Returns the fleet of a control plane's hosts, as recorded on the etcd hosts. Returns `None` if the provider configuration cannot
/// resolve one of them. Hosts that cannot be used are reported to `failures`.
pub(crate) fn consumer_fleet(
    consumer: &Consumer,
    client: &Client,
    failures: &Failures,
) -> Option<Fleet> {
    let transport = |(key, transport): (&String, &serde_json::Value)| {
        let model = configured::<HostModel>(transport).ok()?;
        let transport = target(&model, key, &Path::root("restore"), client, None).ok()?;
        Some((key.into(), transport))
    };
    let targets = consumer.hosts.iter().map(transport).collect::<Option<BTreeMap<_, _>>>()?;
    let lock = format!("{}-{}", control_plane::KIND, consumer.name);
    let failures = failures.of(&format!("the control plane {:?}", consumer.name));
    Some(Fleet::new(std::sync::Arc::clone(&client.hosts), targets, &lock).reporting_to(failures))
}

/// Returns true if the last refresh found a quorum. A quorum does not count if its members disagree and the user has chosen one of them.
fn has_usable_quorum(private: &PrivateState, wanted: &Wanted) -> bool {
    private.has_quorum
        && (wanted.member.is_none() || private.consistency.evidence.dispute.is_empty())
}

/// Converts a refusal into an error at the attribute that it concerns.
pub(super) fn explain(refusal: &Refusal) -> Diagnostic {
    let path = match refusal.subject() {
        Subject::Cluster(subject) => spec::path(&subject),
        Subject::Restore(None) => Some(Path::root("restore")),
        Subject::Restore(Some(name)) => Some(at(name)),
    };
    refused(refusal.title(), path, refusal)
}
