//! Validation of a backup's configuration, and its conversion into the inputs of the planner and the driver.

use std::collections::BTreeSet;

use formats::backup::{Compression, Retention, Schedule, ScheduleError};
use planner::backup::{Leave, Refusal};
use planner::health::Findings;
use planner::load_balancer::Command;
use planner::name::{Name, OnDestroy};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::{EtcdBackupModel, RetentionModel, directory, needs_drill, needs_snapshot};
use crate::attributes::recipient::parse_recipient;
use crate::drivers::OwnedResource;
use crate::drivers::backup::{Destination, KIND, RunConfig};
use crate::lifecycle::recorded_config::applied;
use crate::provider::host_model::known;
use crate::provider::{Client, Unresolved};
use crate::reports::explain::refused;

/// Parses `schedule` and `time_zone`. A valid placeholder stands in for an unknown value, so that the other value is still checked.
pub(super) fn schedule(model: &EtcdBackupModel) -> Result<Schedule, ScheduleError> {
    let text = |value: &Value<String>, otherwise: &str| {
        value.known().map_or_else(|| otherwise.to_owned(), String::clone)
    };
    Schedule::new(&text(&model.schedule, "0 0 * * *"), &text(&model.time_zone, "UTC"))
}

/// Validates the configuration without contacting any host. Unknown values are skipped.
pub(super) fn check(model: &EtcdBackupModel) -> Diagnostics {
    let mut found = Diagnostics::new();
    if let Err(error) = schedule(model) {
        let name = if matches!(error, ScheduleError::Zone(_)) { "time_zone" } else { "schedule" };
        let summary = format!("Invalid `{name}`");
        found.push(Diagnostic::error(summary, &error).at(Path::root(name)));
    }
    if model.store.is_known() && model.directory.is_known() {
        let detail = "`store` and `directory` are both set.";
        let error = Diagnostic::error("Two destinations for snapshots", detail);
        let hint =
            "Set only one of them. To use both destinations, create a second `ha_etcd_backup`.";
        found.push(error.at(Path::root("directory")).hint(hint));
    }
    if model.every_member == Value::Known(true) && model.store.known().is_some() {
        let detail = "`every_member` and `store` are both set. The loss of a host does not affect the snapshots in a store.";
        let error = Diagnostic::error("`every_member` needs a `directory`", detail);
        found.push(error.at(Path::root("every_member")).hint("Remove `every_member`."));
    }
    if let Value::Known(it) = &model.retention {
        let all = [&it.last, &it.hourly, &it.daily, &it.weekly, &it.monthly];
        let has_unknown = all.iter().any(|it| it.is_unknown());
        if !has_unknown && retention(it).is_empty() {
            let detail = "Every rule in `retention` is unset or 0.";
            let error = Diagnostic::error("No snapshot would be kept", detail);
            let hint = "Set at least one rule, such as `retention = { last = 7 }`.";
            found.push(error.at(Path::root("retention")).hint(hint));
        }
    }
    let keys = model.encryption.known().and_then(|it| it.recipients.known());
    found.extend(keys.into_iter().flatten().enumerate().filter_map(|it| recipient(it).err()));
    if let Some(cron) = model.restore_drill.known().and_then(|it| it.schedule.known())
        && let Err(error) = Schedule::new(cron, "UTC")
    {
        let at = Path::root("restore_drill").attribute("schedule");
        found.push(Diagnostic::error("Invalid restore drill schedule", &error).at(at));
    }
    if let Some(words) = model.on_failure.known().and_then(|it| it.command.known())
        && let Err(error) = Command::new(words)
    {
        let at = Path::root("on_failure").attribute("command");
        found.push(Diagnostic::error("Invalid `on_failure` command", &error).at(at));
    }
    found
}

/// Parses an element of `encryption.recipients`, and returns its canonical text.
fn recipient((index, text): (usize, &String)) -> Result<String, Diagnostic> {
    let at = Path::root("encryption").attribute("recipients").index(index);
    parse_recipient(text, at).map(|it| it.to_string())
}

/// Returns the field `name` of the optional object `parent`, or `None` if the object is null.
fn field<'a, M, T>(
    object: &'a Value<M>,
    (parent, name): (&str, &str),
    get: impl FnOnce(&'a M) -> &'a Value<T>,
) -> Result<Option<&'a T>, Unresolved> {
    match known(object, &Path::default(), parent)? {
        Some(object) => known(get(object), &Path::root(parent), name),
        None => Ok(None),
    }
}

