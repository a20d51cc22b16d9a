//! Reads, imports, upgrades and data sources.

use serde_json::{Value as Json, json};
use tfplugin::api::{Applied, Imported, Object, Read};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::proto::tfplugin6 as pb;
use tfplugin::proto::tfplugin6::provider_server::Provider as _;
use tfplugin::value::{Datum, Value};
use tonic::Request;

use crate::gate::client::{
    assert_violation, identity, object, private, read, reported, seen, serve, storable, stored,
    things,
};
use crate::gate::rogue::{
    Loan, Lookup, PrivateData, Thing, ThingIdentity, ThingModel, diag, unchanged,
};

#[tokio::test]
async fn returns_unchanged_values() {
    let response = read(&things(Thing::default()).await).await;
    assert_eq!(reported(&response.diagnostics), "");
    assert_eq!(storable(response.new_state.as_ref()), stored());
    assert_eq!(response.private, private("kept"));
    assert_eq!(response.new_identity, identity("a"));
}

#[tokio::test]
async fn adds_missing_identity() {
    let service = things(Thing::default()).await;
    let request = pb::read_resource::Request {
        type_name: "ha_thing".into(),
        current_state: object(&stored()),
        ..Default::default()
    };
    let response = service.read_resource(Request::new(request)).await.unwrap().into_inner();
    assert_eq!(reported(&response.diagnostics), "");
    assert_eq!(response.new_identity, identity("a"));
}

#[tokio::test]
async fn keeps_identity_without_answer() {
    let response = read(&things(Thing { identify: |_, _| None, ..Thing::default() }).await).await;
    assert_eq!(response.new_identity, identity("a"));
}

#[tokio::test]
async fn returns_null_for_missing_object() {
    let response = read(&things(Thing { read: |_| Read::Gone, ..Thing::default() }).await).await;
    assert_eq!(reported(&response.diagnostics), "");
    assert_eq!(response.new_state, object(&Json::Null));
}

#[tokio::test]
async fn keeps_state_after_failed_read() {
    let failed = |_| Read::Failed(diag("no answer"));
    let seen_in_part = |object| {
        let mut applied = unchanged(object);
        applied.state.size = 9.into();
        applied.private.pin = "new".to_owned();
        Read::Present(Applied { diags: diag("no answer"), ..applied })
    };
    for read_fn in [failed as fn(_) -> _, seen_in_part] {
        let response = read(&things(Thing { read: read_fn, ..Thing::default() }).await).await;
        assert_eq!(reported(&response.diagnostics), "error: no answer");
        assert_eq!(storable(response.new_state.as_ref()), stored());
        assert_eq!(response.private, private("kept"));
        assert_eq!(response.new_identity, identity("a"));
    }
}

#[tokio::test]
async fn reports_invalid_read() {
    fn broken(object: Object<Thing>, violation: fn(&mut ThingModel)) -> Read<Thing> {
        let mut applied = unchanged(object);
        violation(&mut applied.state);
        Read::Present(applied)
    }
    let unknown = |it| broken(it, |state| state.id = Value::Unknown);
    let write_only = |it| broken(it, |state| state.secret = "s".into());
    let bare = |it| broken(it, |state| state.free = Value::Known(Datum::from("x")));
    for (read_fn, text) in [
        (unknown as fn(_) -> _, "`id` is still unknown after the operation"),
        (write_only, "`secret` is write-only, but would have been stored"),
        (bare, "`free` does not have the type that the schema declares"),
    ] {
        let response = read(&things(Thing { read: read_fn, ..Thing::default() }).await).await;
        assert_violation(&response.diagnostics, text);
        assert_eq!(storable(response.new_state.as_ref()), stored());
        assert_eq!(response.private, private("kept"));
        assert_eq!(response.new_identity, identity("a"));
    }
}

async fn import(
    thing: Thing,
    id: &str,
    identity: Option<pb::ResourceIdentityData>,
) -> pb::import_resource_state::Response {
    let request = pb::import_resource_state::Request {
        type_name: "ha_thing".into(),
        id: id.into(),
        identity,
        ..Default::default()
    };
    let service = things(thing).await;
    service.import_resource_state(Request::new(request)).await.unwrap().into_inner()
}

