//! Schema and validation of the `defragmentation` attribute.

use formats::backup::{Schedule, ScheduleError};
use formats::defragmentation::Policy;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

const TIME_ZONE: &str = "UTC";
const MIN_FREE_PERCENT: u8 = 40;

model! {
    /// Occasions on which the hosts defragment their members.
    pub(crate) struct DefragmentationModel {
        /// Whether the hosts free space without a schedule. If etcd has the alarm `NOSPACE`, they compact its history, defragment the
        /// members and clear the alarm, at most every five minutes, and only if the live data use at most 70 % of the quota. With three
        /// or more members, they also defragment a file that exceeds 80 % of the quota and is at least half empty, at most once an hour.
        /// Default: `true`.
        automatic: Value<bool> = optional().changes_online(),
        /// Schedule as five cron fields (minute, hour, day of month, month, day of week), or `@hourly`, `@daily`, `@weekly`, `@monthly`
        /// or `@yearly`. A member that cannot take its turn within an hour waits for the next scheduled time. Default: no schedule.
        schedule: Value<String> = optional().changes_online(),
        /// Time zone of `schedule`, by its IANA name, such as `Europe/Berlin`.
        time_zone: Value<String> = optional().default(TIME_ZONE).changes_online(),
        /// Minimum share of free pages in a member's database file, in percent. The schedule skips a member with less.
        min_free_percent: Value<i64> = optional().default(i64::from(MIN_FREE_PERCENT)).changes_online().check(between(0, 99)),
    }
}

/// Converts the attribute to the settings of the hosts, with the default for each value that is null or unknown. Returns `None` if the
/// hosts have nothing to do.
pub(crate) fn policy(model: &Value<DefragmentationModel>) -> Option<Policy> {
    let DefragmentationModel { automatic, schedule, time_zone, min_free_percent } =
        model.known().cloned().unwrap_or_default();
    let min_free_percent = min_free_percent.known().and_then(|it| u8::try_from(*it).ok());
    let policy = Policy {
        schedule: schedule.known().cloned(),
        time_zone: time_zone.known().map_or(TIME_ZONE, String::as_str).to_owned(),
        min_free_percent: min_free_percent.unwrap_or(MIN_FREE_PERCENT),
        automatic: automatic.known() != Some(&false),
    };
    (policy.automatic || policy.schedule.is_some()).then_some(policy)
}

/// Validates the schedule and the time zone. Unknown values are skipped.
pub(crate) fn check(model: &Value<DefragmentationModel>) -> Option<Diagnostic> {
    let model = model.known()?;
    let cron = model.schedule.known().map_or("@daily", String::as_str);
    let error =
        Schedule::new(cron, model.time_zone.known().map_or(TIME_ZONE, String::as_str)).err()?;
    let name = if matches!(error, ScheduleError::Zone(_)) { "time_zone" } else { "schedule" };
    let at = Path::root("defragmentation").attribute(name);
    Some(Diagnostic::error(format!("Invalid `{name}`"), &error).at(at))
}
