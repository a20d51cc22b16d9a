//! The attribute `load_balancer`, by which the plan of a control plane judges the way of its clients. The load balancer cannot do
//! that itself: Terraform updates it after the control plane, and tells it nothing about the edit that destroys it.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use planner::control_plane::Endpoint;
use planner::endpoint::{HealthCheck, Outage, Route, interrupts, outage, replaced_address};
use planner::name::List;
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::model::Typed as _;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::{ControlPlaneModel, endpoints};
use crate::attributes::control_plane_access;
use crate::drivers::control_plane::{Probed, Session, probe_endpoint, probe_own_endpoint, resolve};
use crate::drivers::node_pool::clients_of;
use crate::engine::Fleet;
use crate::lifecycle::host_resource::OnHosts;
use crate::provider::Client;
use crate::reports::outage::{is_allowed, refusal_with};
use crate::resources::control_plane::ControlPlane;
use crate::validation::checks::ip;

model! {
    /// The load balancer in front of the API servers.
    pub(crate) struct FrontModel {
        /// IP addresses on which it accepts clients.
        addresses: Value<Vec<String>> = required(),
        /// Port on which it accepts clients.
        port: Value<u16> = required(),
        /// Those of its addresses through which pods can reach the API. They are the default of `service_endpoints` in a new cluster.
        service_addresses: Value<Vec<String>> = optional(),
        /// Path at which it checks the API servers over HTTPS. Omit it if the check only opens a connection.
        health_check_path: Value<String> = optional(),
        /// DNS name that the check expects in their certificates. Default: `kubernetes`.
        health_check_server_name: Value<String> = optional(),
        /// IP addresses of the load balancer that the DNS record of `endpoint` gets, if the same configuration manages that record.
        dns_addresses: Value<Vec<String>> = optional(),
        /// Zone of that record. An endpoint outside it has no managed record.
        dns_zone: Value<String> = optional(),
    }
}

impl FrontModel {
    pub(crate) fn health_check(&self) -> Option<HealthCheck> {
        let server_name =
            self.health_check_server_name.known().map_or("kubernetes", String::as_str);
        Some(HealthCheck {
            path: self.health_check_path.known()?.clone(),
            server_name: spelling(server_name),
        })
    }
}

/// Refuses an edit that would cut off the clients of an endpoint that answers now, and announces other interruptions.
pub(crate) async fn preview(
    client: &Client,
    change: &Planning<OnHosts<ControlPlane>>,
) -> Option<Diagnostic> {
    let (prior, planned) = (&change.prior.as_ref()?.state, &change.planned);
    // A state from before this attribute says nothing about the load balancer, which then counts as unchanged.
    let present =
        if prior.load_balancer.is_null() { &planned.load_balancer } else { &prior.load_balancer };
    let new: Endpoint = planned.endpoint.known()?.parse().ok()?;
    let kept = endpoints::all(planned);
    let session = control_plane_access::session(&prior.access, client).ok()?;
    if let Some(refusal) = refuse_early_end_of_move(&session, prior, change).await {
        return Some(refusal);
    }
    let mut warning = None;
    for (index, endpoint) in endpoints::all(prior).iter().enumerate() {
        let is_kept = kept.contains(endpoint);
        let mut before = route(prior, present, endpoint)?;
        let mut after =
            route(planned, &planned.load_balancer, if is_kept { endpoint } else { &new })?;
        if before == after {
            continue;
        }
        let found = if is_kept || index == 0 {
            locate(&session.fleet, &mut before, &mut after).await;
            outage(&before, &after)
        } else {
            // If no API server answers, the endpoint has no clients to lose.
            let clients = &clients_of(&session, endpoint).await.unwrap_or_default()
                - &planned.lost_hosts.or_default();
            (!clients.is_empty()).then(|| Outage::PreviousEndpointInUse {
                endpoint: endpoint.to_string(),
                clients: Vec::from_iter(clients),
            })
        };
        if let Some(outage) = found
            && !is_allowed(&change.config.allow_outage_of, &endpoint.to_string())
            && !matches!(probe_endpoint(&session.fleet, endpoint).await, Probed::Fails(_))
        {
            let lines =
                if index == 0 { lines_for_move(endpoint, &before, &after) } else { Vec::new() };
            return Some(refusal_with(&outage, &endpoint.to_string(), &lines));
        }
        warning =
            interrupts(&before, &after).then(|| interruption(&Vec::from_iter(before.listeners)));
    }
    warning
}

