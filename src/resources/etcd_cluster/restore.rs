//! `restore` of a cluster: what is written, what is wrong with it, and what it means.

use std::collections::BTreeMap;
use std::fmt;

use planner::Kind;
use planner::etcd::Desired;
use planner::etcd::restore::{
    Clients, MOST_GENERATION, Observed, Refusal, Step, Subject, Wanted, next, predict,
};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::model::configured;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::{EtcdClusterModel, members};
use super::{PrivateState, step_plan};
use crate::actions::etcd::{Consumer, RestoreRequest, Source};
use crate::actions::kubernetes;
use crate::engine::{ApprovedChanges, Fleet, steps_of};
use crate::resources::host::{HostModel, target};
use crate::resources::provider::{Client, Unresolved};
use crate::resources::refused;

model! {
    /// A restore. It happens once for each generation, and the number is kept on the hosts: a state that was lost repeats none.
    pub(crate) struct RestoreModel {
        /// A number that may only grow. With a higher one than before, the data of the cluster is replaced.
        generation: Value<i64> = required().check(between(1, MOST_GENERATION_HERE)),
        /// `snapshot`, or `survivor`: the most recent data of the members that are left. What only the lost members had written is
        /// lost.
        from: Value<String> = optional().default("snapshot").check(one_of(&["snapshot", "survivor"])),
        /// Name in `object_stores` of the provider. The first host that reaches it downloads the snapshot, and gets the keys for that
        /// alone. One of this, `file` and `directory`.
        store: Value<String> = optional(),
        /// A snapshot on the machine that runs Terraform, with its manifest next to it: `NAME.db.zst` or `NAME.db`, and `NAME.json`.
        file: Value<String> = optional(),
        /// Directory of an `ha_etcd_backup` on the hosts.
        directory: Value<String> = optional().check(text("an absolute path", |it| it.starts_with('/') && !it.ends_with('/'))),
        /// Name of a snapshot in `store` or `directory`, or `latest`: the newest that was verified.
        snapshot: Value<String> = optional().default("latest").check(text("a name without `/`", |it| !it.is_empty() && !it.contains('/'))),
        /// `cluster_resource` in the manifest of a snapshot that another cluster took. Without it, a restore accepts the snapshots of this
        /// cluster and of the clusters that it was created from.
        cluster_resource: Value<String> = optional().check(text("the `id` of an `ha_etcd_cluster`", |it| !it.is_empty())),
        /// Gives up what was written since the snapshot. Required while the cluster has a quorum.
        discard_current_data: Value<bool> = optional().default(false),
        /// States that API servers which cannot be reached, or are not managed here, are stopped.
        clients_stopped: Value<bool> = optional().default(false),
    }
}

#[expect(clippy::cast_possible_wrap, reason = "it is far below")]
const MOST_GENERATION_HERE: i64 = MOST_GENERATION as i64;

fn at(name: &'static str) -> Path {
    Path::root("restore").attribute(name)
}

/// What is wrong on its own, as far as it is known.
pub(super) fn check(model: &EtcdClusterModel) -> Diagnostics {
    let Value::Known(restore) = &model.restore else { return Diagnostics::new() };
    let error = |name, detail: &str| {
        Diagnostics::from(Diagnostic::error("Invalid `restore`", detail).at(at(name)))
    };
    let sources =
        [("store", &restore.store), ("file", &restore.file), ("directory", &restore.directory)];
    // What is not known yet may turn out to be left out.
    let is_open = sources.iter().any(|it| it.1.is_unknown());
    let given: Vec<_> = sources.iter().filter(|it| it.1.is_known()).map(|it| it.0).collect();
    let is_latest = restore.snapshot.known().is_none_or(|it| it == "latest");
    let from = match &restore.from {
        // Two sources are too many for either.
        Value::Unknown if given.len() < 2 => return Diagnostics::new(),
        Value::Unknown | Value::Null => None,
        Value::Known(from) => Some(from.as_str()),
    };
    match (from, given[..].as_ref()) {
        (Some("survivor"), []) => Diagnostics::new(),
        (Some("survivor"), [one, ..]) => {
            error(one, "With `from = \"survivor\"` the data comes from a member that is left.")
        }
        (_, []) if is_open => Diagnostics::new(),
        (_, []) => error("directory", "None of `file`, `directory` and `store` is set."),
        (_, ["file"]) if !is_latest => {
            let detail =
                "`file` names the snapshot already; `snapshot` is for `store` and `directory`.";
            error("snapshot", detail)
        }
        (_, [_]) => Diagnostics::new(),
        (_, [_, second, ..]) => {
            error(second, "More than one of `file`, `directory` and `store` is set.")
        }
    }
}