#[tokio::test]
async fn keeps_identity_of_import() {
    for (id, by, identify) in [
        ("a", None, Thing::default().identify),
        ("", identity("a"), Thing::default().identify),
        ("", identity("a"), |_: &_, _: Option<&_>| None),
    ] {
        let response = import(Thing { identify, ..Thing::default() }, id, by).await;
        assert_eq!(reported(&response.diagnostics), "");
        let [imported] = &response.imported_resources[..] else { panic!("one object") };
        assert_eq!(imported.type_name, "ha_thing");
        assert_eq!(storable(imported.state.as_ref()), json!({"name": "a"}));
        assert_eq!(imported.private, private(""));
        assert_eq!(imported.identity, identity("a"));
    }
}

#[tokio::test]
async fn reports_invalid_import() {
    let thing = Thing {
        import: |_| {
            let state =
                ThingModel { secret: "s".into(), id: Value::Unknown, ..ThingModel::default() };
            let object = Object { state, private: PrivateData::default(), identity: None };
            Ok(Imported { object, diags: Diagnostics::new() })
        },
        ..Thing::default()
    };
    let response = import(thing, "a", None).await;
    assert_violation(&response.diagnostics, "`secret` is write-only, but would have been stored");
    storable(response.imported_resources[0].state.as_ref());
    let identify = |_: &ThingModel, _: Option<&_>| Some(ThingIdentity { name: Value::Unknown });
    let response = import(Thing { identify, ..Thing::default() }, "a", None).await;
    assert_violation(&response.diagnostics, "has an identity that is still unknown");
}

#[tokio::test]
async fn reports_failed_import() {
    let thing = || Thing { import: |_| Err(diag("no such thing")), ..Thing::default() };
    let response = import(thing(), "a", None).await;
    assert_eq!(reported(&response.diagnostics), "error: no such thing");
    assert!(response.imported_resources.is_empty());
    let response = import(thing(), "", None).await;
    assert_eq!(reported(&response.diagnostics), "error: Missing import ID");
}

async fn upgrade(thing: Thing, version: i64, json: &str) -> pb::upgrade_resource_state::Response {
    let request = pb::upgrade_resource_state::Request {
        type_name: "ha_thing".into(),
        version,
        raw_state: Some(pb::RawState { json: json.to_owned().into(), ..Default::default() }),
    };
    let service = things(thing).await;
    service.upgrade_resource_state(Request::new(request)).await.unwrap().into_inner()
}

