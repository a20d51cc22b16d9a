//! Samples of the diagnostics about changes that would harm a working cluster.

use std::net::SocketAddr;

use planner::endpoint::Outage;
use planner::operation::mark::{Mark, Purpose};
use planner::trial::{Check, Regression, Unjudged};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use super::{listed, s};
use crate::lifecycle::host_resource::{relocation, replacement, undo};
use crate::reports::outage::{refusal, refusal_with};
use crate::resources::{control_plane, dns_record, machines};

pub(super) fn all() -> Vec<String> {
    let [old, new] = [100, 101].map(|it| SocketAddr::from(([10, 0, 0, it], 6443)));
    let outages = [
        Outage::ListenerClosed { used: vec![old], listeners: vec![new] },
        Outage::ListenerClosed { used: vec![old], listeners: Vec::new() },
        Outage::EndpointLeadsElsewhere { host: s("api.exmaple.test"), listeners: vec![old] },
        Outage::RecordDeleted(s("api.example.test")),
        Outage::CertificateNameRemoved(s("api.example.test")),
        Outage::HealthCheckRejected(s("/health")),
        Outage::OldHealthCheckRejected(s("/readyz")),
        Outage::TimeoutTooShort("tunnel"),
        Outage::NewEndpointUnreachable {
            closed: s("api.example.test:6443"),
            endpoint: s("10.0.0.101:6443"),
            reason: s("the connection timed out"),
        },
        Outage::PreviousEndpointInUse {
            endpoint: s("api.example.test:6443"),
            clients: vec![s("w2")],
        },
    ];
    let mut found: Vec<_> = outages.iter().map(|it| refusal(it, "api.example.test:6443")).collect();
    let cause = s("cannot commit a test transaction: etcdserver: request is too large");
    let regression =
        Regression { host: s("b"), check: Check::EtcdWrite, passed_itself: true, cause };
    let unjudged = Unjudged {
        hosts: [s("a"), s("b")].into(),
        check: Check::EtcdWrite,
        cause: regression.cause.clone(),
    };
    let settings = [Path::root("extra_args")];
    let kept =
        Diagnostic::error("The machines of a are not destroyed", "It is not safe to continue.");
    found.extend([
        refusal_with(
            &Outage::CertificateNameRemoved(s("10.0.0.100")),
            "10.0.0.100:6443",
            &[s(r#"previous_endpoints = ["10.0.0.100:6443"]"#)],
        ),
        relocation::mismatch("a", "203.0.113.7", "does not have the cluster address 10.0.0.11"),
        control_plane::model::load_balancer::interruption(&[old]),
        dns_record::previous::foreign_warning(&"example.test/old/A".parse().unwrap()),
        dns_record::dead_addresses("api.example.test", &[new.ip()], 6443),
        undo::with_lasting_part(
            undo::undone_error("etcd cluster", &regression, &settings, &["b".into()]),
            &[tfplugin::path::Path::root("version")],
        ),
        undo::failed_undo_error(
            "etcd cluster",
            &regression,
            &settings,
            "timed out waiting for b to become healthy",
        ),
        undo::lasting_error("etcd cluster", &regression),
        undo::silence_error("etcd cluster", "b", Some("the connection timed out")),
        undo::unjudged_warning("etcd cluster", &unjudged),
        machines::with_unusable_bundle(kept, "it lacks keys that the hosts have now"),
    ]);
    let suspended = Mark::new("b", String::new(), Purpose::Suspended).explanation();
    found.extend(replacement::refusal("load balancer", &[(s("b"), suspended.into())].into()));
    listed(found)
}
