//! The monitor of an in-memory proxy. All backends are healthy, unless the check expects the wrong name.

use formats::balancer::{CheckResult, Checks, REPORT, Report};
use testkit::hosts::FakeHost;

use super::proxy::Proxy;

/// A name that the certificates of the backends do not have.
pub(crate) const WRONG_NAME: &str = "kubernets";

pub(super) fn write_report(host: &FakeHost, proxy: Option<&Proxy>) {
    let path = format!("/run/haproxy-api/{REPORT}");
    let Some(proxy) = proxy else { return host.wipe(&path) };
    let result = if proxy.read.text.contains(WRONG_NAME) {
        CheckResult::Failed(format!("the certificate is not valid for {WRONG_NAME}"))
    } else {
        CheckResult::Passed
    };
    let backends = proxy.servers.values().filter_map(|server| server.endpoint.parse().ok());
    let report = Report {
        checks: Checks::of(&proxy.read.text),
        results: backends.map(|backend| (backend, result.clone())).collect(),
        ..Report::default()
    };
    host.edit(&path, &serde_json::to_vec(&report).unwrap());
}