/// Refuses to remove a previous endpoint that works, while none of the remaining endpoints does.
async fn refuse_early_end_of_move(
    session: &Session,
    prior: &ControlPlaneModel,
    change: &Planning<OnHosts<ControlPlane>>,
) -> Option<Diagnostic> {
    let (Session { fleet, access, .. }, kept) = (session, endpoints::all(&change.planned));
    let mut closed: Vec<_> = endpoints::all(prior).into_iter().skip(1).collect();
    closed.retain(|it| {
        !kept.contains(it) && !is_allowed(&change.config.allow_outage_of, &it.to_string())
    });
    if closed.is_empty() || change.planned.previous_endpoints.is_unknown() {
        return None;
    }
    let mut reasons = Vec::new();
    for endpoint in &kept {
        let Probed::Fails(reason) = probe_own_endpoint(fleet, access, endpoint).await else {
            return None;
        };
        reasons.push(reason);
    }
    for endpoint in closed {
        if !matches!(probe_own_endpoint(fleet, access, &endpoint).await, Probed::Fails(_)) {
            let closed = endpoint.to_string();
            let outage = Outage::NewEndpointUnreachable {
                closed: closed.clone(),
                endpoint: kept.first()?.to_string(),
                reason: reasons.first()?.clone(),
            };
            return Some(refusal_with(&outage, &closed, &[]));
        }
    }
    None
}

/// Returns the arguments of the module that keep an endpoint open while its clients move.
fn lines_for_move(endpoint: &Endpoint, before: &Route, after: &Route) -> Vec<String> {
    let mut lines = Vec::new();
    if before.host != after.host {
        lines.push(format!("previous_endpoints = [\"{endpoint}\"]"));
    }
    if let Some(address) = replaced_address(before, after) {
        lines.push(format!(
            "additional_virtual_ips = {{ previous = {{ address = \"{address}\" }} }}"
        ));
    }
    lines
}

/// Fills in the addresses of the endpoint. The planned ones of a managed record stay.
async fn locate(fleet: &Fleet, before: &mut Route, after: &mut Route) {
    let found = resolve(fleet, &before.host).await;
    if !found.is_empty() {
        before.addresses = found;
    }
    if !after.has_record {
        after.addresses = if after.host == before.host {
            before.addresses.clone()
        } else {
            resolve(fleet, &after.host).await
        };
    }
}

/// Returns `None` while a value is unknown.
fn route(
    model: &ControlPlaneModel,
    front: &Value<FrontModel>,
    endpoint: &Endpoint,
) -> Option<Route> {
    if !front.encode().is_wholly_known() {
        return None;
    }
    let front = front.or_default();
    let host = spelling(endpoint.host());
    let is_in = |zone: &String| format!(".{host}").ends_with(&format!(".{}", spelling(zone)));
    let has_record = front.dns_addresses.is_known()
        && endpoint.address().is_none()
        && front.dns_zone.known().is_none_or(is_in);
    let addresses = |list: &Value<Vec<String>>| -> BTreeSet<IpAddr> {
        list.or_default().iter().filter_map(|it| ip(it)).collect()
    };
    let extra_sans = endpoints::certificates(model).into_known()?.extra_sans;
    let names = (!extra_sans.is_unknown()).then(|| extra_sans.or_default())?;
    Some(Route {
        host,
        port: endpoint.port(),
        addresses: if has_record { addresses(&front.dns_addresses) } else { BTreeSet::new() },
        has_record,
        listeners: addresses(&front.addresses)
            .into_iter()
            .map(|it| SocketAddr::new(it, front.port.or_default()))
            .collect(),
        health_check: front.health_check(),
        anonymous_paths: model.anonymous_paths.known()?.clone(),
        names: names.iter().map(String::as_str).chain([endpoint.host()]).map(spelling).collect(),
    })
}

/// Returns the one spelling of a DNS name or an IP address.
fn spelling(host: &str) -> String {
    ip(host)
        .map_or_else(|| host.trim_end_matches('.').to_lowercase(), |address| address.to_string())
}

pub(crate) fn interruption(closed: &[SocketAddr]) -> Diagnostic {
    let detail = format!(
        "It stops listening on {}. Clients that still connect there, also through NAT or with a cached DNS answer, lose the API.",
        List(closed)
    );
    Diagnostic::warning("The load balancer gives up its addresses", detail)
        .at(Path::root("load_balancer"))
}
