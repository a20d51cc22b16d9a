//! Protection of API servers that would lose the last member that they or their proxies know (ADR 0028).

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::PhaseResult;
use crate::Next;
use crate::control_plane::may_take_down;
use crate::etcd::observed::{Host, Member, Observed};
use crate::etcd::refusal::Refusal;
use crate::etcd::steps::Step;

/// A control plane that uses the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlPlane {
    /// The resource ID under which the cluster's hosts have recorded the control plane.
    pub id: String,
    /// The name of the control plane.
    pub name: String,
    /// The number of its nodes, reachable or not.
    pub nodes: usize,
    /// The API servers that serve without a proxy, by node.
    pub api_servers: BTreeMap<String, ApiServer>,
    /// The number of API servers that serve through a proxy and that the load balancers know.
    pub known_with_proxy: usize,
    /// The members that pass the checks of each proxy that an API server uses now or after its next start, by node.
    pub proxies: BTreeMap<String, Vec<SocketAddr>>,
}

/// An API server that serves without a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiServer {
    /// True if the load balancers know the API server.
    pub is_known: bool,
    /// The etcd endpoints of the running process.
    pub running: Vec<SocketAddr>,
    /// The etcd endpoints that the API server gets when it restarts.
    pub in_unit: Vec<SocketAddr>,
}

/// Returns true if the decision for this step depends on [`Observed::control_planes`].
pub fn needs_api_servers(observed: &Observed, step: &Step) -> bool {
    taken_down(observed, step).is_some()
}

/// Returns the restart that must precede `step`, or a refusal if the step would remove the last member of an API server that cannot be
/// restarted. A rolling change continues in that case, because the member returns within seconds.
pub(crate) fn protect(observed: &Observed, step: &Step) -> PhaseResult {
    let member = taken_down(observed, step)?;
    let members = observed.cluster.iter().flat_map(|it| &it.members);
    let others: Vec<_> = members.filter(|it| it.id != member.id && is_serving_voter(it)).collect();
    let has_data_of = |host: &Host, it: &Member| {
        host.seen().and_then(|facts| facts.data).is_some_and(|data| data.member == it.id)
    };
    let mut staying = others.clone();
    staying.retain(|it| observed.hosts.values().any(|host| has_data_of(host, it)));

    if let Some(refusal) = proxy_behind(observed, step, member, &staying) {
        return Some(Next::Refuse(refusal));
    }
    let mut refusal = None;
    for plane in &observed.control_planes {
        for (node, server) in &plane.api_servers {
            if !has_any(&server.running, &[member]) || has_any(&server.running, &others) {
                continue;
            }
            let known = plane.api_servers.iter().filter(|(key, it)| *key != node && it.is_known);
            let has_current_unit = has_any(&server.in_unit, &staying);
            let (control_plane, node, label) = (plane.name.clone(), node.clone(), member.label());
            let is_removal = matches!(step, Step::RemoveMember { .. });
            // The restart of an only API server is a longer outage than the restart of its member.
            let is_useful = has_current_unit && (is_removal || 1 < plane.nodes);
            if is_useful && may_take_down(plane.nodes, known.count() + plane.known_with_proxy) {
                let id = plane.id.clone();
                return Some(Next::Act(Step::RestartApiServer { id, control_plane, node, label }));
            }
            if is_removal && refusal.is_none() {
                refusal = Some(Refusal::StrandsApiServer {
                    label,
                    control_plane,
                    node,
                    has_current_unit,
                });
            }
        }
    }
    refusal.map(Next::Refuse)
}

/// Refuses to remove or move a member that a proxy can use, as long as that proxy can use no member that stays. A proxy learns of a new
/// member within seconds.
fn proxy_behind(
    observed: &Observed,
    step: &Step,
    member: &Member,
    staying: &[&Member],
) -> Option<Refusal> {
    if matches!(step, Step::Reconfigure { .. }) || staying.is_empty() {
        return None;
    }
    observed.control_planes.iter().find_map(|plane| {
        let is_behind = |it: &[SocketAddr]| has_any(it, &[member]) && !has_any(it, staying);
        let (node, _) = plane.proxies.iter().find(|(_, it)| is_behind(it))?;
        let (label, control_plane, node) = (member.label(), plane.name.clone(), node.clone());
        Some(Refusal::StrandsProxy { label, control_plane, node })
    })
}

