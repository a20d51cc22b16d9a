//! Tests of the default of `service_endpoints`.

use super::*;

fn offering(edit: Json) -> Json {
    let front =
        json!({"addresses": ["192.0.2.100"], "port": 6443, "service_addresses": ["192.0.2.100"]});
    edited(json!({"load_balancer": front}), &edit)
}

async fn route(prior: Option<Json>, edit: Json) -> &'static str {
    let found = reported(prior.as_ref(), &edit).await;
    assert!(!found.diags.has_errors(), "{:?}", found.diags);
    match found.planned.service_endpoints {
        Value::Known(_) => "load balancer",
        Value::Null => "direct",
        Value::Unknown => "as in etcd",
    }
}

#[tokio::test]
async fn sends_only_new_cluster_through_load_balancer() {
    let offered = offering(json!({}));
    assert_eq!(route(None, offered.clone()).await, "load balancer");
    assert_eq!(route(None, json!({})).await, "direct");
    assert_eq!(route(Some(json!({})), offered.clone()).await, "direct");
    let restored = offering(json!({"etcd": etcd(json!({"generation": 1}))}));
    assert_eq!(route(None, restored).await, "as in etcd");

    let balanced = json!({"service_endpoints": {"addresses": ["192.0.2.100"], "port": 6443}});
    assert_eq!(route(Some(balanced.clone()), offered).await, "load balancer");
    assert_eq!(route(Some(balanced), json!({})).await, "direct");
}

#[tokio::test]
async fn yields_where_load_balancer_cannot_serve_pods() {
    for edit in [
        json!({"certificates": {"auto_renew": false}}),
        json!({"load_balancer": {"addresses": ["fd00::1"], "port": 6443, "service_addresses": ["fd00::1"]}}),
    ] {
        assert_eq!(route(None, offering(edit)).await, "direct");
    }
}
