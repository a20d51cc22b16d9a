//! Helpers that play Terraform's part: they build protocol messages from JSON, and convert responses back to JSON.

use bytes::Bytes;
use serde_json::{Value as Json, json};
use tfplugin::api::Registry;
use tfplugin::model::Model;
use tfplugin::proto::tfplugin6 as pb;
use tfplugin::proto::tfplugin6::diagnostic::Severity;
use tfplugin::proto::tfplugin6::provider_server::Provider as _;
use tfplugin::serve::Lifecycle;
use tfplugin::service::Service;
use tfplugin::types::Type;
use tfplugin::value::Datum;
use tfplugin::wire;
use tonic::Request;

use crate::gate::rogue::{Loan, Lookup, Rogue, Thing, ThingIdentity, ThingModel};

pub(crate) type Plan = pb::plan_resource_change::Request;
pub(crate) type Apply = pb::apply_resource_change::Request;

/// Returns a configured service with the given resource, data source and ephemeral resource.
pub(crate) async fn serve(thing: Thing, lookup: Lookup, loan: Loan) -> Service<Rogue> {
    configure(unconfigured(thing, lookup, loan)).await
}

/// Returns a configured service with the given resource, whose `lifecycle` the test controls.
pub(crate) async fn configured(thing: Thing, lifecycle: Lifecycle) -> Service<Rogue> {
    configure(Service::new(Registry::new(Rogue).resource(thing), lifecycle)).await
}

async fn configure(service: Service<Rogue>) -> Service<Rogue> {
    let config = Some(wire::encode(&Datum::Map([].into()), &Type::Object([].into())).unwrap());
    let request = pb::configure_provider::Request { config, ..Default::default() };
    let answer = service.configure_provider(Request::new(request)).await.unwrap().into_inner();
    assert_eq!(answer.diagnostics, vec![]);
    service
}

pub(crate) fn unconfigured(thing: Thing, lookup: Lookup, loan: Loan) -> Service<Rogue> {
    let registry = Registry::new(Rogue).resource(thing).data_source(lookup).ephemeral(loan);
    Service::new(registry, Lifecycle::default())
}

pub(crate) async fn things(thing: Thing) -> Service<Rogue> {
    serve(thing, Lookup::default(), Loan::default()).await
}

fn ty() -> Type {
    ThingModel::schema(0).ty().clone()
}

/// Encodes an object. `"?"` stands for an unknown value, omitted attributes are null, and `null` is an absent object.
pub(crate) fn object(json: &Json) -> Option<pb::DynamicValue> {
    let Type::Object(types) = ty() else { unreachable!("a block is an object") };
    let Json::Object(given) = json else {
        return Some(wire::encode(&Datum::Null, &ty()).unwrap());
    };
    assert!(given.keys().all(|it| types.contains_key(it)), "{json}");
    let one = |(name, ty): (String, Type)| {
        let value = match given.get(&name) {
            Some(Json::String(text)) if text == "?" => Datum::UNKNOWN,
            Some(value) => wire::decode_state(value, &ty).unwrap(),
            None => Datum::Null,
        };
        (name, value)
    };
    let datum = Datum::Map(types.into_iter().map(one).collect());
    Some(wire::encode(&datum, &ty()).unwrap())
}

pub(crate) fn identity(name: &str) -> Option<pb::ResourceIdentityData> {
    let datum = Datum::Map([("name".to_owned(), Datum::from(name))].into());
    let identity_data = Some(wire::encode(&datum, ThingIdentity::schema(0).ty()).unwrap());
    Some(pb::ResourceIdentityData { identity_data })
}

/// Decodes an object into the notation of [`object`], omitting null attributes.
pub(crate) fn seen(value: Option<&pb::DynamicValue>) -> Json {
    show(&wire::decode(value, &ty()).unwrap())
}

fn show(datum: &Datum) -> Json {
    match datum {
        Datum::Null => Json::Null,
        Datum::Unknown(_) => "?".into(),
        Datum::Bool(value) => (*value).into(),
        Datum::Number(value) => value.as_i64().into(),
        Datum::String(text) => text.clone().into(),
        Datum::Map(entries) => {
            let there = entries.iter().filter(|(_, it)| !it.is_null());
            there.map(|(key, it)| (key.clone(), show(it))).collect()
        }
        Datum::Dynamic(inner) => show(&inner.1),
        other => format!("{other:?}").into(),
    }
}

pub(crate) fn private(pin: &str) -> Bytes {
    json!({"pin": pin}).to_string().into()
}

/// The object that most tests start from.
pub(crate) fn stored() -> Json {
    json!({"name": "a", "size": 3, "id": "1", "seen": "before"})
}

pub(crate) fn plan_of(config: &Json, prior: &Json) -> Plan {
    let is_new = prior.is_null();
    Plan {
        type_name: "ha_thing".into(),
        prior_state: object(prior),
        proposed_new_state: object(config),
        config: object(config),
        prior_private: if is_new { Bytes::new() } else { private("kept") },
        prior_identity: if is_new { None } else { identity("a") },
        ..Plan::default()
    }
}

pub(crate) fn apply_of(config: &Json, prior: &Json, planned: &Json) -> Apply {
    Apply {
        type_name: "ha_thing".into(),
        prior_state: object(prior),
        planned_state: object(planned),
        config: object(config),
        planned_private: private("planned"),
        planned_identity: if prior.is_null() { None } else { identity("a") },
        ..Apply::default()
    }
}

pub(crate) async fn plan(
    service: &Service<Rogue>,
    request: Plan,
) -> pb::plan_resource_change::Response {
    service.plan_resource_change(Request::new(request)).await.unwrap().into_inner()
}

pub(crate) async fn apply(
    service: &Service<Rogue>,
    request: Apply,
) -> pb::apply_resource_change::Response {
    service.apply_resource_change(Request::new(request)).await.unwrap().into_inner()
}

pub(crate) async fn read(service: &Service<Rogue>) -> pb::read_resource::Response {
    let request = pb::read_resource::Request {
        type_name: "ha_thing".into(),
        current_state: object(&stored()),
        private: private("kept"),
        current_identity: identity("a"),
        ..Default::default()
    };
    service.read_resource(Request::new(request)).await.unwrap().into_inner()
}

/// Formats the diagnostics as `error: summary` or `warning: summary`, one on each line.
pub(crate) fn reported(diagnostics: &[pb::Diagnostic]) -> String {
    let line = |it: &pb::Diagnostic| match it.severity() {
        Severity::Error => format!("error: {}", it.summary),
        Severity::Warning => format!("warning: {}", it.summary),
        Severity::Invalid => "invalid".to_owned(),
    };
    diagnostics.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Asserts that the only diagnostic is the error for a violated rule, and that its detail contains `text`.
#[track_caller]
pub(crate) fn assert_violation(diagnostics: &[pb::Diagnostic], text: &str) {
    assert_eq!(
        reported(diagnostics),
        "error: The provider returned a result that Terraform does not allow"
    );
    assert!(diagnostics[0].detail.contains(text), "{}", diagnostics[0].detail);
}

/// Asserts that the state is present, fully known and free of write-only values, and returns it.
#[track_caller]
pub(crate) fn storable(state: Option<&pb::DynamicValue>) -> Json {
    let state = seen(state);
    assert!(state.is_object(), "there is no object");
    assert!(state.get("secret").is_none(), "{state} has a write-only value");
    assert!(!state.to_string().contains("\"?\""), "{state} is not known");
    state
}
