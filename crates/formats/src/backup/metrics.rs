//! Metrics of a backup, in the format of node-exporter's textfile collector.

use std::fmt::{Display, Write as _};

use super::activity::{Activity, Success};
use super::drill::drill_due;
use super::schedule::{Schedule, UnixSeconds};
use super::settings::Settings;

/// Returns the path of the file to which a host writes the metrics of a backup.
pub fn metrics_path(directory: &str, cluster: &str, backup: &str) -> String {
    format!("{}/ha_etcd_backup_{cluster}_{backup}.prom", directory.trim_end_matches('/'))
}

/// Renders the metrics of one backup on one host. `schedule` is the schedule of its snapshots.
pub fn metrics(
    settings: &Settings,
    schedule: &Schedule,
    activity: &Activity,
    now: UnixSeconds,
) -> String {
    // Names of clusters and backups contain no characters that a label value would have to escape.
    let labels = format!("cluster=\"{}\",backup=\"{}\"", settings.cluster.name, settings.name);
    let mut text = String::new();
    let mut gauge = |name: &str, help: &str, value: &dyn Display| {
        let name = format!("ha_etcd_backup_{name}");
        // Writing to a string cannot fail.
        let _ =
            writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n{name}{{{labels}}} {value}");
    };
    if let Some(last) = &activity.snapshot {
        let help = "Time at which this host last stored a snapshot.";
        gauge("last_success_timestamp_seconds", help, &last.at);
        gauge("last_size_bytes", "Stored size of this host's last snapshot.", &last.size);
        gauge("last_duration_seconds", "Duration of this host's last snapshot.", &seconds(last));
    }
    let is_failed = u8::from(activity.snapshot_failure.is_some());
    gauge("failed", "1 if this host's last snapshot or upload failed.", &is_failed);
    if let Some(due) = activity.covered.map_or_else(|| schedule.last(now), |it| schedule.next(it)) {
        let help = "First scheduled time for which this host knows of no snapshot.";
        gauge("next_due_timestamp_seconds", help, &due);
    }
    let Ok(Some(drills)) = settings.drill_schedule() else { return text };
    if let Some(last) = &activity.drill {
        let help = "Time at which a restore drill last passed on this host.";
        gauge("drill_last_success_timestamp_seconds", help, &last.at);
        let help = "Duration of the last restore drill that passed on this host.";
        gauge("drill_last_duration_seconds", help, &seconds(last));
    }
    let is_failed = u8::from(activity.drill_failure.is_some());
    gauge("drill_failed", "1 if this host's last restore drill failed.", &is_failed);
    let done = activity.drilled_until.unwrap_or(now);
    if let Some(due) = drill_due(&drills, done, settings.member.rank) {
        gauge("drill_next_due_timestamp_seconds", "Time of this host's next restore drill.", &due);
    }
    text
}

fn seconds(success: &Success) -> String {
    format!("{}.{:03}", success.milliseconds / 1000, success.milliseconds % 1000)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::backup::{Drill, Failure};

    fn samples(drill: Option<Drill>, activity: &Activity) -> Vec<String> {
        let settings = json!({
            "format": 1, "name": "n", "cluster": {"name": "p", "resource": "1"},
            "member": {
                "name": "a", "rank": 0, "endpoint": "", "authority": "", "certificate": "", "key": "",
            },
            "schedule": "0 * * * *", "time_zone": "UTC", "directory": "/b",
            "compression": "zstd", "retention": {"last": 1},
        });
        let (mut settings, schedule) = Settings::parse(settings.to_string().as_bytes()).unwrap();
        settings.drill = drill;
        let text = metrics(&settings, &schedule, activity, 4000);
        let samples = text.lines().filter_map(|it| it.strip_prefix("ha_etcd_backup_"));
        samples.map(|it| it.replace("{cluster=\"p\",backup=\"n\"} ", "=")).collect()
    }

    #[test]
    fn renders_only_known_values() {
        let expected = ["failed=0", "next_due_timestamp_seconds=3600"];
        assert_eq!(samples(None, &Activity::default()), expected);
        let success = Success { snapshot: String::new(), at: 3610, milliseconds: 2050, size: 7 };
        let activity = Activity {
            snapshot: Some(success.clone()),
            covered: Some(3600),
            drill: Some(Success { at: 50, ..success }),
            drill_failure: Some(Failure { at: 60, reason: String::new() }),
            drilled_until: Some(60),
            ..Activity::default()
        };
        let drill = Drill { schedule: "0 0 * * *".to_owned(), programs: String::new() };
        let expected = [
            "last_success_timestamp_seconds=3610",
            "last_size_bytes=7",
            "last_duration_seconds=2.050",
            "failed=0",
            "next_due_timestamp_seconds=7200",
            "drill_last_success_timestamp_seconds=50",
            "drill_last_duration_seconds=2.050",
            "drill_failed=1",
            "drill_next_due_timestamp_seconds=86400",
        ];
        assert_eq!(samples(Some(drill), &activity), expected);
        assert_eq!(samples(None, &activity), expected[..5]);
        assert_eq!(metrics_path("/m/", "p", "n"), "/m/ha_etcd_backup_p_n.prom");
    }
}
