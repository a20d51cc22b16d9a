//! Tests of the plan for members whose `instance_id` changes.

use super::*;
use crate::resources::etcd_cluster::lifecycle::degraded::DegradedMember;

/// Returns `members` with one character for each member's ID: `?` is unknown and `-` is null.
fn with_ids(ids: &str) -> Json {
    let member = |(at, id): (usize, char)| {
        let id = (id != '-').then(|| id.to_string());
        let host = json!({"address": format!("192.0.2.{}", at + 1), "instance_id": id});
        ("abcde"[at..=at].to_owned(), json!({"host": host}))
    };
    json!({"members": Json::Object(ids.chars().enumerate().map(member).collect())})
}

/// Builds the findings of a refresh from one character for each member: `u` is unreachable, `s` stopped, and `e` empty.
fn refreshed(health: &str) -> PrivateState {
    let mut private = PrivateState::default();
    for (key, it) in "abcde".chars().map(String::from).zip(health.chars()) {
        private.common.unreachable.extend((it == 'u').then(|| key.clone()));
        private.unhealthy.extend((it != '.').then(|| key.clone()));
        private.degraded.extend((it == 'e').then_some((key, DegradedMember::Blank)));
    }
    private
}

async fn is_refused(before: &str, edit: &Json, health: &str) -> bool {
    let diags = reported(Some(&with_ids(before)), edit, refreshed(health)).await.diags;
    if diags.has_errors() {
        expect(&diags, edit, "members", "would lose the etcd quorum");
    }
    diags.has_errors()
}

#[tokio::test]
async fn refuses_more_replacements_than_tolerated() {
    for (before, after, health, expected) in [
        ("123", "12?", "...", false),
        ("123", "1??", "...", true),
        ("123", "145", "...", true),
        ("12345", "123??", ".....", false),
        ("12345", "12???", ".....", true),
        ("1", "?", ".", true),
        ("12", "1?", "..", true),
        ("---", "???", "...", false),
        ("123", "---", "...", false),
        // A failed member counts, but only once.
        ("123", "12?", ".s.", true),
        ("123", "12?", ".e.", true),
        ("123", "12?", "..u", false),
        ("123", "12?", "uuu", true),
        ("123", "456", "uuu", true),
        // An interrupted apply has replaced c.
        ("123", "124", ".su", false),
        ("123", "1?4", "..u", true),
        ("123", "145", ".ee", false),
    ] {
        let found = is_refused(before, &with_ids(after), health).await;
        assert_eq!(found, expected, "{before} to {after} with {health}");
    }
    assert!(is_refused("123", &json!({"members": "?"}), "...").await);
}

/// Returns `members` from entries such as `a1x`: the key, the last octet of the address, and the ID.
fn entries(text: &str) -> Json {
    let member = |it: &str| {
        let address =
            if &it[1..2] == "?" { "?".to_owned() } else { format!("192.0.2.{}", &it[1..2]) };
        let id = Some(&it[2..]).filter(|it| !it.is_empty());
        (it[..1].to_owned(), json!({"host": {"address": address, "instance_id": id}}))
    };
    json!({"members": Json::Object(text.split(' ').map(member).collect())})
}

#[tokio::test]
async fn counts_removed_entries() {
    for (after, expected) in [
        ("a11 d4? e5?", true),
        ("a11 d?? e??", true),
        ("a11", true),
        ("d?? e?? f??", true),
        ("a11 b22 d??", false),
        ("a11 b22", false),
        ("d11 e22 f33", false),
        ("d?1 e?2 f?3", false),
    ] {
        assert_eq!(is_refused("123", &entries(after), "...").await, expected, "{after}");
    }
    assert!(is_refused("123", &entries("a11 b22 d??"), ".s.").await);
    let steps =
        reported(Some(&with_ids("123")), &entries("a11 b22 d44"), refreshed("...")).await.steps;
    assert!(steps[0].starts_with("remove c from the cluster"), "{steps:?}");
}

