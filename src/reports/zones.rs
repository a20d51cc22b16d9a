//! The zones of a resource's hosts, as advice in a plan and as an attribute of the status data sources.

use planner::health::Health;
use planner::zones::{Risk, Zones};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::value::Value;

use crate::provider::host_model::HostModel;

/// Collects the zones of hosts. A zone that is not known yet counts as unset.
pub(crate) fn zones<'a>(hosts: impl IntoIterator<Item = (&'a str, &'a Value<HostModel>)>) -> Zones {
    let zone_of = |host: &Value<HostModel>| host.known()?.zone.known().cloned();
    Zones(hosts.into_iter().map(|(key, host)| (key.to_owned(), zone_of(host))).collect())
}

/// Returns the warning of a plan. `object` names the resource, as in `etcd cluster "prod"`.
pub(crate) fn warning(object: &str, risk: &Risk) -> Diagnostic {
    let detail = format!("With these hosts, {risk}.");
    Diagnostic::warning(format!("{object} does not survive the loss of one zone"), detail)
        .hint(risk.advice())
}

/// Returns the attribute `tolerates_zone_failure`.
pub(crate) fn tolerance(zones: &Zones, health: &Health) -> Value<bool> {
    zones.tolerate_failure(&health.topology.working, health.tolerated_failures).into()
}