/// Returns the serving voter that the step removes, restarts or cuts off from its peers.
///
/// Returns `None` if no API server could move to another member: the cluster has one voter, or has an alarm. An alarm makes etcd refuse
/// writes, so a restarted API server would not become ready.
fn taken_down<'a>(observed: &'a Observed, step: &Step) -> Option<&'a Member> {
    let id = match step {
        Step::RemoveMember { member, .. } | Step::UpdatePeerUrl { member, .. } => *member,
        Step::Reconfigure { host, .. } => observed.hosts.get(host)?.seen()?.data?.member,
        _ => return None,
    };
    let cluster = observed.cluster.as_ref().filter(|it| it.alarms.is_empty() && 1 < it.voters())?;
    cluster.members.iter().find(|it| it.id == id && is_serving_voter(it))
}

fn is_serving_voter(member: &Member) -> bool {
    !member.is_learner && member.is_healthy()
}

/// Returns true if one of the endpoints leads to one of the members. All members of a cluster have the same client port.
fn has_any(endpoints: &[SocketAddr], members: &[&Member]) -> bool {
    let mut urls = members.iter().flat_map(|it| &it.peer_urls);
    urls.any(|url| endpoints.iter().any(|it| url.is_at(it.ip())))
}

/// Returns the explanation of [`Refusal::StrandsApiServer`] for why the API server cannot be restarted.
pub(crate) fn obstacle(has_current_unit: bool) -> &'static str {
    if has_current_unit {
        "too few other API servers serve behind the load balancers"
    } else {
        "its unit names no healthy member that stays"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::tests::notation::{observe, want};
    use crate::etcd::{next, predict};

    const FIVE: &str =
        "a healthy leader, b healthy, c healthy, d healthy, e healthy, snapshot taken";
    const FOUR: &str = "a healthy leader, b healthy, c healthy, d healthy, snapshot taken";
    const THREE: &str = "a healthy leader, b healthy, c healthy";

    fn endpoints(members: &str) -> Vec<SocketAddr> {
        members.bytes().map(|it| SocketAddr::from(([192, 0, 2, it - b'a' + 1], 2379))).collect()
    }

    /// Parses API servers such as "d/abc ?ab/ab": the running list, then the list in the unit. `?` marks one that the load balancers do
    /// not know. Their nodes are x, y and z.
    fn control_plane(nodes: usize, servers: &str) -> ControlPlane {
        let server = |(text, node): (&str, char)| {
            let (running, in_unit) = text.trim_start_matches('?').split_once('/').unwrap();
            let (running, in_unit) = (endpoints(running), endpoints(in_unit));
            (node.to_string(), ApiServer { is_known: !text.starts_with('?'), running, in_unit })
        };
        let api_servers = servers.split(' ').zip('x'..='z').map(server).collect();
        let (id, name) = ("1".to_owned(), "prod".to_owned());
        ControlPlane { id, name, nodes, api_servers, known_with_proxy: 0, proxies: BTreeMap::new() }
    }

    fn decision(version: &str, have: &str, nodes: usize, servers: &str) -> String {
        let desired = want("a b c", version);
        let mut observed = observe(&want("a b c", "3.6.14"), have).unwrap();
        observed.control_planes = vec![control_plane(nodes, servers)];
        loop {
            match next(&desired, &observed) {
                Next::Act(step @ Step::InstallRelease { .. }) => {
                    predict(&desired, &mut observed, &step);
                }
                Next::Act(step) => return step.to_string(),
                Next::Refuse(refusal) => return refusal.to_string(),
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn restarts_or_refuses_before_removal() {
        let restart = "restart the API server of prod on x: d is the last etcd member that it uses";
        for (nodes, servers, expected) in [
            (3, "cd/abcd abcd/abcd abcd/abcd", "remove d from the cluster"),
            (3, "d/abcd abcd/abcd abcd/abcd", restart),
            (3, "df/abcd abcd/abcd abcd/abcd", restart),
            (2, "d/abcd abcd/abcd", restart),
            (1, "d/abcd", restart),
            (3, "d/abcd abcd/abcd", "too few other API servers"),
            (3, "d/abcd abcd/abcd ?abcd/abcd", "too few other API servers"),
            (2, "d/abcd", "too few other API servers"),
            (3, "d/d abcd/abcd abcd/abcd", "its unit names no healthy member that stays"),
            // The restart of y is allowed, and x is refused only afterwards.
            (3, "d/d d/abcd abcd/abcd", "restart the API server of prod on y"),
        ] {
            let found = decision("3.6.14", FOUR, nodes, servers);
            assert!(found.contains(expected), "{servers}: {found}");
        }
    }

    #[test]
    fn removes_member_only_when_each_proxy_has_one_that_stays() {
        let desired = want("a b c", "3.6");
        for (passing, expected) in [
            ("cd", "remove d from the cluster"),
            ("", "remove d from the cluster"),
            ("d", "the etcd proxy of prod on y can use"),
            ("de", "the etcd proxy of prod on y can use"),
        ] {
            let proxies =
                [("x", "abcd"), ("y", passing)].map(|it| (it.0.to_owned(), endpoints(it.1)));
            let mut observed = observe(&desired, FIVE).unwrap();
            observed.control_planes =
                vec![ControlPlane { proxies: proxies.into(), ..control_plane(3, "abc/abc") }];
            let found = match next(&desired, &observed) {
                Next::Act(step) => step.to_string(),
                Next::Refuse(refusal) => refusal.to_string(),
                other => panic!("{other:?}"),
            };
            assert!(found.contains(expected), "{passing}: {found}");
        }
    }

    #[test]
    fn counts_api_servers_with_proxy_for_restart_of_another() {
        let desired = want("a b c", "3.6");
        let mut observed = observe(&desired, FOUR).unwrap();
        observed.control_planes =
            vec![ControlPlane { known_with_proxy: 2, ..control_plane(3, "d/abcd") }];
        assert!(matches!(next(&desired, &observed), Next::Act(Step::RestartApiServer { .. })));
    }

    #[test]
    fn never_refuses_rolling_change() {
        for (nodes, servers, expected) in [
            (3, "b/abc abc/abc abc/abc", "restart the API server of prod on x"),
            (3, "bc/abc abc/abc abc/abc", "restart etcd on b"),
            (3, "b/abc abc/abc", "restart etcd on b"),
            (3, "b/b abc/abc abc/abc", "restart etcd on b"),
            (1, "b/abc", "restart etcd on b"),
        ] {
            let found = decision("3.6.16", THREE, nodes, servers);
            assert!(found.starts_with(expected), "{servers}: {found}");
        }
    }

    #[test]
    fn needs_no_api_servers_for_dead_member_or_during_alarm() {
        let desired = want("a b c", "3.6");
        let needs = |observed: &Observed| {
            let Next::Act(step) = next(&desired, observed) else { panic!("no step") };
            assert!(matches!(step, Step::RemoveMember { .. }), "{step}");
            needs_api_servers(observed, &step)
        };
        assert!(needs(&observe(&desired, FOUR).unwrap()));
        let corrupt = "a healthy leader, b healthy and corrupt, c healthy, d healthy";
        assert!(!needs(&observe(&desired, corrupt).unwrap()));
        let dead = "a healthy leader, b healthy, c healthy, d unreachable";
        assert!(!needs(&observe(&desired, dead).unwrap()));
    }

    /// Shrinks from five members to three, with every pair of lists on one API server and several states of the other two.
    #[test]
    fn never_strands_api_server() {
        let desired = want("a b c", "3.6");
        let list = |bits: u8| -> String {
            ('a'..='e').zip(0..).filter(|(_, at)| bits & (1 << at) != 0).map(|it| it.0).collect()
        };
        let start = observe(&desired, FIVE).unwrap();
        for (running, in_unit) in (1..32).flat_map(|one| (1..32).map(move |other| (one, other))) {
            for rest in ["abc/abc e/abcde", "abc/abc", "abc/abc ?abc/abc"] {
                let servers = format!("{}/{} {rest}", list(running), list(in_unit));
                let mut observed = start.clone();
                observed.control_planes = vec![control_plane(3, &servers)];
                let mut steps = 0;
                while let Next::Act(step) = next(&desired, &observed) {
                    let is_restart = matches!(step, Step::RestartApiServer { .. });
                    assert!(!is_restart || rest == "abc/abc e/abcde", "{servers}: {step}");
                    predict(&desired, &mut observed, &step);
                    let members: Vec<_> =
                        observed.cluster.iter().flat_map(|it| &it.members).collect();
                    let mut all = observed.control_planes[0].api_servers.values();
                    assert!(all.all(|it| has_any(&it.running, &members)), "{servers}: {step}");
                    steps += 1;
                    assert!(steps < 20, "{servers}");
                }
                let stays = |bits: u8| list(bits).starts_with(['a', 'b', 'c']);
                let can_finish = stays(running) || stays(in_unit) && rest == "abc/abc e/abcde";
                assert_eq!(next(&desired, &observed) == Next::Done, can_finish, "{servers}");
            }
        }
    }
}
