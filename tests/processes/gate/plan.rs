//! `PlanResourceChange`.

use serde_json::{Value as Json, json};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;
use tfplugin::value::{Datum, Value};

use crate::gate::client::{
    assert_violation, identity, object, plan, plan_of, private, reported, seen, stored, things,
};
use crate::gate::rogue::{PrivateData, Thing, diag};

#[tokio::test]
async fn completes_plan() {
    let service = things(Thing::default()).await;
    let planned = plan(&service, plan_of(&json!({"name": "a", "secret": "s"}), &Json::Null)).await;
    assert_eq!(reported(&planned.diagnostics), "");
    let state = seen(planned.planned_state.as_ref());
    assert_eq!(state, json!({"name": "a", "size": 3, "id": "?", "seen": "?"}));
    assert_eq!(planned.planned_private, private(""));
    assert!(planned.requires_replace.is_empty());
}

#[tokio::test]
async fn keeps_unconfigured_values() {
    let service = things(Thing::default()).await;
    let planned = plan(&service, plan_of(&json!({"name": "a"}), &stored())).await;
    assert_eq!(reported(&planned.diagnostics), "");
    assert_eq!(seen(planned.planned_state.as_ref()), stored());
    assert_eq!(planned.planned_private, private("kept"));
    assert_eq!(planned.planned_identity, identity("a"));
}

#[tokio::test]
async fn reports_invalid_plan() {
    let check = async |thing: Thing, text: &str| {
        let service = things(thing).await;
        for prior in [Json::Null, stored()] {
            let config = json!({"name": "a", "secret": "s"});
            let planned = plan(&service, plan_of(&config, &prior)).await;
            assert_violation(&planned.diagnostics, text);
        }
    };
    let thing = |plan| Thing { plan, ..Thing::default() };
    let plan = thing(|change| {
        change.planned.name = "b".into();
        none()
    });
    check(plan, "`name` was planned as neither the configured nor the stored value").await;
    let plan = thing(|change| {
        change.planned.zone = "not configured".into();
        none()
    });
    // Only a create is checked. An update would be refused earlier, because `zone` is immutable.
    let service = things(plan).await;
    let planned = self::plan(&service, plan_of(&json!({"name": "a"}), &Json::Null)).await;
    assert_violation(
        &planned.diagnostics,
        "`zone` was planned as neither the configured nor the stored",
    );
    let plan = thing(|change| {
        change.planned.secret = change.config.secret.clone();
        none()
    });
    check(plan, "`secret` is write-only, but would have been stored").await;
    let plan = thing(|change| {
        change.planned.free = Value::Known(Datum::from("a value without its type"));
        none()
    });
    check(plan, "`free` does not have the type that the schema declares").await;
}

fn none() -> Diagnostics {
    Diagnostics::new()
}

#[tokio::test]
async fn refuses_unknown_replacement_path() {
    let thing = Thing {
        plan: |change| {
            change.replace.push(Path::root("timeouts").attribute("create"));
            none()
        },
        ..Thing::default()
    };
    let service = things(thing).await;
    let planned = plan(&service, plan_of(&json!({"name": "a"}), &stored())).await;
    assert_violation(
        &planned.diagnostics,
        "`timeouts.create` is marked as requiring replacement, but does not exist",
    );
    // At create there is nothing to replace.
    let planned = plan(&service, plan_of(&json!({"name": "a"}), &Json::Null)).await;
    assert_eq!(reported(&planned.diagnostics), "");
    assert!(planned.requires_replace.is_empty());
}

#[tokio::test]
async fn plans_nothing_after_error() {
    let thing = Thing { plan: |_| diag("no plan"), ..Thing::default() };
    let service = things(thing).await;
    let planned = plan(&service, plan_of(&json!({"name": "b"}), &stored())).await;
    assert_eq!(reported(&planned.diagnostics), "error: no plan");
    assert_eq!(planned.planned_state, object(&stored()));
    assert_eq!(planned.planned_private, private("kept"));
    assert_eq!(planned.planned_identity, identity("a"));
}

#[tokio::test]
async fn names_path_of_invalid_value() {
    let service = things(Thing::default()).await;
    let planned = plan(&service, plan_of(&json!({"name": ""}), &Json::Null)).await;
    assert_eq!(reported(&planned.diagnostics), "error: Invalid value for `name`");
    assert!(planned.diagnostics[0].attribute.is_some());
    let planned = plan(&service, plan_of(&json!({"name": "?"}), &Json::Null)).await;
    assert_eq!(reported(&planned.diagnostics), "");
}

#[tokio::test]
async fn plans_destroy() {
    let service = things(Thing::default()).await;
    let planned = plan(&service, plan_of(&Json::Null, &stored())).await;
    assert_eq!(reported(&planned.diagnostics), "");
    assert_eq!(planned.planned_state, object(&Json::Null));
    assert_eq!(planned.planned_private, private("kept"));
    assert_eq!(planned.planned_identity, identity("a"));
}

