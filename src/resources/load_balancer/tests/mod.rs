//! Table tests of plans, made from a configuration and a state as Terraform would, without contacting any host.
#![allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]

mod fault_injection;
mod refusals;
mod restored_node;

use planner::load_balancer::Refusal;
use serde_json::{Value as Json, json};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Datum;

use super::model::{LoadBalancerModel, complete};
use super::plan::forecast;
use super::*;
use crate::drivers::load_balancer::network_needs;
use crate::lifecycle::host_resource::OnHosts;
use crate::tests::plans::{self, edited, expect, planned};

/// Builds the named nodes, each on its own host.
fn nodes_of(names: &str) -> Json {
    let node = |(at, name): (usize, &str)| {
        (name.to_owned(), json!({"host": {"address": format!("192.0.2.{}", 11 + at)}}))
    };
    Json::Object(names.split_whitespace().enumerate().map(node).collect())
}

/// Describes the spec of a configuration. Returns `None` if it is refused.
pub(crate) fn described(edit: &Json) -> Option<String> {
    Some(format!("{:?}", super::spec::desired(&applied(edit).0)?.ok()?))
}

/// Returns the configuration of a two-node load balancer with a virtual IP, overridden by the attributes in `edit`.
fn balancer(edit: &Json) -> Json {
    let balancer = json!({
        "name": "api", "port": 6443, "nodes": nodes_of("lb1 lb2"),
        "backends": {"cp1": "192.0.2.21:6443", "cp2": "192.0.2.22:6443"},
        "health_check": {"protocol": "tcp"},
        "virtual_ip": {"address": "192.0.2.100/24", "router_id": 71},
    });
    edited(balancer, edit)
}

/// Returns the state after applying `balancer(edit)`.
pub(crate) fn applied(edit: &Json) -> (LoadBalancerModel, Datum) {
    plans::applied(&balancer(edit), |model: &mut LoadBalancerModel| {
        model.id = "1".into();
        complete(model);
    })
}

/// Validates and plans `balancer(edit)` as Terraform would, and returns the diagnostics.
pub(crate) async fn plan_of(prior: Option<&Json>, edit: &Json) -> Diagnostics {
    let prior = prior.map(applied);
    planned(&OnHosts(LoadBalancer), &balancer(edit), prior, PrivateState::default()).await.0
}

/// Converts a refusal into the error that a plan shows.
pub(crate) fn refused(refusal: &Refusal) -> Diagnostic {
    spec::explain(refusal)
}

/// Returns one sample of each message that an apply gives about degraded nodes.
pub(crate) fn notices() -> Vec<Diagnostic> {
    let (one, other) = ("lb-1".to_owned(), "lb-2".to_owned());
    let lost = Refusal::UnreachableLeaving(vec![one.parse().unwrap()]);
    vec![
        lifecycle::no_healthy_backend_warning(&one),
        lifecycle::multiple_holders_warning(&[&(&one).into(), &(&other).into()]),
        forecast::explain(&lost, &applied(&json!({})).0),
    ]
}

/// Returns the diagnostics of a plan that gives the first node this priority.
pub(crate) async fn with_priority(prior: Option<i64>, priority: i64) -> Diagnostics {
    let edit = |priority: i64| {
        let mut nodes = nodes_of("lb1 lb2");
        nodes["lb1"]["priority"] = priority.into();
        json!({ "nodes": nodes })
    };
    plan_of(prior.map(edit).as_ref(), &edit(priority)).await
}

#[tokio::test]
async fn warns_of_reserved_priority() {
    for (prior, priority, warns) in
        [(None, 252, false), (None, 253, true), (Some(100), 254, true), (Some(254), 254, false)]
    {
        let found = with_priority(prior, priority).await;
        assert!(!found.has_errors(), "{found:?}");
        assert_eq!(found.iter().any(|it| it.summary().contains("reserved")), warns, "{found:?}");
    }
}

#[test]
fn checks_port_of_nodes_for_clients() {
    let needs = |edit: Json| {
        let desired = spec::desired(&applied(&edit).0).unwrap().unwrap();
        let found = network_needs(&desired);
        let ports: Vec<_> = found.ports.iter().map(|it| it.number).collect();
        let interfaces: Vec<_> = found.interfaces.into_values().collect();
        (found.hosts.into_keys().collect::<Vec<_>>(), ports, interfaces.join(" "))
    };
    let both = vec!["lb1".into(), "lb2".into()];
    assert_eq!(needs(json!({})), (both.clone(), vec![6443], String::new()));
    let virtual_ip = json!({"address": "192.0.2.100/24", "router_id": 71, "interface": "eth1"});
    let other_address = json!({"virtual_ip": virtual_ip, "bind_address": "127.0.0.1"});
    assert_eq!(needs(other_address), (both, vec![], "eth1 eth1".to_owned()));
}
