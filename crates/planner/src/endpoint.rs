//! The way from a client to the API servers, and the edits that would close it (ADR 0035).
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
    /// The request with which it checks the API servers. `None` if it only connects, or if there is no load balancer.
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
    #[error("clients connect to {}, but the load balancer would {}. Revert the change of its hosts, port, bind address or virtual IP", List(.used), listen(.listeners))]
    Closed {
        /// The addresses of the endpoint.
        used: Vec<SocketAddr>,
        /// The addresses of the load balancer after the edit.
        listeners: Vec<SocketAddr>,
    },
    /// The endpoint stops leading to the load balancer.
    #[error("the endpoint {host} would not lead to the load balancer, which would {}. Correct the endpoint, or the addresses of its DNS record", listen(.listeners))]
    Astray {
        /// The name or address of the endpoint after the edit.
        host: String,
        /// The addresses of the load balancer after the edit.
        listeners: Vec<SocketAddr>,
    },
    /// The record of the name that clients use is destroyed.
    #[error(
        "the DNS record of {0} would be deleted. Revert the change of the endpoint or of the DNS zone"
    )]
    NoRecord(String),
    /// The certificates lose a name that clients or the health check verify.
    #[error(
        "the certificates of the API servers would no longer be valid for {0}. Keep it in `extra_sans` until neither clients nor the health check of the load balancer use it"
    )]
    NoName(String),
    /// The API servers would reject the health check.
    #[error(
        "the load balancer would check the API servers at {0}, which is not in `anonymous_paths`, so every check would fail. Correct the path of the health check, or add it to `anonymous_paths`"
    )]
    Unauthorized(String),
    /// The API servers would reject the health check until the load balancer has its new one.
    #[error(
        "the load balancer checks the API servers at {0} until it is updated, which happens after they have stopped answering there. Use two applies: change the health check in the first, and remove {0} from `anonymous_paths` in the second"
    )]
    Order(String),
    /// A previous endpoint is removed before its clients have moved.
    #[error("these clients have not been switched away from {endpoint}: {}. Keep it in `previous_endpoints`, and apply while their hosts answer. Name a machine that is gone in `lost_hosts`", List(.clients))]
    InUse {
        /// The previous endpoint.
        endpoint: String,
        /// The names of the nodes and add-ons.
        clients: Vec<String>,
    },
    /// A previous endpoint is removed before the new one works.
    #[error(
        "{closed} would be closed, but the API does not answer at the new endpoint {endpoint}: {reason}. Keep {closed} in `previous_endpoints` until it does"
    )]
    Unanswered {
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
    Impatient(&'static str),
}

fn listen(listeners: &[SocketAddr]) -> String {
    if listeners.is_empty() {
        "be removed".to_owned()
    } else {
        format!("listen only on {}", List(listeners))
    }
}

impl Route {
    fn sockets(&self) -> BTreeSet<SocketAddr> {
        self.addresses.iter().map(|address| SocketAddr::new(*address, self.port)).collect()
    }

    fn is_balanced(&self) -> bool {
        !self.sockets().is_disjoint(&self.listeners)
    }

    fn answers(&self, check: &HealthCheck) -> bool {
        self.anonymous_paths.contains("*") || self.anonymous_paths.contains(check.page())
    }
}

impl HealthCheck {
    fn page(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }
}

/// Returns the reason why the edit would cut off the clients of the endpoint.
pub fn outage(before: &Route, after: &Route) -> Option<Outage> {
    of_addresses(before, after)
        .or_else(|| of_names(before, after))
        .or_else(|| of_health_check(before, after))
}

/// Returns true if the load balancer gives up all its addresses, which interrupts any clients that it has.
pub fn interrupts(before: &Route, after: &Route) -> bool {
    !before.listeners.is_empty() && before.listeners.is_disjoint(&after.listeners)
}

/// Returns the address of the endpoint that the load balancer exchanges for another one, as when the virtual IP changes.
pub fn replaced_address(before: &Route, after: &Route) -> Option<IpAddr> {
    let is_successor = |new: &SocketAddr| new.port() == before.port && !new.ip().is_loopback();
    let closed = &(&before.sockets() & &before.listeners) - &after.listeners;
    let is_exchanged =
        closed.len() == 1 && after.listeners.difference(&before.listeners).any(is_successor);
    closed.first().filter(|_| is_exchanged).map(SocketAddr::ip)
}

fn of_addresses(before: &Route, after: &Route) -> Option<Outage> {
    let keeps_host = before.host == after.host;
    if before.has_record && !(keeps_host && after.has_record) {
        return Some(Outage::NoRecord(before.host.clone()));
    }
    // A new port of the endpoint is an announced interruption.
    if !before.is_balanced() || keeps_host && before.port != after.port && after.is_balanced() {
        return None;
    }
    let listeners = after.listeners.iter().copied().collect();
    if before.sockets().is_disjoint(&after.listeners) {
        return Some(Outage::Closed { used: before.sockets().into_iter().collect(), listeners });
    }
    (!after.is_balanced()).then(|| Outage::Astray { host: after.host.clone(), listeners })
}

fn of_names(before: &Route, after: &Route) -> Option<Outage> {
    let checks = before.health_check.iter().chain(&after.health_check);
    // Every certificate has the names of the Service `kubernetes`.
    let checked = checks
        .map(|check| &check.server_name)
        .filter(|name| *name != "kubernetes" && !name.starts_with("kubernetes.default"));
    let lost = checked
        .chain([&before.host])
        .find(|name| before.names.contains(*name) && !after.names.contains(*name))?;
    Some(Outage::NoName(lost.clone()))
}

fn of_health_check(before: &Route, after: &Route) -> Option<Outage> {
    let present = before.health_check.as_ref();
    if let Some(planned) = after.health_check.as_ref().filter(|check| !after.answers(check)) {
        let has_worked =
            before.answers(planned) || present.is_none_or(|check| before.answers(check));
        return (has_worked && !before.listeners.is_empty())
            .then(|| Outage::Unauthorized(planned.page().to_owned()));
    }
    let rejected = present.filter(|check| before.answers(check) && !after.answers(check))?;
    (!after.listeners.is_empty()).then(|| Outage::Order(rejected.page().to_owned()))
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
    fn judge(setup: Edit, edits: &[Edit]) -> String {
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

    const PLAIN: Edit = |_| ();
    const WITH_RECORD: Edit = |it| it.has_record = true;
    const MOVE_LISTENER: Edit = |it| listen_on(it, "10.0.0.101:6443");
    const MOVE_RECORD: Edit = |it| lead_to(it, "10.0.0.101");
    const NO_PATHS: Edit = |it| it.anonymous_paths.clear();
    const TCP_CHECK: Edit = |it| it.health_check = None;
    const RENAME: Edit = |it| it.host = "new.test".to_owned();

    #[test]
    fn refuses_edits_that_cut_off_clients() {
        assert_eq!(judge(PLAIN, &[MOVE_LISTENER]), "Closed");
        assert_eq!(judge(PLAIN, &[|it| it.listeners.clear()]), "Closed");
        assert_eq!(judge(PLAIN, &[|it| listen_on(it, "10.0.0.100:443")]), "Closed");
        assert_eq!(judge(WITH_RECORD, &[MOVE_RECORD]), "Astray");
        assert_eq!(judge(WITH_RECORD, &[MOVE_LISTENER, MOVE_RECORD]), "Closed");
        assert_eq!(judge(PLAIN, &[RENAME, |it| it.addresses.clear()]), "Astray");
        assert_eq!(judge(WITH_RECORD, &[|it| it.has_record = false]), "NoRecord");
        assert_eq!(judge(WITH_RECORD, &[RENAME]), "NoRecord");
        assert_eq!(judge(PLAIN, &[RENAME, |it| it.names.clear()]), "NoName");
        assert_eq!(judge(PLAIN, &[NO_PATHS]), "Unauthorized");
        assert_eq!(judge(TCP_CHECK, &[|it| check_at(it, "/health")]), "Unauthorized");
        assert_eq!(judge(PLAIN, &[NO_PATHS, TCP_CHECK]), "Order");
    }

    #[test]
    fn judges_change_and_not_configuration() {
        let behind_nat: Edit = |it| lead_to(it, "192.0.2.1");
        assert_eq!(judge(behind_nat, &[]), "");
        assert_eq!(judge(behind_nat, &[|it| it.listeners.clear()]), "");
        assert_eq!(judge(NO_PATHS, &[]), "");
        assert_eq!(judge(NO_PATHS, &[TCP_CHECK]), "");
        assert_eq!(judge(TCP_CHECK, &[NO_PATHS]), "");
        assert_eq!(judge(PLAIN, &[RENAME]), "");
        let add_listener: Edit = |it| it.listeners.extend("10.0.0.101:6443".parse::<SocketAddr>());
        assert_eq!(judge(WITH_RECORD, &[add_listener, MOVE_RECORD]), "");
        assert_eq!(judge(PLAIN, &[|it| it.port = 443, |it| listen_on(it, "10.0.0.100:443")]), "");
    }
}
