//! Connectivity checks between the hosts of members, made before a member is added or a cluster is bootstrapped.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use host::messages::Dialled;
use host::messages::dialled::Outcome;
use host::{HostError, HostName, Locked};
use planner::etcd::{Member, Name, PeerUrl};
use planner::pki::Profile;

use crate::drivers::etcd::EtcdCluster;
use crate::drivers::etcd::perform::certificates::desired;
use crate::drivers::etcd::run_config::PEER;
use crate::drivers::etcd_client::SERVER;
use crate::engine::{Fleet, FleetKey, current_hosts, most_severe};

/// A peer address that a host must be able to reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerRoute {
    /// The name of the member that listens at the address, or will listen there.
    pub(crate) to: String,
    pub(crate) at: SocketAddr,
    /// A member already listens at the address. If not, a refused connection also proves that the host is reachable.
    pub(crate) is_served: bool,
}

/// Long enough for a few lost packets.
const DIAL_LIMIT: Duration = Duration::from_secs(10);

const PEER_PORT_ADVICE: &str =
    "etcd members communicate on this port. Open it between their hosts, in both directions";
const TLS_ADVICE: &str = "Make sure that no proxy or firewall between the hosts answers in place of a member or terminates its TLS";

const SOURCE_ADVICE: &str = "etcd rejects a peer whose source address is not in its certificate. Add these addresses to \
    `certificates.extra_sans`, or make each host use its member's address as the source address";

/// The peer addresses that each host must reach, by fleet key.
pub(crate) type Routes = BTreeMap<FleetKey, Vec<PeerRoute>>;

impl EtcdCluster<'_> {
    /// Checks the connections between a new member and all existing members, in both directions.
    pub(crate) async fn check_routes_of(&mut self, new_member: &Name) -> Result<(), HostError> {
        let there = self.members();
        let there = there.map(|(it, at)| PeerRoute { to: it.label(), at, is_served: true });
        let port = self.run_config.desired.ports.peer;
        let at = SocketAddr::new(self.layouts[new_member.as_str()].placement.address, port);
        let back = PeerRoute { to: new_member.to_string(), at, is_served: false };
        let others = self.layouts.keys().filter(|it| self.round.has(it));
        let mut routes: Routes = others.map(|it| (it.clone(), vec![back.clone()])).collect();
        routes.insert(FleetKey::current(new_member), there.collect());
        self.check_routes(&routes).await?;
        self.dial_from(new_member).await
    }

    /// Returns the members from the latest observation, with their peer addresses.
    fn members(&self) -> impl Iterator<Item = (Member, SocketAddr)> + use<> {
        let members = self.round.cluster().into_iter().flat_map(|it| it.members);
        members.filter_map(move |it| {
            let at = it.peer_urls.first().and_then(PeerUrl::socket)?;
            Some((it, at))
        })
    }

    /// Completes a TLS handshake from the new member's host with every healthy member, because an open port may belong to a proxy or
    /// firewall in between. The client port is used: server and peer certificates contain the same names.
    async fn dial_from(&mut self, new_member: &Name) -> Result<(), HostError> {
        let port = self.run_config.desired.ports.client;
        let there = self.members().filter(|(it, _)| it.is_healthy());
        let there = there.map(|(it, peer)| (it.label(), SocketAddr::new(peer.ip(), port)));
        let (labels, targets): (Vec<_>, Vec<_>) = there.unzip();
        let layout = &self.layouts[new_member.as_str()];
        let files = [layout.certificate("ca"), layout.certificate(SERVER), layout.key(SERVER)];
        let ask =
            async |_, host: Locked| host.dial_with_tls(&targets, files.clone(), DIAL_LIMIT).await;
        let met = self.fleet.one(new_member.as_str(), ask).await?.unwrap_or_default();
        let unmet = met.into_iter().zip(labels).filter(|(it, _)| it.outcome() != Outcome::Open);
        let unmet = unmet.map(|(Dialled { target, error, .. }, to)| {
            format!("{new_member} cannot open a TLS connection to {to} at {target}: {error}")
        });
        refuse(&self.run_config.called, &unmet.collect::<Vec<_>>(), TLS_ADVICE)
    }

    /// Checks the connections between all members of a new cluster.
    pub(crate) async fn check_first_routes(&mut self) -> Result<(), HostError> {
        let port = self.run_config.desired.ports.peer;
        let wanted = || current_hosts(&self.layouts);
        let from = |(name, _): (&Name, _)| {
            let others = wanted().filter(|(other, _)| *other != name);
            let routes = others.map(|(to, layout)| PeerRoute {
                to: to.to_string(),
                at: SocketAddr::new(layout.placement.address, port),
                is_served: false,
            });
            (FleetKey::current(name), routes.collect())
        };
        let routes: Routes = wanted().map(from).collect();
        self.check_routes(&routes).await
    }

    async fn check_routes(&mut self, routes: &Routes) -> Result<(), HostError> {
        let called = &self.run_config.called;
        let leaves = desired(&self.run_config, &self.layouts, &self.observations);
        let leaves = leaves.map_err(|reason| failed(called, reason))?;
        let leaf = |key: &FleetKey| leaves.hosts().get(key.as_str())?.leaves.get(PEER).cloned();
        let leaves = routes.keys().filter_map(|key| Some((key.clone(), leaf(key)?)));
        check_routes(self.fleet, called, routes, &leaves.collect()).await
    }
}

