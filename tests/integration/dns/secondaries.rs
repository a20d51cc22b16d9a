//! Tests of a zone with a secondary name server.

use std::net::Ipv6Addr;

use harness::bind::{Bind, Special, free_port, has_ipv6};
use harness::engine::Engine;

use crate::dns::workspace::Workspace;
use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    waits_for_every_name_server: terraform in ci, tofu in soak;
    reports_lagging_name_server: terraform in ci, tofu in soak;
    warns_of_unreachable_name_server: terraform in ci, tofu in soak;
}

/// Starts a primary and a secondary server. The primary notifies the secondary of changes only if `notifies` is true.
fn pair(engine: Engine, notifies: bool) -> Option<(Workspace, Bind, Bind)> {
    if !has_ipv6() {
        return None;
    }
    let address = Ipv6Addr::LOCALHOST.into();
    let port = free_port(address);
    let special = Special { secondary: notifies.then_some(port), ..Special::default() };
    let (at, primary) = Workspace::with_server(engine, special)?;
    let special = Special { primary: Some(&primary), ..Special::default() };
    let secondary = Bind::at(address, port, special)?;
    at.servers(&[&primary.server, &secondary.server], "");
    Some((at, primary, secondary))
}

const ALL: &str = "records = [\"10.0.0.1\"]\nwait_for = \"all\"";

fn waits_for_every_name_server(at: &Workspace) {
    let Some((at, _primary, secondary)) = pair(at.engine, true) else { return };
    at.record(ALL);
    at.apply();
    assert_eq!(secondary.shows("api", "A"), "30: 10.0.0.1");
    at.record(&ALL.replace("10.0.0.1", "10.0.0.2"));
    at.apply();
    assert_eq!(secondary.shows("api", "A"), "30: 10.0.0.2");
    at.plan_is_empty();
}

fn reports_lagging_name_server(at: &Workspace) {
    let Some((at, primary, secondary)) = pair(at.engine, false) else { return };
    let hurried = format!("{ALL}\ntimeouts = {{ create = \"3s\" }}");
    at.record(&hurried);
    at.apply_fails()
        .prints("The DNS change has not reached a name server")
        .prints(&format!(
            "ns2.example.test ({}) still returns no such record set",
            secondary.server
        ))
        .prints("The record set exists on the primary server, but was not saved in the state");
    assert_eq!(primary.shows("api", "A"), "30: 10.0.0.1");
    at.record("records = [\"10.0.0.1\"]");
    at.apply_until_clean().prints("An existing DNS record was adopted");
}

fn warns_of_unreachable_name_server(at: &Workspace) {
    let Some((at, _primary, secondary)) = pair(at.engine, true) else { return };
    secondary.freeze();
    at.record(ALL);
    at.apply()
        .prints("Cannot query a name server of the zone")
        .prints("no response within 500ms. The apply did not wait for this server");
    at.plan_is_empty();
}
