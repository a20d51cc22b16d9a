//! Tests of the plans for an exhausted quota and for `defragmentation`.

use serde_json::json;

use super::*;

const DISARM: &str = "clear the NOSPACE alarm, so that etcd accepts writes again";

async fn steps_when_full(edit: Json) -> Vec<String> {
    let private = PrivateState { is_full: true, ..PrivateState::default() };
    let reported = reported(Some(&json!({})), &edit, private).await;
    assert!(!reported.diags.has_errors(), "{:?}", reported.diags);
    // A new quota also reaches the settings of the defragmentation service, after the repair.
    let last = reported.steps.iter().rfind(|it| !it.starts_with("set up the defragmentation"));
    assert_eq!(last.map(String::as_str), Some(DISARM));
    reported.steps
}

#[tokio::test]
async fn defragments_unless_quota_is_raised_enough() {
    let count = |steps: Vec<String>| {
        steps.iter().filter(|it| it.starts_with("compact") || it.starts_with("defragment")).count()
    };
    assert_eq!(count(steps_when_full(json!({})).await), 4);
    assert_eq!(count(steps_when_full(json!({"quota_backend_bytes": 2200_u64 << 20})).await), 4);
    assert_eq!(count(steps_when_full(json!({"quota_backend_bytes": 3_u64 << 30})).await), 0);
}

#[tokio::test]
async fn changes_schedule_without_restart() {
    let with = |schedule: &str| json!({"defragmentation": {"schedule": schedule}});
    let off = || json!({"defragmentation": {"automatic": false}});
    let set_up = ["set up the defragmentation service on a, b, c"];
    let rows: [(Json, Json, &[&str]); 7] = [
        (json!({}), with("@daily"), &set_up),
        (with("@daily"), with("@weekly"), &set_up),
        (with("@daily"), with("@daily"), &[]),
        (with("@daily"), json!({}), &set_up),
        (json!({}), json!({"defragmentation": {"automatic": true}}), &[]),
        (json!({}), off(), &["remove the defragmentation service on a, b, c"]),
        (off(), json!({}), &set_up),
    ];
    for (prior, edit, steps) in rows {
        let found = reported(Some(&prior), &edit, PrivateState::default()).await;
        assert_eq!(found.steps, steps, "{prior} {edit}");
    }
}

#[tokio::test]
async fn refuses_invalid_schedule() {
    let rows = [
        (json!({"schedule": "0 3 * *"}), "schedule", "cron needs five"),
        (json!({"schedule": "@daily", "time_zone": "Mars"}), "time_zone", "not an IANA time zone"),
    ];
    for (value, attribute, words) in rows {
        let edit = json!({"defragmentation": value});
        expect(&plan_of(None, &edit).await, &edit, &format!("defragmentation.{attribute}"), words);
    }
}
