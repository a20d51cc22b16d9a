//! The route from a client to the API servers, and the edits that would break it (ADR 0035).
//!
//! Only a change is judged. An endpoint that never led to the load balancer may be behind NAT or another load balancer.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::name::List;

/// The settings on which clients depend, before or after an edit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The name or IP address of the endpoint, in lower case and without brackets.
    pub host: String,
    /// The port of the endpoint.
    pub port: u16,
    /// The addresses to which `host` leads.
    pub addresses: BTreeSet<IpAddr>,
    /// True if the same configuration manages the DNS record of `host`.
    pub has_record: bool,
    /// The addresses at which the load balancer accepts clients.
    pub listeners: BTreeSet<SocketAddr>,
    /// The request with which the load balancer checks the API servers. `None` if it only connects, or if there is no load balancer.
    pub health_check: Option<HealthCheck>,
    /// The paths that API servers answer without credentials.
    pub anonymous_paths: BTreeSet<String>,
    /// The configured names and addresses in the certificates of the API servers, spelled like `host`.
    pub names: BTreeSet<String>,
}

/// The HTTPS request with which a load balancer checks an API server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HealthCheck {
    /// The path, with any query.
    pub path: String,
    /// The name that the certificate must have.
    pub server_name: String,
}

/// The reason why an edit would cut off clients. Each message ends with the next action.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Outage {
    /// The load balancer stops listening where clients connect.
    #[error("clients connect to {}, but the load balancer would {}. Revert the change of its hosts, port, bind address or virtual IP", List(.used), describe_listeners(.listeners))]
    ListenerClosed {
        /// The addresses of the endpoint.
        used: Vec<SocketAddr>,
        /// The addresses of the load balancer after the edit.
        listeners: Vec<SocketAddr>,
    },
    /// The endpoint stops leading to the load balancer.
    #[error("the endpoint {host} would not lead to the load balancer, which would {}. Correct the endpoint, or the addresses of its DNS record", describe_listeners(.listeners))]
    EndpointLeadsElsewhere {
        /// The name or address of the endpoint after the edit.
        host: String,
        /// The addresses of the load balancer after the edit.
        listeners: Vec<SocketAddr>,
    },
    /// The record of the name that clients use is destroyed.
    #[error(
        "the DNS record of {0} would be deleted. Revert the change of the endpoint or of the DNS zone"
    )]
    RecordDeleted(String),
    /// The certificates lose a name that clients or the health check verify.
    #[error(
        "the certificates of the API servers would no longer be valid for {0}. Keep it in `extra_sans` until neither clients nor the health check of the load balancer use it"
    )]
    CertificateNameRemoved(String),
    /// The API servers would reject the health check.
    #[error(
        "the load balancer would check the API servers at {0}, which is not in `anonymous_paths`, so every check would fail. Correct the path of the health check, or add it to `anonymous_paths`"
    )]
    HealthCheckRejected(String),
    /// The API servers would reject the health check until the load balancer has its new one.
    #[error(
        "the load balancer checks the API servers at {0} until it is updated, which happens after they have stopped answering there. Use two applies: change the health check in the first, and remove {0} from `anonymous_paths` in the second"
    )]
    OldHealthCheckRejected(String),
    /// A previous endpoint is removed before its clients have moved.
    #[error("these clients have not been switched away from {endpoint}: {}. Keep it in `previous_endpoints`, and apply while their hosts answer. Name a machine that is gone in `lost_hosts`", List(.clients))]
    PreviousEndpointInUse {
        /// The previous endpoint.
        endpoint: String,
        /// The names of the nodes and add-ons.
        clients: Vec<String>,
    },
    /// A previous endpoint is removed before the new one works.
    #[error(
        "{closed} would be closed, but the API does not answer at the new endpoint {endpoint}: {reason}. Keep {closed} in `previous_endpoints` until it does"
    )]
    NewEndpointUnreachable {
        /// The previous endpoint.
        closed: String,
        /// The new endpoint.
        endpoint: String,
        /// The result of the probe of the new endpoint.
        reason: String,
    },
    /// The proxies would close connections that only wait for an answer. The field names the timeout.
    #[error(
        "with this `{0}` timeout, the load balancer would cut off requests and watches. Check its unit, and choose 10 s or more"
    )]
    TimeoutTooShort(&'static str),
}

fn describe_listeners(listeners: &[SocketAddr]) -> String {
    if listeners.is_empty() {
        "be removed".to_owned()
    } else {
        format!("listen only on {}", List(listeners))
    }
}

