//! The advice about space that the hosts have freed by themselves, or cannot free (ADR 0027).
#![expect(clippy::disallowed_methods, reason = "judges the age of an event by the clock")]

use formats::backup::UnixSeconds;
use formats::defragmentation::{Activity, activity_path};
use host::Host;
use jiff::Timestamp;
use planner::etcd::ClusterName;
use planner::health::Advisory;

const MAX_BYTES: u64 = 64 << 10;
const HOUR: UnixSeconds = 3600;
/// Seconds for which an event is reported.
const REPORTED: UnixSeconds = 7 * 24 * HOUR;

/// Reads the activity of a host. A file that cannot be read counts as empty, because it only yields advice.
pub(super) async fn read(host: &Host, cluster: &ClusterName) -> Activity {
    let file = host.read(&activity_path(cluster.as_str()), MAX_BYTES).await;
    file.ok().and_then(|it| serde_json::from_slice(&it.content).ok()).unwrap_or_default()
}

/// Returns the advice for the activities of these hosts. `is_full` is true while etcd has the alarm NOSPACE.
pub(super) fn advisories(hosts: &[(&str, &Activity)], is_full: bool) -> Vec<Advisory> {
    advisories_at(hosts, is_full, Timestamp::now().as_second())
}

fn advisories_at(hosts: &[(&str, &Activity)], is_full: bool, now: UnixSeconds) -> Vec<Advisory> {
    let age =
        |at: Option<UnixSeconds>| Some(now.saturating_sub(at?)).filter(|it| it.abs() < REPORTED);
    let mut found = Vec::new();
    if let Some(age) = hosts.iter().filter_map(|(_, it)| age(it.cleared)).min() {
        found.push(Advisory::ClearedAlarm(ago(age)));
    }
    let (names, ages): (Vec<_>, Vec<_>) =
        hosts.iter().filter_map(|(host, it)| Some(((*host).to_owned(), age(it.shrunk)?))).unzip();
    if let Some(age) = ages.into_iter().min() {
        found.push(Advisory::ShrunkDatabase(names, ago(age)));
    }
    for (host, activity) in hosts {
        if is_full && let Some(reason) = &activity.hindrance {
            found.push(Advisory::HinderedRecovery((*host).to_owned(), reason.clone()));
        }
    }
    found
}

fn ago(age: UnixSeconds) -> String {
    if age < 2 * HOUR {
        return format!("{} min ago", age.max(0) / 60);
    }
    format!("{} h ago", age / HOUR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_events_for_a_week_and_hindrance_during_alarm() {
        let a = Activity { cleared: Some(0), shrunk: Some(0), ..Activity::default() };
        let hindrance = Some("no room".to_owned());
        let b = Activity { shrunk: Some(60), hindrance, ..Activity::default() };
        let lines = |is_full, now| -> Vec<String> {
            let found = advisories_at(&[("a", &a), ("b", &b)], is_full, now);
            found.iter().map(ToString::to_string).collect()
        };
        assert_eq!(
            lines(false, 2 * HOUR),
            [
                "etcd was full, and its hosts freed space and cleared the alarm 2 h ago",
                "a mostly empty database neared the quota, and was defragmented on a, b 119 min ago",
            ]
        );
        assert_eq!(lines(true, 60 + REPORTED), ["b does not free etcd's space by itself: no room"]);
        assert_eq!(lines(false, 60 + REPORTED), [""; 0]);
    }
}
