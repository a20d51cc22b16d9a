//! Isolation of operations: panics, undecodable values, unknown types, cancellation and timeouts.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use tfplugin::api::{Context, Created, Deleted};
use tfplugin::proto::tfplugin6 as pb;
use tfplugin::proto::tfplugin6::provider_server::Provider as _;
use tfplugin::serve::Lifecycle;
use tfplugin::service::Service;
use tokio::sync::Notify;
use tonic::Request;

use crate::gate::client::{
    apply, apply_of, configured, identity, object, plan, plan_of, private, reported, seen, serve,
    stored, things, unconfigured,
};
use crate::gate::rogue::{Loan, Lookup, Rogue, Thing, applied_result, diag, unchanged};

fn garbage() -> Option<pb::DynamicValue> {
    Some(pb::DynamicValue {
        msgpack: Bytes::from_static(b"\xdf\xff\xff\xff\xffno"),
        json: Bytes::new(),
    })
}

/// Calls each RPC that takes a type name and values, asserts that it preserves the stored data, and returns its diagnostics.
async fn call_all(
    service: &Service<Rogue>,
    name: &str,
    value: &dyn Fn(&Json) -> Option<pb::DynamicValue>,
) -> Vec<(&'static str, String)> {
    let mut all = Vec::new();
    let config = json!({"name": "a"});
    let type_name =
        |kind: &str| if name.is_empty() { format!("ha_{kind}") } else { name.to_owned() };
    let thing = type_name("thing");

    let request = pb::validate_resource_config::Request {
        type_name: thing.clone(),
        config: value(&config),
        ..Default::default()
    };
    let response = service.validate_resource_config(Request::new(request)).await.unwrap();
    all.push(("validate", reported(&response.into_inner().diagnostics)));

    let mut request = plan_of(&config, &stored());
    request.type_name = thing.clone();
    (request.prior_state, request.config) = (value(&stored()), value(&config));
    let response = plan(service, request).await;
    assert_eq!(response.planned_state, value(&stored()));
    assert_eq!(response.planned_private, private("kept"));
    assert_eq!(response.planned_identity, identity("a"));
    all.push(("plan", reported(&response.diagnostics)));

    for (kind, prior, planned) in [
        ("create", Json::Null, json!({"name": "a", "size": 3, "id": "?", "seen": "?"})),
        ("update", stored(), stored()),
        ("delete", stored(), Json::Null),
    ] {
        let mut request = apply_of(&config, &prior, &planned);
        request.type_name = thing.clone();
        request.config = value(&config);
        request.prior_state = value(&prior);
        let response = apply(service, request).await;
        assert_eq!(response.new_state, value(&prior), "{kind}");
        assert_eq!(response.private, private("planned"), "{kind}");
        assert_eq!(response.new_identity, if prior.is_null() { None } else { identity("a") });
        all.push((kind, reported(&response.diagnostics)));
    }

    let request = pb::read_resource::Request {
        type_name: thing.clone(),
        current_state: value(&stored()),
        private: private("kept"),
        current_identity: identity("a"),
        ..Default::default()
    };
    let response = service.read_resource(Request::new(request)).await.unwrap().into_inner();
    assert_eq!(response.new_state, value(&stored()));
    assert_eq!(response.private, private("kept"));
    assert_eq!(response.new_identity, identity("a"));
    all.push(("read", reported(&response.diagnostics)));

    let request = pb::read_data_source::Request {
        type_name: type_name("look"),
        config: value(&config),
        ..Default::default()
    };
    let response = service.read_data_source(Request::new(request)).await.unwrap().into_inner();
    assert_eq!(response.state, None);
    all.push(("data source", reported(&response.diagnostics)));

    let request = pb::open_ephemeral_resource::Request {
        type_name: type_name("loan"),
        config: value(&config),
        ..Default::default()
    };
    let response = service.open_ephemeral_resource(Request::new(request)).await.unwrap();
    all.push(("open", reported(&response.into_inner().diagnostics)));
    all
}

/// Calls the RPCs that take a type name but no encoded object, and returns their diagnostics.
async fn call_others(service: &Service<Rogue>, name: &str) -> Vec<(&'static str, String)> {
    let mut all = Vec::new();
    let type_name =
        |kind: &str| if name.is_empty() { format!("ha_{kind}") } else { name.to_owned() };
    let request = pb::import_resource_state::Request {
        type_name: type_name("thing"),
        id: "a".into(),
        ..Default::default()
    };
    let response = service.import_resource_state(Request::new(request)).await.unwrap();
    all.push(("import", reported(&response.into_inner().diagnostics)));
    let lease = Some(Bytes::from("\"loan 7\""));
    let request = pb::renew_ephemeral_resource::Request {
        type_name: type_name("loan"),
        private: lease.clone(),
    };
    let response = service.renew_ephemeral_resource(Request::new(request)).await.unwrap();
    assert_eq!(response.get_ref().private, lease);
    all.push(("renew", reported(&response.into_inner().diagnostics)));
    let request =
        pb::close_ephemeral_resource::Request { type_name: type_name("loan"), private: lease };
    let response = service.close_ephemeral_resource(Request::new(request)).await.unwrap();
    all.push(("close", reported(&response.into_inner().diagnostics)));
    all
}

