//! `ApplyResourceChange`.

use serde_json::{Value as Json, json};
use tfplugin::api::{Applied, Created, Deleted};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::value::{Datum, Value};

use crate::gate::client::{
    apply, apply_of, assert_violation, identity, object, private, reported, seen, storable, stored,
    things,
};
use crate::gate::rogue::{Thing, ThingIdentity, ThingModel, applied_result, diag, unchanged};

fn config() -> Json {
    json!({"name": "a", "secret": "s"})
}

fn planned() -> Json {
    json!({"name": "a", "size": 3, "id": "?", "seen": "?"})
}

#[tokio::test]
async fn returns_result_of_apply() {
    let service = things(Thing::default()).await;
    let applied = apply(&service, apply_of(&config(), &Json::Null, &planned())).await;
    assert_eq!(reported(&applied.diagnostics), "");
    let state = storable(applied.new_state.as_ref());
    assert_eq!(state, json!({"name": "a", "size": 3, "id": "1", "seen": "now"}));
    assert_eq!(applied.private, private("planned"));
    assert_eq!(applied.new_identity, identity("a"));
    let planned = json!({"name": "b", "size": 3, "id": "1", "seen": "?"});
    let applied = apply(&service, apply_of(&json!({"name": "b"}), &stored(), &planned)).await;
    assert_eq!(reported(&applied.diagnostics), "");
    assert_eq!(storable(applied.new_state.as_ref())["name"], "b");
    assert_eq!(applied.new_identity, identity("b"));
}

/// Asserts that a create and an update both report `violation` with `text`, and save the states `created` and `updated`.
async fn check(violation: fn(&mut ThingModel), text: &str, created: Json, updated: Json) {
    // The operations are function pointers and cannot capture the violation. The whole test runs on this thread.
    std::thread_local! {
        static VIOLATION: std::cell::Cell<fn(&mut ThingModel)> = const { std::cell::Cell::new(|_| ()) };
    }
    VIOLATION.set(violation);
    let thing = Thing {
        create: |wanted, _| {
            let mut applied = applied_result(wanted);
            VIOLATION.get()(&mut applied.state);
            Created::Made(applied)
        },
        update: |_, wanted, _| {
            let mut applied = applied_result(wanted);
            VIOLATION.get()(&mut applied.state);
            applied
        },
        ..Thing::default()
    };
    let service = things(thing).await;
    let update = json!({"name": "a", "size": 3, "id": "1", "seen": "?"});
    for (prior, planned, expected) in
        [(Json::Null, planned(), created), (stored(), update, updated)]
    {
        let applied = apply(&service, apply_of(&config(), &prior, &planned)).await;
        assert_violation(&applied.diagnostics, text);
        assert_eq!(storable(applied.new_state.as_ref()), expected);
        assert_eq!(applied.private, private("planned"));
        assert_eq!(applied.new_identity, identity(expected["name"].as_str().unwrap()));
    }
}

#[tokio::test]
async fn saves_state_after_invalid_result() {
    let good = json!({"name": "a", "size": 3, "id": "1", "seen": "now"});
    let text = "`secret` is write-only, but would have been stored";
    check(|state| state.secret = "s".into(), text, good.clone(), good.clone()).await;
    let created = json!({"name": "a", "size": 3, "seen": "now"});
    let text = "`id` is still unknown after the operation";
    check(|state| state.id = Value::Unknown, text, created, good.clone()).await;
    let other = json!({"name": "b", "size": 3, "id": "1", "seen": "now"});
    let text = "`name` differs from the planned value";
    check(|state| state.name = "b".into(), text, other.clone(), other).await;
    let text = "`free` does not have the type that the schema declares";
    let bare = |state: &mut ThingModel| state.free = Value::Known(Datum::from("without its type"));
    check(bare, text, good.clone(), good.clone()).await;
    let empty = json!({"name": "a", "id": "1", "seen": "now"});
    check(
        |state| state.size = Value::Null,
        "`size` differs from the planned value",
        empty.clone(),
        empty,
    )
    .await;
}

#[tokio::test]
async fn refuses_unknown_identity() {
    let thing =
        Thing { identify: |_, _| Some(ThingIdentity { name: Value::Unknown }), ..Thing::default() };
    let service = things(thing).await;
    let applied = apply(&service, apply_of(&config(), &stored(), &stored())).await;
    assert_violation(&applied.diagnostics, "has an identity that is still unknown");
    assert_eq!(applied.new_identity, identity("a"));
    storable(applied.new_state.as_ref());
    let applied = apply(&service, apply_of(&config(), &Json::Null, &planned())).await;
    assert_violation(&applied.diagnostics, "has an identity that is still unknown");
    assert_eq!(applied.new_identity, None);
    storable(applied.new_state.as_ref());
}

#[tokio::test]
async fn reports_empty_failed_create() {
    let thing = Thing { create: |_, _| Created::Nothing(diag("halfway")), ..Thing::default() };
    let applied = apply(&things(thing).await, apply_of(&config(), &Json::Null, &planned())).await;
    assert_eq!(reported(&applied.diagnostics), "error: halfway");
    assert_eq!(applied.new_state, object(&Json::Null));
    let silent = |_, _: &_| Created::Nothing(Diagnostics::default());
    let thing = Thing { create: silent, ..Thing::default() };
    let applied = apply(&things(thing).await, apply_of(&config(), &Json::Null, &planned())).await;
    assert_eq!(
        reported(&applied.diagnostics),
        "error: The provider created nothing and gave no reason"
    );
}

