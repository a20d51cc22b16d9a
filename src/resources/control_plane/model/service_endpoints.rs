//! The attribute `service_endpoints`, which sends the Service `kubernetes` through the load balancers.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use planner::control_plane::Cidr;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::ControlPlaneModel;
use super::load_balancer::FrontModel;
use crate::reports::explain::refused;

model! {
    /// Addresses to which the Service `kubernetes` leads.
    pub(crate) struct ServiceEndpointsModel {
        /// IP addresses of the load balancers, such as the virtual IP. They must have the family of the first range in `service_cidrs`.
        addresses: Value<Vec<String>> = required().changes_online().check(not_empty()),
        /// Port of the load balancers.
        port: Value<u16> = required().changes_online().check(between(1, 65_535)),
    }
}

/// Returns the configured addresses, and adds an error for each one that Kubernetes would not accept. `ranges` are those of Services.
pub(crate) fn addresses(
    model: &ControlPlaneModel,
    ranges: &[Cidr],
    errors: &mut Diagnostics,
) -> BTreeSet<SocketAddr> {
    let (endpoints, mut all) = (model.service_endpoints.or_default(), BTreeSet::new());
    for (index, text) in endpoints.addresses.or_default().iter().enumerate() {
        match parse(text, ranges) {
            Ok(address) => drop(all.insert(SocketAddr::new(address, endpoints.port.or_default()))),
            Err(why) => {
                let at = Path::root("service_endpoints").attribute("addresses").index(index);
                errors.push(refused(
                    "Invalid address for the Service `kubernetes`",
                    Some(at),
                    format!("{text:?} {why}."),
                ));
            }
        }
    }
    all
}

fn parse(text: &str, ranges: &[Cidr]) -> Result<IpAddr, &'static str> {
    let not_address = "is not an IP address. Give the address of a load balancer, without a port or a prefix length";
    let address = text.parse::<IpAddr>().map_err(|_| not_address)?.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(it) => it.is_link_local(),
        IpAddr::V6(it) => it.is_unicast_link_local(),
    };
    if is_link_local || address.is_loopback() || address.is_unspecified() || address.is_multicast()
    {
        return Err("is not an address that pods can reach. Give the address of a load balancer");
    }
    if ranges.first().is_some_and(|it| it.is_v6() != address.is_ipv6()) {
        return Err(
            "has another address family than the first range in `service_cidrs`. Give an address of that family",
        );
    }
    if ranges.iter().any(|it| it.contains(address)) {
        return Err("is inside `service_cidrs`. Give the address of a load balancer");
    }
    Ok(address)
}

/// Returns true if the hosts run the renewal service, which keeps the endpoints current. Returns `None` while that is unknown.
fn has_renewal(model: &ControlPlaneModel) -> Option<bool> {
    if model.certificates.is_unknown() {
        return None;
    }
    match model.certificates.or_default().auto_renew {
        Value::Known(renews) => Some(renews),
        Value::Unknown => None,
        Value::Null => {
            let hosts = model.nodes.known()?.values();
            let are_local: Vec<_> = hosts.map(|it| it.host.known()?.is_local()).collect();
            if are_local.contains(&Some(true)) {
                return Some(false);
            }
            (!are_local.contains(&None)).then_some(true)
        }
    }
}

/// Returns the endpoints that `load_balancer` offers. They are null if they could not work.
pub(crate) fn offered(model: &ControlPlaneModel) -> Value<ServiceEndpointsModel> {
    if model.load_balancer.is_unknown() {
        return Value::Unknown;
    }
    let FrontModel { service_addresses: addresses, port, .. } = model.load_balancer.or_default();
    if addresses.is_null() || has_renewal(model) == Some(false) {
        return Value::Null;
    }
    let is_known = has_renewal(model).is_some() && port.is_known();
    let (Some(texts), Some(ranges), true) =
        (addresses.known(), model.service_cidrs.known(), is_known)
    else {
        return Value::Unknown;
    };
    let ranges: Vec<Cidr> = ranges.iter().filter_map(|it| it.parse().ok()).collect();
    if texts.is_empty() || texts.iter().any(|it| parse(it, &ranges).is_err()) {
        return Value::Null;
    }
    ServiceEndpointsModel { addresses, port }.into()
}

/// Plans the attribute for a configuration that omits it. An existing cluster keeps its route, because its network policies may name
/// the API servers. Returns true if only the apply can choose the route, from the data that etcd has.
pub(crate) fn plan_default(
    prior: Option<&ControlPlaneModel>,
    planned: &mut ControlPlaneModel,
) -> bool {
    let is_direct = match prior {
        Some(prior) => prior.service_endpoints.is_null(),
        None => planned.migrate_from.is_known(),
    };
    planned.service_endpoints = if is_direct { Value::Null } else { offered(planned) };
    if prior.is_some() || planned.service_endpoints.is_null() {
        return false;
    }
    let generation = planned.etcd.known().map_or(&Value::Unknown, |it| &it.generation);
    let may_be_restored = generation.is_unknown() || 0 < generation.or_default();
    may_be_restored || !planned.recover_from.is_null() || !planned.migrate_from.is_null()
}

/// Reports a configuration in which no host would keep the endpoints current.
pub(crate) fn check(model: &ControlPlaneModel) -> Diagnostics {
    let is_off = has_renewal(model) == Some(false);
    let why = "The renewal service of the hosts keeps the endpoints current. Set `certificates.auto_renew = true`, or remove `service_endpoints`.";
    let error = || {
        refused(
            "`service_endpoints` needs the renewal service",
            Some(Path::root("service_endpoints")),
            why,
        )
    };
    (is_off && model.service_endpoints.is_known()).then(error).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_addresses_that_pods_can_reach() {
        let ranges = ["10.96.0.0/12".parse().unwrap()];
        for text in ["10.0.0.100", "::FFFF:10.0.0.100"] {
            assert_eq!(parse(text, &ranges), Ok([10, 0, 0, 100].into()));
        }
        for (text, why) in [
            ("10.0.0.100/24", "is not an IP address"),
            ("api.example.test", "is not an IP address"),
            ("127.0.0.1", "that pods can reach"),
            ("169.254.1.1", "that pods can reach"),
            ("fd00::100", "another address family"),
            ("10.96.0.1", "is inside"),
        ] {
            assert!(parse(text, &ranges).unwrap_err().contains(why), "{text}");
        }
    }
}