#[tokio::test]
async fn keeps_state_after_panic() {
    let thing = Thing {
        validate: || panic!("validate"),
        plan: |_| panic!("plan"),
        create: |_, _| panic!("create"),
        read: |_| panic!("read"),
        update: |_, _, _| panic!("update"),
        delete: |_, _| panic!("delete"),
        import: |_| panic!("import"),
        upgrade: |_| panic!("upgrade"),
        ..Thing::default()
    };
    let lookup = Lookup { read: |_| panic!("look") };
    let loan =
        Loan { open: |_| panic!("open"), renew: || panic!("renew"), close: |_| panic!("close") };
    let service = serve(thing, lookup, loan).await;
    let all = call_all(&service, "", &object).await;
    for (rpc, reported) in all.into_iter().chain(call_others(&service, "").await) {
        assert_eq!(reported, "error: The provider crashed in this operation", "{rpc}");
    }
    let raw_state = Some(pb::RawState { json: Bytes::from("{}"), ..Default::default() });
    let request =
        pb::upgrade_resource_state::Request { type_name: "ha_thing".into(), version: 1, raw_state };
    let response = service.upgrade_resource_state(Request::new(request)).await.unwrap();
    let reported = reported(&response.into_inner().diagnostics);
    assert_eq!(reported, "error: The provider crashed in this operation");
}

#[tokio::test]
async fn returns_invalid_state() {
    let service = serve(Thing::default(), Lookup::default(), Loan::default()).await;
    for (rpc, reported) in call_all(&service, "", &|_| garbage()).await {
        assert_eq!(reported, "error: The provider received a value that it cannot decode", "{rpc}");
    }
    let config = garbage();
    let request = pb::configure_provider::Request { config, ..Default::default() };
    let response = service.configure_provider(Request::new(request)).await.unwrap();
    assert!(!response.into_inner().diagnostics.is_empty());
    let request = pb::validate_provider_config::Request { config: garbage() };
    let response = service.validate_provider_config(Request::new(request)).await.unwrap();
    assert!(!response.into_inner().diagnostics.is_empty());
}

#[tokio::test]
async fn keeps_private_data_but_not_identity() {
    let service = things(Thing::default()).await;
    let request = pb::read_resource::Request {
        type_name: "ha_thing".into(),
        current_state: object(&stored()),
        private: Bytes::from("garbage"),
        current_identity: Some(pb::ResourceIdentityData { identity_data: garbage() }),
        ..Default::default()
    };
    let response = service.read_resource(Request::new(request.clone())).await.unwrap().into_inner();
    let unreadable = "error: Cannot read the resource's private data";
    assert_eq!(reported(&response.diagnostics), unreadable);
    assert_eq!(response.private, "garbage");
    let request = pb::read_resource::Request { private: private("kept"), ..request };
    let response = service.read_resource(Request::new(request)).await.unwrap().into_inner();
    assert_eq!(reported(&response.diagnostics), "");
    assert_eq!(response.new_identity, identity("a"));
    let mut request = apply_of(&json!({"name": "a"}), &stored(), &stored());
    request.planned_private = Bytes::from("garbage");
    let response = apply(&service, request).await;
    assert_eq!(reported(&response.diagnostics), unreadable);
    assert_eq!(seen(response.new_state.as_ref()), stored());
    assert_eq!(response.private, "garbage");
}

#[tokio::test]
async fn keeps_state_of_unknown_type() {
    let service = serve(Thing::default(), Lookup::default(), Loan::default()).await;
    let all = call_all(&service, "ha_nothing", &object).await;
    for (rpc, reported) in all.into_iter().chain(call_others(&service, "ha_nothing").await) {
        assert!(reported.starts_with("error: Unknown "), "{rpc}: {reported}");
    }
}

#[tokio::test]
async fn keeps_state_without_configuration() {
    let service = unconfigured(Thing::default(), Lookup::default(), Loan::default());
    let all = call_all(&service, "", &object).await;
    for (rpc, reported) in all.into_iter().chain(call_others(&service, "").await) {
        // Validation needs no provider block.
        let wanted = if rpc == "validate" { "" } else { "error: The provider is not configured" };
        assert_eq!(reported, wanted, "{rpc}");
    }
}

