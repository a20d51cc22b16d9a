//! What a plan announces of members that have to be replaced although no file was edited.

use planner::etcd::{MemberId, Step};
use serde_json::json;

use super::*;
use crate::resources::etcd_cluster::degraded::DegradedMember;

/// Of a, b and c.
async fn with_degraded(edit: Json, degraded: &[(&str, DegradedMember)]) -> Reported {
    let degraded = degraded.iter().map(|(key, it)| ((*key).to_owned(), *it)).collect();
    let reported =
        reported(Some(&json!({})), &edit, PrivateState { degraded, ..PrivateState::default() })
            .await;
    assert!(!reported.diags.has_errors(), "{:?}", reported.diags);
    reported
}

fn removal(key: &str) -> Step {
    let (member, host) = (MemberId(0), key.parse().ok());
    Step::RemoveMember { label: key.to_owned(), member, host }
}

#[tokio::test]
async fn replaces_member_without_data() {
    let reported = with_degraded(json!({}), &[("c", DegradedMember::Blank)]).await;
    assert_eq!(
        reported.steps,
        [
            "remove c from the cluster",
            "add c as a learner at https://192.0.2.3:2380",
            "start the learner c",
            "promote learner c to voting member",
        ]
    );
    assert!(reported.approved.allows(&removal("c")) && !reported.approved.allows(&removal("b")));
    assert!(reported.approved.allows(&Step::MoveAside { host: "c".parse().unwrap() }));
    // The first one leads no more.
    let reported = with_degraded(json!({}), &[("a", DegradedMember::Blank)]).await;
    assert_eq!(reported.steps[0], "remove a from the cluster");
}

#[tokio::test]
async fn replaces_corrupt_member() {
    let reported = with_degraded(json!({}), &[("b", DegradedMember::Corrupt)]).await;
    let steps: Vec<_> = reported.steps.iter().map(String::as_str).collect();
    assert_eq!(steps[..2], ["remove b from the cluster", "clear the alarm of the former member 2"]);
    assert!(
        steps.contains(
            &"stop what is left on b of a former member and rename its data to `*.aside-*`"
        )
    );
    assert!(steps.contains(&"promote learner b to voting member"));
    assert!(reported.approved.allows(&removal("b")));
    assert!(reported.approved.allows(&Step::MoveAside { host: "b".parse().unwrap() }));
    // The leader gives the leadership away before.
    let reported = with_degraded(json!({}), &[("a", DegradedMember::Corrupt)]).await;
    assert_eq!(
        reported.steps[..2],
        ["transfer leadership from a to b", "remove a from the cluster"]
    );
}

#[tokio::test]
async fn repairs_edits_after_recovery() {
    let reported =
        with_degraded(json!({"election_timeout": "2s"}), &[("c", DegradedMember::Blank)]).await;
    let at = |step: &str| reported.steps.iter().position(|it| it == step);
    let settings = at("restart etcd on a with 3.6.16 and its new settings");
    assert!(at("promote learner c to voting member") < settings, "{:?}", reported.steps);
    // Its key has left the map as well.
    let reported =
        with_degraded(json!({"members": members("a b")}), &[("c", DegradedMember::Blank)]).await;
    assert!(
        reported.steps.contains(&"remove c from the cluster".to_owned()),
        "{:?}",
        reported.steps
    );
    assert!(reported.approved.allows(&removal("c")));
}

/// An earlier run may have ended between its start and its vote, and another one may have dropped it.
#[tokio::test]
async fn cleans_up_unfinished_member() {
    let reported = with_degraded(json!({"members": members("a b c d")}), &[]).await;
    assert!(reported.approved.allows(&Step::MoveAside { host: "d".parse().unwrap() }));
    assert!(reported.approved.allows(&removal("d")) && !reported.approved.allows(&removal("c")));
    let reported = with_degraded(json!({}), &[]).await;
    assert_eq!((reported.steps, reported.approved), (Vec::new(), ApprovedChanges::default()));
}

#[tokio::test]
async fn approves_only_possible_repairs() {
    let reported =
        with_degraded(json!({}), &[("b", DegradedMember::Blank), ("c", DegradedMember::Blank)])
            .await;
    assert_eq!(reported.steps, Vec::<String>::new());
    assert!(!reported.approved.allows(&removal("c")));
}

#[test]
fn reads_old_private_state() {
    let private: PrivateState =
        serde_json::from_str(r#"{"announced":{},"pins":{},"last":{}}"#).unwrap();
    assert!(private.degraded.is_empty());
    let degraded = degraded::Found::from([("c".to_owned(), DegradedMember::Blank)]);
    let text = serde_json::to_string(&PrivateState { degraded, ..private }).unwrap();
    let end = r#""ill":{"c":"blank"},"has_quorum":false,"restored":0,"listed":{},"begun":{},"is_full":false}"#;
    assert!(text.ends_with(end), "{text}");
}
