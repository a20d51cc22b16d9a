//! Ephemeral resources. Terraform does not close a resource whose opening returned an error, so the service closes it.

use bytes::Bytes;
use serde_json::json;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::proto::tfplugin6 as pb;
use tfplugin::proto::tfplugin6::provider_server::Provider as _;
use tfplugin::service::Service;
use tfplugin::value::Value;
use tonic::Request;

use crate::gate::client::{object, reported, seen, serve};
use crate::gate::rogue::{Loan, Lookup, Rogue, Thing, ThingModel, diag};

async fn lend(loan: Loan) -> Service<Rogue> {
    serve(Thing::default(), Lookup::default(), loan).await
}

async fn open(loan: Loan) -> pb::open_ephemeral_resource::Response {
    let request = pb::open_ephemeral_resource::Request {
        type_name: "ha_loan".into(),
        config: object(&json!({"name": "a"})),
        ..Default::default()
    };
    lend(loan).await.open_ephemeral_resource(Request::new(request)).await.unwrap().into_inner()
}

#[tokio::test]
async fn closes_opened_value() {
    let response = open(Loan::default()).await;
    assert_eq!(reported(&response.diagnostics), "");
    let result = seen(response.result.as_ref());
    assert_eq!(result, json!({"name": "a", "size": 3, "id": "1", "seen": "now"}));
    assert_eq!(response.private, Some("\"loan 7\"".into()));
}

#[tokio::test]
async fn closes_after_invalid_value() {
    let renamed = |it| Ok((ThingModel { name: "b".into(), ..it }, Diagnostics::new()));
    let unknown = |it| Ok((ThingModel { id: Value::Unknown, ..it }, Diagnostics::new()));
    let secret = |it| Ok((ThingModel { secret: "s".into(), ..it }, Diagnostics::new()));
    for (open_fn, text) in [
        (renamed as fn(_) -> _, "`name` was planned as neither the configured nor the stored"),
        (unknown, "`id` is still unknown after the operation"),
        (secret, "`secret` is write-only, but would have been stored"),
    ] {
        let response = open(Loan { open: open_fn, ..Loan::default() }).await;
        let broke = "error: The provider returned a result that Terraform does not allow\nwarning: closed loan 7";
        assert_eq!(reported(&response.diagnostics), broke);
        assert!(response.diagnostics[0].detail.contains(text), "{:?}", response.diagnostics);
        assert_eq!((response.result, response.private), (None, None));
    }
}

#[tokio::test]
async fn closes_lease_after_error() {
    let halfway = |it| Ok((it, diag("halfway")));
    let response = open(Loan { open: halfway, ..Loan::default() }).await;
    assert_eq!(reported(&response.diagnostics), "error: halfway\nwarning: closed loan 7");
    assert_eq!((response.result, response.private), (None, None));
    // If closing fails too, both errors are reported and the client receives the lease.
    let close = |_: &str| diag("the remote system is unreachable");
    let response = open(Loan { open: halfway, close, ..Loan::default() }).await;
    assert_eq!(
        reported(&response.diagnostics),
        "error: halfway\nerror: the remote system is unreachable"
    );
    assert_eq!((response.result, response.private), (None, Some("\"loan 7\"".into())));
    let response = open(Loan { open: |_| Err(diag("closed today")), ..Loan::default() }).await;
    assert_eq!(reported(&response.diagnostics), "error: closed today");
}

#[tokio::test]
async fn renews_and_closes_lease() {
    let renew = async |loan: Loan, lease: &'static str| {
        let request = pb::renew_ephemeral_resource::Request {
            type_name: "ha_loan".into(),
            private: Some(Bytes::from(lease)),
        };
        let service = lend(loan).await;
        service.renew_ephemeral_resource(Request::new(request)).await.unwrap().into_inner()
    };
    let response = renew(Loan::default(), "\"loan 7\"").await;
    assert_eq!(reported(&response.diagnostics), "");
    assert_eq!(response.private, Some("\"loan 7, renewed\"".into()));
    // A failed renewal keeps the lease, with which it will be closed.
    let response = renew(Loan { renew: || Err(diag("no")), ..Loan::default() }, "\"loan 7\"").await;
    assert_eq!(reported(&response.diagnostics), "error: no");
    assert_eq!(response.private, Some("\"loan 7\"".into()));
    let response = renew(Loan::default(), "garbage").await;
    let unreadable = "error: Cannot read the resource's private data";
    assert_eq!(reported(&response.diagnostics), unreadable);
    assert_eq!(response.private, Some("garbage".into()));
    let close = async |lease: &'static str| {
        let request = pb::close_ephemeral_resource::Request {
            type_name: "ha_loan".into(),
            private: Some(Bytes::from(lease)),
        };
        let service = lend(Loan::default()).await;
        let response = service.close_ephemeral_resource(Request::new(request)).await;
        reported(&response.unwrap().into_inner().diagnostics)
    };
    assert_eq!(close("\"loan 7\"").await, "warning: closed loan 7");
    assert_eq!(close("garbage").await, unreadable);
}