impl Route {
    /// Returns the addresses, with the port, to which clients of the endpoint connect.
    fn endpoint_addresses(&self) -> BTreeSet<SocketAddr> {
        self.addresses.iter().map(|address| SocketAddr::new(*address, self.port)).collect()
    }

    fn leads_to_load_balancer(&self) -> bool {
        !self.endpoint_addresses().is_disjoint(&self.listeners)
    }

    fn has_load_balancer(&self) -> bool {
        !self.listeners.is_empty()
    }

    /// Returns true if the API servers answer the health check, which has no credentials.
    fn allows(&self, check: &HealthCheck) -> bool {
        self.anonymous_paths.contains("*")
            || self.anonymous_paths.contains(check.path_without_query())
    }
}

impl HealthCheck {
    fn path_without_query(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }
}

/// Returns the reason why the edit would cut off the clients of the endpoint.
pub fn outage(before: &Route, after: &Route) -> Option<Outage> {
    check_dns_record(before, after)
        .or_else(|| check_addresses(before, after))
        .or_else(|| check_certificate_names(before, after))
        .or_else(|| check_anonymous_paths(before, after))
}

/// Returns true if the load balancer gives up all its addresses, which interrupts any clients that it has.
pub fn interrupts(before: &Route, after: &Route) -> bool {
    before.has_load_balancer() && before.listeners.is_disjoint(&after.listeners)
}

/// Returns the address of the endpoint that the load balancer exchanges for another one, as when the virtual IP changes.
pub fn replaced_address(before: &Route, after: &Route) -> Option<IpAddr> {
    let mut used_listeners = before.endpoint_addresses();
    used_listeners.retain(|address| before.listeners.contains(address));
    let closed_listeners: Vec<_> = used_listeners.difference(&after.listeners).collect();
    let [closed] = closed_listeners[..] else { return None };

    let mut new_listeners = after.listeners.difference(&before.listeners);
    let has_replacement =
        new_listeners.any(|new| new.port() == before.port && !new.ip().is_loopback());
    has_replacement.then_some(closed.ip())
}

fn check_dns_record(before: &Route, after: &Route) -> Option<Outage> {
    let keeps_record = after.has_record && after.host == before.host;
    if before.has_record && !keeps_record {
        return Some(Outage::RecordDeleted(before.host.clone()));
    }
    None
}

fn check_addresses(before: &Route, after: &Route) -> Option<Outage> {
    if !before.leads_to_load_balancer() {
        return None;
    }
    // A new port of the endpoint is an announced interruption.
    let only_port_changes = before.host == after.host && before.port != after.port;
    if only_port_changes && after.leads_to_load_balancer() {
        return None;
    }
    let listeners = after.listeners.iter().copied().collect();
    let used = before.endpoint_addresses();
    if used.is_disjoint(&after.listeners) {
        return Some(Outage::ListenerClosed { used: used.into_iter().collect(), listeners });
    }
    if !after.leads_to_load_balancer() {
        return Some(Outage::EndpointLeadsElsewhere { host: after.host.clone(), listeners });
    }
    None
}

fn check_certificate_names(before: &Route, after: &Route) -> Option<Outage> {
    let mut verified_names = Vec::new();
    for check in before.health_check.iter().chain(&after.health_check) {
        if !is_in_every_certificate(&check.server_name) {
            verified_names.push(&check.server_name);
        }
    }
    verified_names.push(&before.host);
    for name in verified_names {
        if before.names.contains(name) && !after.names.contains(name) {
            return Some(Outage::CertificateNameRemoved(name.clone()));
        }
    }
    None
}

/// Returns true for the names of the Service `kubernetes`.
fn is_in_every_certificate(name: &str) -> bool {
    name == "kubernetes" || name.starts_with("kubernetes.default")
}