fn retention(model: &RetentionModel) -> Retention {
    let number = |value: &Value<i64>| value.known().and_then(|it| u32::try_from(*it).ok());
    let [last, hourly, daily, weekly, monthly] =
        [&model.last, &model.hourly, &model.daily, &model.weekly, &model.monthly]
            .map(|it| number(it).unwrap_or_default());
    Retention { last, hourly, daily, weekly, monthly }
}

/// Builds the configuration of a run. `before` is `None` if the run creates the backup.
pub(super) fn run_config(
    model: &EtcdBackupModel,
    client: &Client,
    id: &str,
    before: Option<&EtcdBackupModel>,
    findings: &Findings,
) -> Result<RunConfig, Unresolved> {
    let is_new = before.is_none();
    let missing = |name: &str| {
        let detail = format!("`{name}` has no value, or its value cannot be used.");
        let error = Diagnostic::error("Missing or invalid backup attribute", detail);
        Unresolved::Invalid(error.at(Path::root(name)))
    };
    let text = |value: &Value<String>, name: &str| {
        known(value, &Path::default(), name)?.cloned().ok_or_else(|| missing(name))
    };
    let (name, schedule) = (text(&model.name, "name")?, text(&model.schedule, "schedule")?);
    let cluster = model.cluster.known().ok_or_else(|| missing("cluster"))?;
    let at = Path::root("cluster");
    let cluster_name = known(&cluster.name, &at, "name")?.ok_or_else(|| missing("cluster"))?;
    let cluster_id = known(&cluster.id, &at, "id")?.ok_or_else(|| missing("cluster"))?;
    let zone = text(&model.time_zone, "time_zone")?;
    let into = match known(&model.store, &Path::default(), "store")? {
        Some(store) => Destination::Store(client.object_store(store, &Path::root("store"))?),
        None => Destination::Directory(text(&directory(model), "directory")?),
    };
    let title = RunConfig::called(cluster_name, &name);
    let keys = field(&model.encryption, ("encryption", "recipients"), |it| &it.recipients)?;
    let recipients = keys.into_iter().flatten().enumerate().map(recipient);
    let drill = field(&model.restore_drill, ("restore_drill", "schedule"), |it| &it.schedule)?;
    let metrics = known(&model.metrics_directory, &Path::default(), "metrics_directory")?;
    let command = field(&model.on_failure, ("on_failure", "command"), |it| &it.command)?;
    Ok(RunConfig {
        name: name.parse().map_err(|_| missing("name"))?,
        cluster: cluster_name.parse().map_err(|_| missing("cluster"))?,
        cluster_id: cluster_id.clone(),
        schedule: (schedule, zone),
        into,
        every_member: known(&model.every_member, &Path::default(), "every_member")?.copied(),
        compression: match model.compression.known().map(String::as_str) {
            Some("none") => Compression::None,
            _ => Compression::Zstd,
        },
        retention: model.retention.known().map(retention).unwrap_or_default(),
        recipients: recipients.collect::<Result<_, _>>().map_err(Unresolved::Invalid)?,
        drill_schedule: drill.cloned(),
        metrics_directory: metrics.cloned(),
        prior_metrics_directory: before.and_then(|it| it.metrics_directory.known()).cloned(),
        on_failure: command.cloned().unwrap_or_default(),
        own: OwnedResource::new(KIND, &title, id, is_new, applied(model)),
        on_destroy: leave(model).on_destroy,
        lost_hosts: lost_hosts(model),
        is_known: !is_new,
        needs_snapshot: needs_snapshot(before, model, findings),
        needs_drill: needs_drill(before, model),
        hosts: std::sync::Arc::clone(&client.hosts),
    })
}

/// Returns the settings for destroying the backup.
pub(super) fn leave(model: &EtcdBackupModel) -> Leave {
    let purges = model.on_destroy.known().is_some_and(|it| it == "purge");
    let on_destroy = if purges { OnDestroy::Purge } else { OnDestroy::Keep };
    Leave { on_destroy, lost_hosts: lost_hosts(model) }
}

pub(super) fn lost_hosts(model: &EtcdBackupModel) -> BTreeSet<Name> {
    model.lost_hosts.known().into_iter().flatten().filter_map(|it| it.parse().ok()).collect()
}

/// Converts a refusal of the planner to an error.
pub(super) fn explain(refusal: &Refusal) -> Diagnostic {
    refused(refusal.title(), Some(Path::root("cluster")), refusal)
}
