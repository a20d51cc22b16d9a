//! Whether the hosts of members reach each other, proven before a member depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use host::messages::Dialled;
use host::messages::dialled::Outcome;
use host::{HostError, HostName, Locked};
use planner::etcd::{Member, Name, PeerUrl};
use planner::pki::Profile;

use super::EtcdCluster;
use super::certificates::desired;
use super::run_config::{PEER, SERVER};
use crate::actions::is_former;
use crate::engine::{Fleet, most_severe};

/// What a host is to reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PeerRoute {
    /// Whose member is there, or will be.
    pub(super) to: String,
    pub(super) at: SocketAddr,
    /// A member serves there. Otherwise that its machine has an answer is proof enough: no process listens there yet.
    pub(super) is_served: bool,
}

/// Long enough for a few lost packets.
const DIAL_LIMIT: Duration = Duration::from_secs(10);

const PEERS: &str =
    "Members speak to each other on that port: open it between their hosts, in both directions";
const CLIENTS: &str = "Nothing between the hosts may answer for a member, or end its TLS";

const SOURCES: &str = "etcd takes no member that comes from an address which its certificate lacks: add these addresses to \
    `certificates.extra_sans`, or let the hosts use the address of the member on the way to the others";

/// By the keys of the hosts that are to reach something.
pub(super) type Routes = BTreeMap<String, Vec<PeerRoute>>;

impl EtcdCluster<'_> {
    /// Of a new member and all members, in both directions.
    pub(super) async fn check_routes_of(&mut self, new_member: &Name) -> Result<(), HostError> {
        let there = self.members();
        let there = there.map(|(it, at)| PeerRoute { to: it.label(), at, is_served: true });
        let port = self.run_config.desired.ports.peer;
        let at = SocketAddr::new(self.layouts[new_member.as_str()].placement.address, port);
        let back = PeerRoute { to: new_member.to_string(), at, is_served: false };
        let others = self.layouts.keys().filter(|it| self.round.has(it));
        let mut routes: Routes = others.map(|it| (it.clone(), vec![back.clone()])).collect();
        routes.insert(new_member.to_string(), there.collect());
        self.prove(&routes).await?;
        self.dial_from(new_member).await
    }

    /// Those that the last observation has reported, and where the others reach them.
    fn members(&self) -> impl Iterator<Item = (Member, SocketAddr)> + use<> {
        let address = |it: &PeerUrl| it.as_str().strip_prefix("https://")?.parse().ok();
        let members = self.round.cluster().into_iter().flat_map(|it| it.members);
        members.filter_map(move |it| {
            let at = it.peer_urls.first().and_then(address)?;
            Some((it, at))
        })
    }

    /// On the host of a new member every member proves itself, and takes its certificate: a port that is open may be that of
    /// something between them. The certificates of members have the same names for clients as for each other.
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
            format!("{new_member} reaches {target}, where {to} should answer: {error}")
        });
        refuse(&self.run_config.called, &unmet.collect::<Vec<_>>(), CLIENTS)
    }

    /// Of all first members to each other.
    pub(super) async fn check_first_routes(&mut self) -> Result<(), HostError> {
        let port = self.run_config.desired.ports.peer;
        let wanted = || self.layouts.iter().filter(|(key, _)| !is_former(key));
        let from = |(key, _): (&String, _)| {
            let others = wanted().filter(|(it, _)| *it != key);
            let routes = others.map(|(to, layout)| PeerRoute {
                to: to.clone(),
                at: SocketAddr::new(layout.placement.address, port),
                is_served: false,
            });
            (key.clone(), routes.collect())
        };
        let routes: Routes = wanted().map(from).collect();
        self.prove(&routes).await
    }

    async fn prove(&mut self, routes: &Routes) -> Result<(), HostError> {
        let called = &self.run_config.called;
        let leaves = desired(&self.run_config, &self.layouts, &self.observations);
        let leaves = leaves.map_err(|reason| failed(called, reason))?;
        let leaf = |key: &String| leaves.hosts().get(key)?.leaves.get(PEER).cloned();
        let leaves = routes.keys().filter_map(|key| Some((key.clone(), leaf(key)?)));
        prove(self.fleet, called, routes, &leaves.collect()).await
    }
}

/// Whether peers accept a member that shows this certificate and comes from there (`checkCertSAN` in
/// client/pkg/transport/listener_tls.go). Names are resolved by them, and may lead to any address.
fn is_accepted(leaf: &Profile, source: IpAddr) -> bool {
    leaf.addresses().contains(&source.to_canonical()) || !leaf.dns_names().is_empty()
}

/// `leaves`: the certificates that hosts show each other, by their keys.
async fn prove(
    fleet: &mut Fleet,
    called: &HostName,
    routes: &Routes,
    leaves: &BTreeMap<String, Profile>,
) -> Result<(), HostError> {
    let keys: BTreeSet<String> = routes.keys().cloned().collect();
    let dial = async |key: String, host: host::Locked| {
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
                    blocked.push(format!("{key} does not reach {to} at {at} ({})", found.error));
                }
                Outcome::Refused if *is_served => {
                    blocked.push(format!(
                        "{key} reaches the machine of {to}, and nothing listens at {at}"
                    ));
                }
                // A meeting has a question of its own.
                Outcome::Open | Outcome::Refused | Outcome::Unproven => {}
            }
        }
    }
    refuse(called, &blocked, PEERS)?;
    refuse(called, &unnamed, SOURCES)
}

fn refuse(called: &HostName, blocked: &[String], advice: &str) -> Result<(), HostError> {
    if blocked.is_empty() {
        return Ok(());
    }
    Err(failed(called, format!("{}. {advice}", blocked.join("; "))))
}

fn failed(called: &HostName, reason: String) -> HostError {
    HostError::Failed { host: called.clone(), call: "connect the members".to_owned(), reason }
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
        // Its name may lead there.
        assert!(is_accepted(&leaf(&["10.0.0.11", "a.example.test"]), [10, 1, 0, 11].into()));
    }

    #[tokio::test]
    async fn names_blocked_port() {
        let fakes = ["a", "b"].map(FakeHost::new);
        let target = |fake: &FakeHost| {
            let name = format!("{fake:?}").replace("FakeHost(\"", "").replace("\")", "");
            (
                name.clone(),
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
            ("a".to_owned(), route("b", "192.0.2.2:2380")),
            ("b".to_owned(), route("a", "192.0.2.1:2380")),
        ]);
        let called = "etcd-prod".parse().unwrap();
        prove(&mut fleet, &called, &routes, &BTreeMap::new()).await.unwrap();
        fakes[1].wall_off("192.0.2.1:2380");
        let error = prove(&mut fleet, &called, &routes, &BTreeMap::new()).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "etcd-prod: cannot connect the members: b does not reach a at 192.0.2.1:2380 (timed out). Members speak to each other on that port: open it between their hosts, in both directions"
        );
        assert!(!error.is_transient());
    }
}