fn check_anonymous_paths(before: &Route, after: &Route) -> Option<Outage> {
    if let Some(new_check) = &after.health_check
        && !after.allows(new_check)
    {
        let old_check_failed = before.health_check.as_ref().is_some_and(|it| !before.allows(it));
        let was_already_broken = old_check_failed && !before.allows(new_check);
        if was_already_broken || !before.has_load_balancer() {
            return None;
        }
        return Some(Outage::HealthCheckRejected(new_check.path_without_query().to_owned()));
    }
    // Terraform updates the API servers first, so they must allow the old check until the load balancer has the new one.
    let old_check = before.health_check.as_ref()?;
    let breaks_old_check = before.allows(old_check) && !after.allows(old_check);
    if breaks_old_check && after.has_load_balancer() {
        return Some(Outage::OldHealthCheckRejected(old_check.path_without_query().to_owned()));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    type Edit = fn(&mut Route);

    fn listen_on(route: &mut Route, socket: &str) {
        route.listeners = [socket.parse().unwrap()].into();
    }

    fn lead_to(route: &mut Route, address: &str) {
        route.addresses = [address.parse().unwrap()].into();
    }

    fn check_at(route: &mut Route, path: &str) {
        route.health_check =
            Some(HealthCheck { path: path.to_owned(), server_name: "kubernetes".to_owned() });
    }

    /// Returns the name of the outage that `edits` cause on a working route, after `setup` has changed it.
    fn outage_of(setup: Edit, edits: &[Edit]) -> String {
        let mut before = Route {
            host: "api.test".to_owned(),
            port: 6443,
            anonymous_paths: ["/readyz".to_owned()].into(),
            names: ["api.test".to_owned()].into(),
            ..Route::default()
        };
        listen_on(&mut before, "10.0.0.100:6443");
        lead_to(&mut before, "10.0.0.100");
        check_at(&mut before, "/readyz?verbose");
        setup(&mut before);
        let mut after = before.clone();
        for edit in edits {
            edit(&mut after);
        }
        let found = outage(&before, &after).map(|it| format!("{it:?}")).unwrap_or_default();
        found.chars().take_while(char::is_ascii_alphabetic).collect()
    }

    const NO_SETUP: Edit = |_| ();
    const WITH_RECORD: Edit = |it| it.has_record = true;
    const MOVE_LISTENER: Edit = |it| listen_on(it, "10.0.0.101:6443");
    const MOVE_RECORD: Edit = |it| lead_to(it, "10.0.0.101");
    const NO_PATHS: Edit = |it| it.anonymous_paths.clear();
    const TCP_CHECK: Edit = |it| it.health_check = None;
    const RENAME: Edit = |it| it.host = "new.test".to_owned();

    #[test]
    fn refuses_edits_that_cut_off_clients() {
        assert_eq!(outage_of(NO_SETUP, &[MOVE_LISTENER]), "ListenerClosed");
        assert_eq!(outage_of(NO_SETUP, &[|it| it.listeners.clear()]), "ListenerClosed");
        assert_eq!(outage_of(NO_SETUP, &[|it| listen_on(it, "10.0.0.100:443")]), "ListenerClosed");
        assert_eq!(outage_of(WITH_RECORD, &[MOVE_RECORD]), "EndpointLeadsElsewhere");
        assert_eq!(outage_of(WITH_RECORD, &[MOVE_LISTENER, MOVE_RECORD]), "ListenerClosed");
        assert_eq!(
            outage_of(NO_SETUP, &[RENAME, |it| it.addresses.clear()]),
            "EndpointLeadsElsewhere"
        );
        assert_eq!(outage_of(WITH_RECORD, &[|it| it.has_record = false]), "RecordDeleted");
        assert_eq!(outage_of(WITH_RECORD, &[RENAME]), "RecordDeleted");
        assert_eq!(outage_of(NO_SETUP, &[RENAME, |it| it.names.clear()]), "CertificateNameRemoved");
        assert_eq!(outage_of(NO_SETUP, &[NO_PATHS]), "HealthCheckRejected");
        assert_eq!(outage_of(TCP_CHECK, &[|it| check_at(it, "/health")]), "HealthCheckRejected");
        assert_eq!(outage_of(NO_SETUP, &[NO_PATHS, TCP_CHECK]), "OldHealthCheckRejected");
    }

    #[test]
    fn judges_change_and_not_configuration() {
        let behind_nat: Edit = |it| lead_to(it, "192.0.2.1");
        assert_eq!(outage_of(behind_nat, &[]), "");
        assert_eq!(outage_of(behind_nat, &[|it| it.listeners.clear()]), "");
        assert_eq!(outage_of(NO_PATHS, &[]), "");
        assert_eq!(outage_of(NO_PATHS, &[TCP_CHECK]), "");
        assert_eq!(outage_of(TCP_CHECK, &[NO_PATHS]), "");
        assert_eq!(outage_of(NO_SETUP, &[RENAME]), "");
        let add_listener: Edit = |it| it.listeners.extend("10.0.0.101:6443".parse::<SocketAddr>());
        assert_eq!(outage_of(WITH_RECORD, &[add_listener, MOVE_RECORD]), "");
        assert_eq!(
            outage_of(NO_SETUP, &[|it| it.port = 443, |it| listen_on(it, "10.0.0.100:443")]),
            ""
        );
    }
}