#[tokio::test]
async fn counts_unknown_addresses_under_deletion_protection() {
    let mut in_cluster = members("a b c");
    for key in ["a", "b"] {
        in_cluster[key]["address"] = "?".into();
    }
    for (edit, health, expected) in [
        (entries("a? b? c?"), "...", true),
        (entries("a1 b? c?"), "...", true),
        (entries("d? e? f?"), "...", true),
        // The IDs come too late to show that the machines stay.
        (entries("a?1 b?2 c?3"), "...", true),
        (json!({"members": in_cluster}), "...", true),
        (json!({"members": "?"}), "...", true),
        (entries("a1 b2 c?"), "...", false),
        (entries("a1 b2 c?"), ".s.", true),
        (entries("a1 b2 c3 d? e?"), "...", false),
        (edited(entries("a1 b? c?"), &json!({"lost_hosts": ["b", "c"]})), ".uu", false),
    ] {
        assert_eq!(is_refused("---", &edit, health).await, expected, "{edit} with {health}");
        let unprotected = edited(edit, &json!({"deletion_protection": false}));
        assert!(!is_refused("---", &unprotected, health).await, "{unprotected} with {health}");
    }
}

#[tokio::test]
async fn names_leaving_machines_without_id() {
    let warning = async |after: &str| {
        let diags = plan_of(Some(&with_ids("---")), &entries(after)).await;
        let found = diags.iter().find(|it| it.summary().contains("must keep running"));
        found.map(|it| it.detail().to_owned()).unwrap_or_default()
    };
    assert!(warning("a1 d4 e5").await.contains("machines of b, c must keep running"));
    assert_eq!(warning("a1 b2 d4").await, "");
    assert_eq!(warning("d1 e2 f3").await, "");
}

#[tokio::test]
async fn accepts_lost_hosts() {
    let lost = edited(with_ids("1??"), &json!({"lost_hosts": ["b", "c"]}));
    assert!(!is_refused("123", &lost, ".uu").await);
    assert!(is_refused("123", &lost, "...").await);
}

/// Terraform plans again during the apply, when the old machine is already destroyed.
#[tokio::test]
async fn accepts_in_second_plan_what_first_accepted() {
    for health in ["...", "..u", "..e", ".s.", ".u.", ".su", ".ee", "uuu"] {
        for (first, second) in [("12?", "123"), ("12?", "124"), ("1??", "124"), ("1??", "145")] {
            let was_refused = is_refused("123", &with_ids(first), health).await;
            let is_refused = is_refused("123", &with_ids(second), health).await;
            assert!(was_refused || !is_refused, "{first}, then {second} with {health}");
        }
    }
}

#[tokio::test]
async fn lists_steps_of_replacement() {
    let steps = async |before: &str, after: &str| {
        reported(Some(&with_ids(before)), &with_ids(after), PrivateState::default()).await.steps
    };
    for after in ["12?", "124"] {
        assert_eq!(steps("123", after).await[0], "remove c from the cluster: its data is missing");
    }
    assert_eq!(steps("---", "123").await, [""; 0]);
    assert_eq!(steps("123", "---").await, [""; 0]);
}

#[tokio::test]
async fn warns_of_unknown_address_without_id() {
    let warns = async |key: &str, host: Json| {
        let mut all = members("a b c");
        all[key] = json!({"host": host});
        let diags = plan_of(Some(&json!({})), &json!({"members": all})).await;
        diags.iter().any(|it| it.summary().contains("replaced unnoticed"))
    };
    assert!(warns("c", json!({"address": "?"})).await);
    assert!(!warns("d", json!({"address": "?"})).await);
    assert!(!warns("c", json!({"address": "?", "instance_id": "?"})).await);
    assert!(!warns("c", json!({"address": "?", "host_key": "?"})).await);
}