#[tokio::test]
async fn protects_from_destroy_and_replace() {
    let thing = Thing { protects: |_| diag("protected"), ..Thing::default() };
    let service = things(thing).await;
    let check = async |config: Json, diags: &str| {
        let planned = plan(&service, plan_of(&config, &stored())).await;
        assert_eq!(reported(&planned.diagnostics), diags, "{config}");
    };
    check(Json::Null, "error: protected").await;
    check(json!({"name": "a", "disk": "big"}), "error: protected").await;
    check(json!({"name": "b"}), "").await;
}

#[tokio::test]
async fn names_path_of_replacement() {
    let service = things(Thing::default()).await;
    let planned = plan(&service, plan_of(&json!({"name": "a", "disk": "big"}), &stored())).await;
    assert_eq!(reported(&planned.diagnostics), "");
    assert_eq!(planned.requires_replace, [Path::root("disk")].map(|it| path(&it)));
}

fn path(path: &Path) -> tfplugin::proto::tfplugin6::AttributePath {
    use tfplugin::proto::tfplugin6::attribute_path::{Step, step::Selector};
    let selector = Some(Selector::AttributeName(path.to_string()));
    tfplugin::proto::tfplugin6::AttributePath { steps: vec![Step { selector }] }
}

#[tokio::test]
async fn plans_replacement_twice() {
    let thing = Thing {
        plan: |change| {
            assert_eq!(
                change.private,
                PrivateData::default(),
                "the plan received the private data of the replaced object"
            );
            change.private.pin = "new".to_owned();
            none()
        },
        ..Thing::default()
    };
    let service = things(thing).await;
    let mut request = plan_of(&json!({"name": "a", "disk": "big"}), &Json::Null);
    // Terraform sends what the first plan returned.
    request.prior_private = private("of the old one");
    request.prior_identity = identity("a");
    let planned = plan(&service, request).await;
    assert_eq!(reported(&planned.diagnostics), "");
    assert_eq!(planned.planned_private, private("new"));
    assert_eq!(planned.planned_identity, None);
    let state = seen(planned.planned_state.as_ref());
    assert_eq!(state, json!({"name": "a", "size": 3, "disk": "big", "id": "?", "seen": "?"}));
}

#[tokio::test]
async fn explains_refused_change() {
    let service = things(Thing::default()).await;
    let prior = json!({"name": "a", "size": 3, "zone": "north", "id": "1", "seen": "before"});
    let planned = plan(&service, plan_of(&json!({"name": "a", "zone": "south"}), &prior)).await;
    assert_eq!(reported(&planned.diagnostics), "error: `zone` is immutable");
    let detail = &planned.diagnostics[0].detail;
    assert!(detail.contains("\"north\"") && detail.contains("Move over first."), "{detail}");
    assert_eq!(planned.planned_state, object(&prior));
    let planned = plan(&service, plan_of(&json!({"name": "a", "zone": "?"}), &prior)).await;
    assert_eq!(reported(&planned.diagnostics), "");
    // A resource that plans what its schema refuses gets the same error.
    let thing = Thing {
        plan: |change| {
            change.planned.zone = Value::Null;
            none()
        },
        ..Thing::default()
    };
    let service = things(thing).await;
    let planned = plan(&service, plan_of(&json!({"name": "a", "zone": "north"}), &prior)).await;
    assert!(reported(&planned.diagnostics).starts_with("error: `zone` is immutable"));
}

#[tokio::test]
async fn lists_steps_in_one_warning() {
    let thing = Thing {
        plan: |change| {
            change.steps.push("look again".to_owned());
            none()
        },
        ..Thing::default()
    };
    let warning = "warning: Planned steps for ha_thing \"a\"";
    let service = things(thing).await;
    let planned = plan(&service, plan_of(&json!({"name": "a", "size": 5}), &stored())).await;
    assert_eq!(reported(&planned.diagnostics), warning);
    let detail = &planned.diagnostics[0].detail;
    assert_eq!(detail, "1. restart engine, one host at a time: `size` changed\n2. look again");
    // Terraform plans again during the apply, and sends the first plan's private data. The warning is not repeated.
    let mut again = plan_of(&json!({"name": "a", "size": 5}), &stored());
    again.planned_private = planned.planned_private;
    assert_eq!(reported(&plan(&service, again).await.diagnostics), "");
    let service = things(Thing::default()).await;
    let planned = plan(&service, plan_of(&json!({"name": "a", "size": 5}), &stored())).await;
    assert_eq!(reported(&planned.diagnostics), warning);
    // A replacement restarts nothing.
    let config = json!({"name": "a", "size": 5, "disk": "big"});
    let planned = plan(&service, plan_of(&config, &stored())).await;
    assert_eq!(reported(&planned.diagnostics), "");
}
