//! From what is written to what it means.

use std::collections::BTreeSet;

use formats::backup::{Compression, Retention, Schedule, ScheduleError};
use planner::backup::{Leave, Refusal};
use planner::name::{Name, OnDestroy};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::{EtcdBackupModel, RetentionModel};
use crate::actions::OwnedResource;
use crate::actions::backup::{KIND, RunConfig, Where};
use crate::resources::host::known;
use crate::resources::provider::{Client, Unresolved};
use crate::resources::recorded::applied;
use crate::resources::refused;

/// When snapshots are due. In place of what is not known stands what no check refuses.
pub(super) fn schedule(model: &EtcdBackupModel) -> Result<Schedule, ScheduleError> {
    let text = |value: &Value<String>, otherwise: &str| {
        value.known().map_or_else(|| otherwise.to_owned(), String::clone)
    };
    Schedule::new(&text(&model.schedule, "0 0 * * *"), &text(&model.time_zone, "UTC"))
}

/// Everything that is wrong on its own, as far as it is known.
pub(super) fn check(model: &EtcdBackupModel) -> Diagnostics {
    let mut found = Diagnostics::new();
    if let Err(error) = schedule(model) {
        let name = if matches!(error, ScheduleError::Zone(_)) { "time_zone" } else { "schedule" };
        let summary = format!("Invalid `{name}`");
        found.push(Diagnostic::error(summary, &error).at(Path::root(name)));
    }
    match (&model.store, &model.directory) {
        (Value::Null, Value::Null) => {
            let detail = "Neither `store` nor `directory` is set.";
            let error = Diagnostic::error("No destination for snapshots", detail);
            found.push(error.hint("Set one of them."));
        }
        (Value::Known(_), Value::Known(_)) => {
            let detail = "`store` and `directory` are both set.";
            let error = Diagnostic::error("Two destinations for snapshots", detail);
            let hint = "Set one of them, and make another backup for the other.";
            found.push(error.at(Path::root("directory")).hint(hint));
        }
        _ => {}
    }
    if let Value::Known(it) = &model.retention {
        let all = [&it.last, &it.hourly, &it.daily, &it.weekly, &it.monthly];
        let is_open = all.iter().any(|it| it.is_unknown());
        if !is_open && retention(it).is_empty() {
            let detail = "Each of its numbers is left out or 0.";
            let error = Diagnostic::error("No snapshot would be kept", detail);
            let hint = "Set at least one, such as `retention = { last = 7 }`.";
            found.push(error.at(Path::root("retention")).hint(hint));
        }
    }
    found
}

fn retention(model: &RetentionModel) -> Retention {
    let number = |it: &Value<i64>| it.known().and_then(|it| u32::try_from(*it).ok());
    let [last, hourly, daily, weekly, monthly] =
        [&model.last, &model.hourly, &model.daily, &model.weekly, &model.monthly]
            .map(|it| number(it).unwrap_or_default());
    Retention { last, hourly, daily, weekly, monthly }
}

/// What the actions are to know.
pub(super) fn run_config(
    model: &EtcdBackupModel,
    client: &Client,
    id: &str,
    (is_new, needs_snapshot): (bool, bool),
) -> Result<RunConfig, Unresolved> {
    let missing = |name: &str| {
        let detail = "It is not there, or cannot be used.";
        let error = Diagnostic::error("The backup cannot be changed", detail);
        Unresolved::Invalid(error.at(Path::root(name)))
    };
    let text = |value: &Value<String>, name: &str| {
        known(value, &Path::default(), name)?.cloned().ok_or_else(|| missing(name))
    };
    let (name, schedule) = (text(&model.name, "name")?, text(&model.schedule, "schedule")?);
    let cluster = model.cluster.known().ok_or_else(|| missing("cluster"))?;
    let at = Path::root("cluster");
    let called = known(&cluster.name, &at, "name")?.ok_or_else(|| missing("cluster"))?;
    let cluster_id = known(&cluster.id, &at, "id")?.ok_or_else(|| missing("cluster"))?;
    let zone = text(&model.time_zone, "time_zone")?;
    let into = match known(&model.store, &Path::default(), "store")? {
        Some(store) => Where::Store(client.object_store(store, &Path::root("store"))?),
        None => Where::Directory(text(&model.directory, "directory")?),
    };
    let title = RunConfig::called(called, &name);
    Ok(RunConfig {
        name: name.parse().map_err(|_| missing("name"))?,
        cluster: called.parse().map_err(|_| missing("cluster"))?,
        cluster_id: cluster_id.clone(),
        schedule: (schedule, zone),
        into,
        compression: match model.compression.known().map(String::as_str) {
            Some("none") => Compression::None,
            _ => Compression::Zstd,
        },
        retention: model.retention.known().map(retention).unwrap_or_default(),
        own: OwnedResource::new(KIND, &title, id, is_new, applied(model)),
        lost_hosts: lost_hosts(model),
        is_known: !is_new,
        needs_snapshot,
        hosts: std::sync::Arc::clone(&client.hosts),
    })
}

/// What becomes of snapshots when the backup ends.
pub(super) fn leave(model: &EtcdBackupModel) -> Leave {
    let purges = model.on_destroy.known().is_some_and(|it| it == "purge");
    let on_destroy = if purges { OnDestroy::Purge } else { OnDestroy::Keep };
    Leave { on_destroy, lost_hosts: lost_hosts(model) }
}

pub(super) fn lost_hosts(model: &EtcdBackupModel) -> BTreeSet<Name> {
    model.lost_hosts.known().into_iter().flatten().filter_map(|it| it.parse().ok()).collect()
}

/// A refusal as an error.
pub(super) fn explain(refusal: &Refusal) -> Diagnostic {
    refused("backup", Some(Path::root("cluster")), refusal)
}
