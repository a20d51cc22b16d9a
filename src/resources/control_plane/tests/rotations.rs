//! Tests of the plans for key rotations.

use super::refusals::{check, check_change, passes};
use super::*;

/// Returns the first word of each planned step, without steps that only write a record, and without consecutive duplicates.
async fn phases(prior: Json, edit: Json) -> String {
    let steps = reported(Some(&prior), &edit).await.steps;
    let mut verbs: Vec<_> = steps.iter().filter_map(|it| it.split(' ').next()).collect();
    verbs.retain(|it| *it != "record");
    verbs.dedup();
    verbs.join(" ")
}

#[tokio::test]
async fn lists_phases_in_order() {
    let secrets = json!({"rotations": {"encryption_key": 2}});
    assert_eq!(
        phases(json!({}), secrets.clone()).await,
        "add restart seal store switch restart seal store encrypt restart take"
    );
    assert!(reported(Some(&json!({})), &secrets).await.planned.recovery_bundle.is_unknown());
    let restored = edited(secrets.clone(), &json!({"etcd": etcd(json!({"generation": 1}))}));
    assert_eq!(phases(secrets, restored).await, "restart update store encrypt restart");

    let accounts = json!({"rotations": {"service_account_key": 2}});
    assert_eq!(
        phases(json!({}), accounts.clone()).await,
        "add restart seal store switch restart seal store take"
    );
    let last = edited(accounts.clone(), &json!({"trust_previous_service_account_key": false}));
    assert_eq!(phases(accounts, last).await, "stop restart seal store take");

    let kms = json!({"encryption_at_rest": "kms", "kms": {"socket": "/run/kms.sock"}});
    assert_eq!(phases(json!({}), kms).await, "restart switch restart seal store encrypt take");
}

#[tokio::test]
async fn refuses_loss_of_keys() {
    let secrets = json!({"rotations": {"encryption_key": 2}});
    check_change(secrets.clone(), json!({}), "rotations", "to 2 or more").await;
    let plain = edited(secrets, &json!({"encryption_at_rest": "none"}));
    check(plain, "encryption_at_rest", "there is no key").await;

    check(json!({"encryption_at_rest": "kms"}), "kms", "set `kms.socket`").await;
    passes(None, json!({"encryption_at_rest": "kms", "kms": {"socket": "?"}})).await;
    let kms = json!({"encryption_at_rest": "kms", "kms": {"socket": "/run/kms.sock"}});
    check_change(kms, json!({"encryption_at_rest": "secretbox"}), "kms", "keep it until").await;

    let trust = "trust_previous_service_account_key";
    let at_once = json!({"rotations": {"service_account_key": 2}, trust: false});
    check_change(json!({}), at_once, trust, "the tokens of all pods").await;
}

#[tokio::test]
async fn lists_removal_of_retired_cas() {
    let open = json!({"rotations": {"front_proxy_ca": 2}});
    let ended = edited(open.clone(), &json!({"trust_previous_ca": false}));
    let restored = edited(ended.clone(), &json!({"etcd": etcd(json!({"generation": 1}))}));
    for (prior, edit, is_listed) in [
        (&json!({}), &open, false),
        (&open, &ended, true),
        (&ended, &ended, false),
        (&ended, &restored, true),
    ] {
        let mut steps = reported(Some(prior), edit).await.steps;
        steps.retain(|it| !it.starts_with("take a snapshot"));
        let is_last = steps.last().is_some_and(|it| it.starts_with("remove retired CAs"));
        assert_eq!(is_last, is_listed, "{prior} to {edit}");
    }
}

#[tokio::test]
async fn publishes_restore_in_access() {
    for (generation, expected) in [(0, Value::Null), (1, Value::Known(1))] {
        let edit = json!({"etcd": etcd(json!({"generation": generation}))});
        let access = reported(Some(&json!({})), &edit).await.planned.access;
        assert_eq!(access.or_default().etcd_generation, expected);
    }
}