/// Returns true if peers accept a connection from `source` with this certificate (`checkCertSAN` in
/// client/pkg/transport/listener_tls.go). The peers resolve DNS names themselves, so a certificate with any DNS name is assumed to
/// match.
fn is_accepted(leaf: &Profile, source: IpAddr) -> bool {
    leaf.addresses().contains(&source.to_canonical()) || !leaf.dns_names().is_empty()
}

/// Dials all routes, and fails if one is blocked or if its source address is missing from the host's peer certificate. `leaves` holds
/// the peer certificate profiles by fleet key.
async fn check_routes(
    fleet: &mut Fleet,
    called: &HostName,
    routes: &Routes,
    leaves: &BTreeMap<FleetKey, Profile>,
) -> Result<(), HostError> {
    let keys: BTreeSet<FleetKey> = routes.keys().cloned().collect();
    let dial = async |key: FleetKey, host: host::Locked| {
        let targets: Vec<_> = routes[&key].iter().map(|it| it.at).collect();
        host.dial(&targets).await
    };
    let (mut blocked, mut unnamed) = (Vec::new(), Vec::new());
    for (key, dialled) in most_severe(fleet.some(&keys, dial).await)? {
        for (route, found) in routes[&key].iter().zip(dialled) {
            let PeerRoute { to, at, is_served } = route;
            if let Some(leaf) = leaves.get(&key)
                && let Ok(source) = found.source.parse()
                && !is_accepted(leaf, source)
            {
                unnamed.push(format!("{key} connects to {to} from {source}"));
            }
            match found.outcome() {
                Outcome::NoAnswer => {
                    blocked.push(format!("{key} cannot reach {to} at {at} ({})", found.error));
                }
                Outcome::Refused if *is_served => {
                    blocked.push(format!(
                        "{key} reaches the host of {to}, but nothing listens at {at}"
                    ));
                }
                // `dial_from` checks the TLS handshake.
                Outcome::Open | Outcome::Refused | Outcome::Unproven => {}
            }
        }
    }
    refuse(called, &blocked, PEER_PORT_ADVICE)?;
    refuse(called, &unnamed, SOURCE_ADVICE)
}

fn refuse(called: &HostName, blocked: &[String], advice: &str) -> Result<(), HostError> {
    if blocked.is_empty() {
        return Ok(());
    }
    Err(failed(called, format!("{}. {advice}", blocked.join("; "))))
}

fn failed(called: &HostName, reason: String) -> HostError {
    HostError::Failed {
        host: called.clone(),
        call: "connect the etcd members to each other".to_owned(),
        reason,
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test chooses a time limit")]
mod tests {
    use std::sync::Arc;

    use host::{Hosts, Target, Transport as To};
    use planner::pki::Usage;
    use testkit::hosts::FakeHost;
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn accepts_sources_in_certificate_only() {
        let leaf = |names: &[&str]| {
            let lifetime = time::Duration::days(365);
            Profile::new(("etcd-peer", None), names, [Usage::Client], lifetime).unwrap()
        };
        let plain = leaf(&["10.0.0.11", "2001:db8::1"]);
        for (source, is_fine) in [
            ("10.0.0.11", true),
            ("::ffff:10.0.0.11", true),
            ("2001:db8::1", true),
            ("10.1.0.11", false),
            ("2001:db8::100", false),
        ] {
            assert_eq!(is_accepted(&plain, source.parse().unwrap()), is_fine, "{source}");
        }
        // The DNS name may resolve to the source address.
        assert!(is_accepted(&leaf(&["10.0.0.11", "a.example.test"]), [10, 1, 0, 11].into()));
    }

    #[tokio::test]
    async fn names_blocked_port() {
        let fakes = ["a", "b"].map(FakeHost::new);
        let target = |fake: &FakeHost| {
            let name = format!("{fake:?}").replace("FakeHost(\"", "").replace("\")", "");
            (
                FleetKey::from(&name),
                Target {
                    name: name.parse().unwrap(),
                    transport: To::Custom(Arc::new(fake.clone())),
                },
            )
        };
        let targets = fakes.iter().map(target).collect();
        let hosts = Arc::new(Hosts::new("anna".to_owned(), None));
        let mut fleet = Fleet::new(hosts, targets, "etcd_cluster-prod");
        fleet.lock(&BTreeSet::new(), Instant::now()).await.unwrap();
        let route = |to: &str, at: &str| {
            vec![PeerRoute { to: to.to_owned(), at: at.parse().unwrap(), is_served: false }]
        };
        let routes = Routes::from([
            ("a".into(), route("b", "192.0.2.2:2380")),
            ("b".into(), route("a", "192.0.2.1:2380")),
        ]);
        let called = "etcd-prod".parse().unwrap();
        check_routes(&mut fleet, &called, &routes, &BTreeMap::new()).await.unwrap();
        fakes[1].wall_off("192.0.2.1:2380");
        let error = check_routes(&mut fleet, &called, &routes, &BTreeMap::new()).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "etcd-prod: cannot connect the etcd members to each other: b cannot reach a at 192.0.2.1:2380 (timed out). etcd members communicate on this port. Open it between their hosts, in both directions"
        );
        assert!(!error.is_transient());
    }
}