#[tokio::test]
async fn reads_state_of_same_version() {
    let thing = || Thing { upgrade: |_| unreachable!("nothing to do"), ..Thing::default() };
    let state = r#"{"name":"a","size":12345678901234567,"gone":[1],"secret":"s"}"#;
    let response = upgrade(thing(), 2, state).await;
    assert_eq!(reported(&response.diagnostics), "");
    let upgraded = storable(response.upgraded_state.as_ref());
    assert_eq!(upgraded, json!({"name": "a", "size": 12_345_678_901_234_567_i64}));
    let response = upgrade(thing(), 2, r#"{"name":[]}"#).await;
    assert_eq!(
        reported(&response.diagnostics),
        "error: The stored object does not match the schema"
    );
}

#[tokio::test]
async fn ignores_extra_keys_of_older_state() {
    let thing = Thing {
        upgrade: |mut state| {
            state["name"] = state["title"].clone();
            Ok(state)
        },
        ..Thing::default()
    };
    let response = upgrade(thing, 1, r#"{"title":"a","more":{}}"#).await;
    assert_eq!(reported(&response.diagnostics), "");
    // An attribute that the older version lacked gets its default.
    assert_eq!(storable(response.upgraded_state.as_ref()), json!({"name": "a", "size": 3}));
}

#[tokio::test]
async fn keeps_object_during_upgrade() {
    for json in ["null", "", "{", "[]", "1"] {
        let response = upgrade(Thing::default(), 2, json).await;
        assert!(reported(&response.diagnostics).starts_with("error: "), "{json}");
        assert_eq!(response.upgraded_state, None, "{json}");
    }
    let thing = Thing { upgrade: |_| Ok(Json::Null), ..Thing::default() };
    let response = upgrade(thing, 1, "{}").await;
    assert_eq!(reported(&response.diagnostics), "error: The state upgrade returned no object");
}

/// Covers the private key with which `serde_json` represents exact numbers. The parser takes an object with that key for a number. The
/// result must be an error, never a panic or a different value.
#[tokio::test]
async fn ignores_magic_key_of_json_parser() {
    for value in [r#""1""#, r#""one""#, "1", "{}"] {
        let json = format!(r#"{{"name":"a","free":{{"$serde_json::private::Number":{value}}}}}"#);
        let response = upgrade(Thing::default(), 2, &json).await;
        assert!(reported(&response.diagnostics).starts_with("error: The stored object "), "{json}");
        assert_eq!(response.upgraded_state, None);
    }
}

#[tokio::test]
async fn upgrades_identity() {
    let service = things(Thing::default()).await;
    let upgrade = async |json: &str| {
        let raw = pb::RawState { json: json.to_owned().into(), ..Default::default() };
        let request = pb::upgrade_resource_identity::Request {
            type_name: "ha_thing".into(),
            version: 0,
            raw_identity: Some(raw),
        };
        service.upgrade_resource_identity(Request::new(request)).await.unwrap().into_inner()
    };
    let response = upgrade(r#"{"name":"a","address":"b"}"#).await;
    assert_eq!(reported(&response.diagnostics), "");
    assert_eq!(response.upgraded_identity, identity("a"));
    let response = upgrade(r#"{"name":{}}"#).await;
    assert_eq!(
        reported(&response.diagnostics),
        "error: The stored object does not match the schema"
    );
    assert_eq!(response.upgraded_identity, None);
}

#[tokio::test]
async fn moves_from_other_registry() {
    let service = things(Thing::default()).await;
    let moved = async |state: &str, identity: &str| {
        let raw = |json: &str| pb::RawState { json: json.to_owned().into(), ..Default::default() };
        let request = pb::move_resource_state::Request {
            source_provider_address: "registry.example.test/acme/ha".into(),
            source_type_name: "ha_thing".into(),
            source_schema_version: 2,
            source_state: Some(raw(state)),
            source_private: private("kept"),
            source_identity: Some(raw(identity)),
            target_type_name: "ha_thing".into(),
            ..Default::default()
        };
        service.move_resource_state(Request::new(request)).await.unwrap().into_inner()
    };
    let response = moved(r#"{"name":"a","size":3}"#, r#"{"name":"a"}"#).await;
    assert_eq!(reported(&response.diagnostics), "");
    assert_eq!(storable(response.target_state.as_ref()), json!({"name": "a", "size": 3}));
    assert_eq!(response.target_private, private("kept"));
    assert_eq!(response.target_identity, identity("a"));
    // Older engines store no identity.
    assert_eq!(moved(r#"{"name":"a"}"#, "").await.target_identity, None);
    let response = moved(r#"{"name":[]}"#, "").await;
    assert_eq!(
        reported(&response.diagnostics),
        "error: The stored object does not match the schema"
    );
    assert_eq!(response.target_state, None);
}

#[tokio::test]
async fn refuses_move() {
    let request = pb::move_resource_state::Request {
        source_type_name: "other_thing".into(),
        target_type_name: "ha_thing".into(),
        ..Default::default()
    };
    let service = things(Thing::default()).await;
    let response = service.move_resource_state(Request::new(request)).await.unwrap().into_inner();
    let reported = reported(&response.diagnostics);
    assert_eq!(reported, "error: Moving between resource types is not supported");
}

async fn observe(lookup: Lookup) -> pb::read_data_source::Response {
    let request = pb::read_data_source::Request {
        type_name: "ha_look".into(),
        config: object(&json!({"name": "a"})),
        ..Default::default()
    };
    let service = serve(Thing::default(), lookup, Loan::default()).await;
    service.read_data_source(Request::new(request)).await.unwrap().into_inner()
}

#[tokio::test]
async fn reports_invalid_data_source() {
    let response = observe(Lookup::default()).await;
    assert_eq!(reported(&response.diagnostics), "");
    let state = seen(response.state.as_ref());
    assert_eq!(state, json!({"name": "a", "id": "1", "seen": "now"}));
    let unknown = |config| Ok(ThingModel { id: Value::Unknown, ..config }.into());
    let response = observe(Lookup { read: unknown }).await;
    assert_violation(&response.diagnostics, "`id` is still unknown after the operation");
    assert_eq!(response.state, None);
    let bare = |config| {
        Ok(ThingModel { free: Value::Known(Datum::from("x")), id: "1".into(), ..config }.into())
    };
    let response = observe(Lookup { read: bare }).await;
    assert_violation(
        &response.diagnostics,
        "`free` does not have the type that the schema declares",
    );
    assert_eq!(response.state, None);
    let response = observe(Lookup { read: |_| Err(diag("no answer")) }).await;
    assert_eq!(reported(&response.diagnostics), "error: no answer");
}