/// The highest generation that the state knows of.
pub(super) fn last_generation(prior: Option<&EtcdClusterModel>) -> u64 {
    let shown = prior.and_then(|it| it.access.known()?.generation.known());
    let asked = prior.and_then(|it| it.restore.known()?.generation.known());
    let highest = shown.into_iter().chain(asked).max();
    highest.and_then(|it| u64::try_from(*it).ok()).unwrap_or_default()
}

/// The number that a restore has.
fn generation(restore: &RestoreModel) -> Option<u64> {
    u64::try_from(*restore.generation.known()?).ok()
}

/// What `access` is to show. Unknown while it is not known whether it grows.
pub(super) fn shown(model: &EtcdClusterModel) -> Value<i64> {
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

/// Whether a restore is specified that the state has not seen. None: that is not known yet.
pub(super) fn grows(prior: Option<&EtcdClusterModel>, planned: &EtcdClusterModel) -> Option<bool> {
    match &planned.restore {
        Value::Null => Some(false),
        Value::Unknown => None,
        Value::Known(it) => generation(it).map(|it| last_generation(prior) < it),
    }
}

/// Plans to record a restore that is on the hosts, but in neither the state nor the configuration: its apply was interrupted, and
/// `restore` was taken back. Control planes must still follow it. Returns the step for the plan.
pub(super) fn adopt(
    prior: Option<&EtcdClusterModel>,
    planned: &mut EtcdClusterModel,
    private: &PrivateState,
) -> Option<String> {
    let restored = private.restored;
    if grows(prior, planned) != Some(false) || restored <= last_generation(prior) {
        return None;
    }
    let Value::Known(access) = &mut planned.access else { return None };
    access.generation = Value::Known(restored.try_into().ok()?);
    Some(format!("record the restore of generation {restored}, whose apply was interrupted"))
}

/// A number that was used before.
pub(super) fn shrinks(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    private: &PrivateState,
) -> Option<Diagnostic> {
    let generation = generation(planned.restore.known()?)?;
    let last_generation = last_generation(prior).max(private.restored);
    (generation < last_generation).then(|| {
        let detail = format!(
            "Generation {last_generation} was restored already, and {generation} is lower."
        );
        let error =
            Diagnostic::error("`generation` cannot be lowered", detail).at(at("generation"));
        let next = last_generation + 1;
        error.hint(&format!("Remove `restore`, or set it to {next} to restore once more."))
    })
}

/// What a plan needs to know of it. None: nothing is to be restored, or not all is known. `id`: of the cluster, once it has
/// one.
fn wanted(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    id: Option<&str>,
) -> Option<Wanted> {
    let restore = planned.restore.known().filter(|_| grows(prior, planned) == Some(true))?;
    let written = Written::of(restore)?;
    Some(Wanted {
        generation: generation(restore)?,
        source: written.to_string(),
        is_of_survivor: matches!(written, Written::Survivor),
        discards: *restore.discard_current_data.known()?,
        clients_stopped: *restore.clients_stopped.known()?,
        resource: match &restore.cluster_resource {
            Value::Null => id.map(str::to_owned),
            other => Some(other.known()?.clone()),
        },
    })
}

/// What a run is to do. None: nothing is to be restored.
///
/// # Errors
/// The provider has no such store, or it is not known yet.
pub(super) fn request(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    id: Option<&str>,
    client: &Client,
) -> Result<Option<RestoreRequest>, Unresolved> {
    let written = || Written::of(planned.restore.known()?);
    let Some((wanted, written)) = wanted(prior, planned, id).zip(written()) else {
        return Ok(None);
    };
    Ok(Some(RestoreRequest { wanted, source: written.source(client)? }))
}

/// Where the data comes from, as it is written. Of several snapshots None is the newest that was verified.
enum Written<'a> {
    Survivor,
    File(&'a String),
    Store(&'a String, Option<&'a String>),
    Directory(&'a String, Option<&'a String>),
}

impl<'a> Written<'a> {
    /// None: it is not known yet.
    fn of(restore: &'a RestoreModel) -> Option<Self> {
        if restore.from.known()? == "survivor" {
            return Some(Self::Survivor);
        }
        if let Value::Known(file) = &restore.file {
            return Some(Self::File(file));
        }
        let snapshot = Some(restore.snapshot.known()?).filter(|it| *it != "latest");
        if let Value::Known(store) = &restore.store {
            return Some(Self::Store(store, snapshot));
        }
        Some(Self::Directory(restore.directory.known()?, snapshot))
    }

    fn source(&self, client: &Client) -> Result<Source, Unresolved> {
        Ok(match self {
            Self::Survivor => Source::Survivor,
            Self::File(file) => Source::File(file.into()),
            Self::Store(store, snapshot) => {
                let store = client.object_store(store, &at("store"))?;
                Source::Store { store, snapshot: snapshot.cloned() }
            }
            Self::Directory(path, snapshot) => {
                Source::Directory { path: (*path).clone(), snapshot: snapshot.cloned() }
            }
        })
    }
}

/// A run that continues learns from it whether the same is specified.
impl fmt::Display for Written<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (placement, snapshot) = match self {
            Self::Survivor => return f.write_str("the data of a member that is left"),
            Self::File(file) => return write!(f, "the snapshot in the file {file}"),
            Self::Store(store, snapshot) => (format!("the store {store}"), snapshot),
            Self::Directory(path, snapshot) => ((*path).clone(), snapshot),
        };
        match snapshot {
            None => write!(f, "the newest verified snapshot in {placement}"),
            Some(name) => write!(f, "the snapshot {name} in {placement}"),
        }
    }
}