#[tokio::test]
async fn cancels_only_running_calls() {
    let began = Arc::new(Notify::new());
    let thing = Thing {
        create: |wanted, context| {
            assert!(context.cancelled().is_cancelled());
            let mut applied = applied_result(wanted);
            applied.diags = diag("stopped");
            Created::Made(applied)
        },
        update: |_, wanted, context| {
            assert!(!context.cancelled().is_cancelled());
            applied_result(wanted)
        },
        waits: Some(Arc::clone(&began)),
        ..Thing::default()
    };
    let service = Arc::new(things(thing).await);
    let running = {
        let service = Arc::clone(&service);
        let planned = json!({"name": "a", "size": 3, "id": "?", "seen": "?"});
        let request = apply_of(&json!({"name": "a"}), &Json::Null, &planned);
        tokio::spawn(async move { apply(&service, request).await })
    };
    began.notified().await;
    let stop = pb::stop_provider::Request::default();
    let stopped = service.stop_provider(Request::new(stop)).await.unwrap().into_inner();
    assert_eq!(stopped.error, "");
    let applied = running.await.unwrap();
    assert_eq!(reported(&applied.diagnostics), "error: stopped");
    assert_eq!(seen(applied.new_state.as_ref())["id"], "1");
    let later = apply(&service, apply_of(&json!({"name": "a"}), &stored(), &stored())).await;
    assert_eq!(reported(&later.diagnostics), "");
}

#[tokio::test]
async fn waits_for_call_before_its_task() {
    let thing = Thing {
        create: |wanted, context| {
            let mut applied = applied_result(wanted);
            applied.state.seen = context.cancelled().is_cancelled().to_string().into();
            Created::Made(applied)
        },
        ..Thing::default()
    };
    let lifecycle = Lifecycle::default();
    let service = configured(thing, lifecycle.clone()).await;
    let planned = json!({"name": "a", "size": 3, "id": "?", "seen": "?"});
    let request = apply_of(&json!({"name": "a"}), &Json::Null, &planned);
    // The test's runtime has one thread, so the call's task cannot run until the test yields.
    let mut call = pin!(apply(&service, request));
    assert!(is_pending(call.as_mut()).await);
    assert!(is_pending(pin!(lifecycle.idle())).await, "nothing waits for the mutation");
    service.stop_provider(Request::new(pb::stop_provider::Request::default())).await.unwrap();
    assert_eq!(seen(call.await.new_state.as_ref())["seen"], "true");
}

async fn is_pending<F: Future>(mut work: Pin<&mut F>) -> bool {
    poll_fn(|context| Poll::Ready(work.as_mut().poll(context).is_pending())).await
}

/// Formats the operation's remaining time, which the test returns in the attribute `seen`.
fn limit(context: &Context) -> String {
    format!("{}s", context.remaining().as_secs_f64().round())
}

#[tokio::test]
async fn applies_timeouts_of_object() {
    let thing = Thing {
        create: |wanted, context| {
            let mut applied = applied_result(wanted);
            applied.state.seen = limit(context).into();
            Created::Made(applied)
        },
        update: |_, wanted, context| {
            let mut applied = applied_result(wanted);
            applied.state.seen = limit(context).into();
            applied
        },
        delete: |object, context| {
            let mut applied = unchanged(object);
            applied.state.seen = limit(context).into();
            applied.diags = diag("inspect the limit");
            Deleted::Remains(applied)
        },
        ..Thing::default()
    };
    let service = things(thing).await;
    let check = async |timeouts: Json, limits: [&str; 3]| {
        let config = json!({"name": "a", "timeouts": timeouts});
        let mut prior = stored();
        prior["timeouts"] = timeouts.clone();
        let new = json!({"name": "a", "size": 3, "id": "?", "seen": "?", "timeouts": timeouts});
        let mut planned = prior.clone();
        planned["seen"] = "?".into();
        for (request, limit) in [
            apply_of(&config, &Json::Null, &new),
            apply_of(&config, &prior, &planned),
            apply_of(&Json::Null, &prior, &Json::Null),
        ]
        .into_iter()
        .zip(limits)
        {
            let applied = apply(&service, request).await;
            assert_eq!(seen(applied.new_state.as_ref())["seen"], limit);
        }
    };
    check(Json::Null, ["60s", "120s", "90s"]).await;
    check(json!({"create": "5s", "delete": "1h"}), ["5s", "120s", "3600s"]).await;
}

#[tokio::test]
async fn refuses_timeout_of_zero() {
    let service = things(Thing::default()).await;
    for (read, wanted) in [
        ("0s", "error: Invalid value for `timeouts.read`"),
        ("0", "error: Invalid value for `timeouts.read`"),
        ("soon", "error: Invalid type or format of `timeouts.read`"),
        ("1ns", ""),
    ] {
        let request = pb::validate_resource_config::Request {
            type_name: "ha_thing".into(),
            config: object(&json!({"name": "a", "timeouts": {"read": read}})),
            ..Default::default()
        };
        let response = service.validate_resource_config(Request::new(request)).await.unwrap();
        assert_eq!(reported(&response.into_inner().diagnostics), wanted, "{read}");
    }
}