#[tokio::test]
async fn saves_partial_create() {
    let thing = Thing {
        create: |wanted, _| {
            let mut applied = applied_result(wanted);
            applied.state.seen = Value::Unknown;
            applied.state.size = Value::Null;
            applied.private.pin = "made".to_owned();
            Created::Made(Applied { diags: diag("halfway"), ..applied })
        },
        ..Thing::default()
    };
    let applied = apply(&things(thing).await, apply_of(&config(), &Json::Null, &planned())).await;
    let halfway =
        "error: halfway\nerror: The provider returned a result that Terraform does not allow";
    assert_eq!(reported(&applied.diagnostics), halfway); // for `seen`, not for the plan
    assert_eq!(storable(applied.new_state.as_ref()), json!({"name": "a", "id": "1"}));
    assert_eq!(applied.private, private("made"));
    assert_eq!(applied.new_identity, identity("a"));
}

#[tokio::test]
async fn returns_partial_update() {
    let thing = Thing {
        update: |prior, _, _| Applied { diags: diag("stopped"), ..unchanged(prior) },
        ..Thing::default()
    };
    let planned = json!({"name": "b", "size": 3, "id": "1", "seen": "?"});
    let applied = apply(&things(thing).await, apply_of(&config(), &stored(), &planned)).await;
    assert_eq!(reported(&applied.diagnostics), "error: stopped");
    assert_eq!(storable(applied.new_state.as_ref()), stored());
    assert_eq!(applied.private, private("planned"));
    assert_eq!(applied.new_identity, identity("a"));
}

#[tokio::test]
async fn deletes_object() {
    let service = things(Thing::default()).await;
    let applied = apply(&service, apply_of(&Json::Null, &stored(), &Json::Null)).await;
    assert_eq!(reported(&applied.diagnostics), "");
    assert_eq!(applied.new_state, object(&Json::Null));
}

#[tokio::test]
async fn returns_remaining_object() {
    let thing = Thing {
        delete: |object, _| {
            let mut rest = unchanged(object);
            rest.state.size = 1.into();
            rest.private.pin = "rest".to_owned();
            Deleted::Remains(Applied { diags: diag("one host is unreachable"), ..rest })
        },
        ..Thing::default()
    };
    let applied = apply(&things(thing).await, apply_of(&Json::Null, &stored(), &Json::Null)).await;
    assert_eq!(reported(&applied.diagnostics), "error: one host is unreachable");
    let state = storable(applied.new_state.as_ref());
    assert_eq!(state, json!({"name": "a", "size": 1, "id": "1", "seen": "before"}));
    assert_eq!(applied.private, private("rest"));
    assert_eq!(applied.new_identity, identity("a"));
}

#[tokio::test]
async fn reports_remaining_object() {
    let thing =
        Thing { delete: |object, _| Deleted::Remains(unchanged(object)), ..Thing::default() };
    let applied = apply(&things(thing).await, apply_of(&Json::Null, &stored(), &Json::Null)).await;
    let reported = reported(&applied.diagnostics);
    assert_eq!(reported, "error: The provider did not destroy the object and gave no reason");
    assert_eq!(storable(applied.new_state.as_ref()), stored());
}

#[tokio::test]
async fn keeps_object_after_failed_delete() {
    let thing = Thing { delete: |_, _| Deleted::Gone(diag("perhaps")), ..Thing::default() };
    let applied = apply(&things(thing).await, apply_of(&Json::Null, &stored(), &Json::Null)).await;
    assert_eq!(reported(&applied.diagnostics), "error: perhaps");
    assert_eq!(storable(applied.new_state.as_ref()), stored());
    assert_eq!(applied.private, private("planned"));
    assert_eq!(applied.new_identity, identity("a"));
}

#[tokio::test]
async fn protects_from_delete() {
    let thing = Thing {
        protects: |_| diag("protected"),
        delete: |_, _| unreachable!("it is protected"),
        ..Thing::default()
    };
    let applied = apply(&things(thing).await, apply_of(&Json::Null, &stored(), &Json::Null)).await;
    assert_eq!(reported(&applied.diagnostics), "error: protected");
    assert_eq!(storable(applied.new_state.as_ref()), stored());
    assert_eq!(applied.private, private("planned"));
}

#[tokio::test]
async fn checks_unknown_values_before_apply() {
    let thing = Thing {
        update: |_, _, _| unreachable!("the change is refused"),
        create: |_, _| unreachable!("the value is wrong"),
        ..Thing::default()
    };
    let service = things(thing).await;
    let mut prior = stored();
    prior["zone"] = "north".into();
    let mut planned = prior.clone();
    planned["zone"] = "south".into();
    let config = json!({"name": "a", "zone": "south"});
    let applied = apply(&service, apply_of(&config, &prior, &planned)).await;
    assert_eq!(reported(&applied.diagnostics), "error: `zone` is immutable");
    assert_eq!(seen(applied.new_state.as_ref()), prior);
    assert_eq!(applied.private, private("planned"));
    assert_eq!(applied.new_identity, identity("a"));
    // An invalid value is reported once, although it is in both the configuration and the plan.
    let wrong = json!({"name": "", "size": 3, "id": "?", "seen": "?"});
    let applied = apply(&service, apply_of(&json!({"name": ""}), &Json::Null, &wrong)).await;
    assert_eq!(reported(&applied.diagnostics), "error: Invalid value for `name`");
    assert_eq!(applied.new_state, object(&Json::Null));
}