/// A store that the provider block does not have. One that it may have later is none.
fn missing_store(planned: &EtcdClusterModel, client: &Client) -> Option<Diagnostic> {
    let written = Written::of(planned.restore.known()?)?;
    match written.source(client) {
        Err(Unresolved::Invalid(error)) => Some(error),
        Err(Unresolved::Unknown(_)) | Ok(_) => None,
    }
}

/// What a plan reports a restore: its steps, and what is wrong with it. None: nothing is to be restored, or not all is known.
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
    let has_quorum = private.has_quorum && !is_begun;
    let (steps, approved, refusal) = step_plan(prior, planned, desired, &wanted, has_quorum);
    private.approved = approved;
    let errors = missing_store(planned, client).into_iter().chain(refusal.as_ref().map(explain));
    Some((steps.iter().map(ToString::to_string).collect(), errors.collect()))
}

/// The steps of a restore, what of them is announced, and why there are none.
fn step_plan(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
    desired: &Desired,
    wanted: &Wanted,
    has_quorum: bool,
) -> (Vec<Step>, ApprovedChanges, Option<Refusal>) {
    let mut etcd = step_plan::observed(prior, planned, desired);
    if wanted.is_of_survivor {
        step_plan::assume_same_machines(&mut etcd);
    }
    if !has_quorum {
        etcd.cluster = None;
    }
    let former: Vec<_> = etcd.former.keys().map(ToString::to_string).collect();
    let observed = Observed {
        etcd,
        progress: BTreeMap::new(),
        found: None,
        heard: desired.members.keys().cloned().collect(),
        clients: Clients::default(),
    };
    let apply = |it: &mut Observed, step: &Step| predict(desired, wanted, it, step);
    let found = steps_of(observed, |it| next(desired, wanted, it), apply);
    let mut approved = ApprovedChanges::by(&found.steps);
    // Hosts that are not as the state has them stop and switch as well.
    approved.add(Kind::Restore, members(planned).map(|(key, _)| key.as_str()));
    approved.add(Kind::Restore, former.iter().map(String::as_str));
    approved.add(Kind::MoveAside, former.iter().map(String::as_str));
    (found.steps, approved, found.end.refusal())
}

/// The hosts of a control plane, as those of the cluster remember them. None: the provider block leads to none of them.
pub(super) fn reach(consumer: &Consumer, client: &Client) -> Option<Fleet> {
    let transport = |(key, transport): (&String, &serde_json::Value)| {
        let model = configured::<HostModel>(transport).ok()?;
        let transport = target(&model, key, &Path::root("restore"), client, None).ok()?;
        Some((key.clone(), transport))
    };
    let targets = consumer.hosts.iter().map(transport).collect::<Option<BTreeMap<_, _>>>()?;
    let lock = format!("{}-{}", kubernetes::KIND, consumer.name);
    Some(Fleet::new(std::sync::Arc::clone(&client.hosts), targets, &lock))
}

/// A refusal as an error at what is at fault.
pub(super) fn explain(refusal: &Refusal) -> Diagnostic {
    let path = match refusal.subject() {
        Subject::Cluster(subject) => super::spec::path(&subject),
        Subject::Restore(None) => Some(Path::root("restore")),
        Subject::Restore(Some(name)) => Some(at(name)),
    };
    refused("etcd cluster", path, refusal)
}
