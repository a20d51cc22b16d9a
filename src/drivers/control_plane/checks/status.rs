//! The current status of a control plane. Reading it changes nothing, takes no lock and does not wait for readiness.

use std::collections::BTreeMap;
use std::time::Duration;

use clients::kubernetes::{Api, Credentials};
use host::{Host, HostError};
use planner::health::Unusable;
use planner::node_pool::objects::ca_users::CaCopies;
use planner::pki::rotation::issuers;
use time::OffsetDateTime;
use tokio::time::{Instant, timeout_at};

use crate::drivers::control_plane::access::{ADMINISTRATORS, Access, issue};
use crate::drivers::control_plane::layout::dir;
use crate::drivers::control_plane::observe::LEAVES;
use crate::drivers::control_plane::observe::cluster::holders;
use crate::drivers::health::first_expiry;
use crate::engine::{Fleet, FleetKey, chain, unusable};

/// The lifetime of the provider's client certificate. Longer than any observation.
const LIFETIME: Duration = Duration::from_mins(10);

/// The status of a control plane.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// True if every API server is ready and both leases are held.
    pub is_ready: bool,
    /// The status of each requested node, by name.
    pub nodes: BTreeMap<FleetKey, NodeReport>,
    /// The leader of the controller managers, as `<hostname>_<id>`.
    pub controller_manager: Option<String>,
    /// The leader of the schedulers, as `<hostname>_<id>`.
    pub scheduler: Option<String>,
    /// The ConfigMaps, nodes and pods that may not trust the new CA yet. `None` if no rotation is in progress or the API did not answer.
    pub previous_ca_users: Option<Vec<String>>,
}

/// The status of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// True if the host answered.
    pub is_reachable: bool,
    /// The readiness that the API server reports. `None` if it did not answer.
    pub is_ready: Option<bool>,
    /// The version of the API server, such as `1.34.4`.
    pub version: Option<String>,
    /// The earliest expiry of the node's certificates.
    pub expires: Option<OffsetDateTime>,
    /// The reason why the node is not ready or its status is incomplete.
    pub trouble: Option<Unusable>,
}

/// The results from one host.
#[derive(Debug, Default)]
struct Seen {
    report: NodeReport,
    holders: Option<[Option<String>; 2]>,
    previous_ca_users: Option<Vec<String>>,
}

/// Queries all API servers concurrently, each through its own host. `by` is the deadline.
pub async fn status(fleet: &Fleet, access: &Access, by: Instant) -> Report {
    let user = ("terraform-provider-ha", ADMINISTRATORS);
    let issued = timeout_at(by, issue(fleet, access, user, LIFETIME)).await;
    let credentials = match issued {
        Ok(Ok(it)) => {
            Credentials::new(&access.ca, &it.certificate, &it.key).map_err(|it| chain(&it))
        }
        Ok(Err(_)) => Err("no node could sign a client certificate for the request".to_owned()),
        Err(_) => Err("timed out waiting for a node to sign a client certificate".to_owned()),
    };
    let credentials = &credentials;
    let answers = fleet.observe(async |key, host| {
        // Keep the partial results if the query fails or times out.
        let mut seen = Seen::default();
        let observation =
            timeout_at(by, observe(&key, &host, access, credentials, &mut seen)).await;
        seen.report.trouble = match observation {
            Ok(Ok(())) => None,
            Ok(Err(why)) => Some(why.into()),
            Err(_) => Some("the node did not answer in time".into()),
        };
        Ok(seen)
    });
    let late = |key: &FleetKey| (key.clone(), trouble("the host did not answer in time".into()));
    let seen = match timeout_at(by, answers).await {
        Ok(answers) => {
            answers.into_iter().map(|(key, it)| (key, it.unwrap_or_else(unreachable))).collect()
        }
        Err(_) => access.nodes.keys().map(late).collect(),
    };
    conclude(seen)
}

fn trouble(why: Unusable) -> Seen {
    let report = NodeReport { trouble: Some(why), ..NodeReport::default() };
    Seen { report, ..Seen::default() }
}

#[expect(clippy::needless_pass_by_value, reason = "for `unwrap_or_else`")]
fn unreachable(error: HostError) -> Seen {
    trouble(unusable(&error))
}

async fn observe(
    key: &FleetKey,
    host: &Host,
    access: &Access,
    credentials: &Result<Credentials, String>,
    seen: &mut Seen,
) -> Result<(), String> {
    let report = &mut seen.report;
    report.is_reachable = true;
    report.expires = expires(host, access).await;
    let credentials = credentials.as_ref().map_err(Clone::clone)?;
    let at = access.nodes.get(key).ok_or("the node has no address")?;
    let stream = host.forward(&at.to_string()).await.map_err(|it| chain(&it))?;
    let api = Api::open(stream, at.ip(), credentials).await.map_err(|it| chain(&it))?;
    let is_ready = api.is_ready().await.map_err(|it| chain(&it))?;
    report.is_ready = Some(is_ready);
    report.version = Some(api.version().await.map_err(|it| chain(&it))?);
    seen.holders = holders(&api).await;
    seen.previous_ca_users = previous_ca_users(&api, access).await;
    if is_ready { Ok(()) } else { Err("the API server reports that it is not ready".to_owned()) }
}

/// Returns the earliest expiry of a node's certificates, or `None` if one is missing or unreadable. A refresh reports that as drift.
async fn expires(host: &Host, access: &Access) -> Option<OffsetDateTime> {
    let directory = dir(&access.name);
    first_expiry(host, &LEAVES.map(|(leaf, _)| format!("{directory}/pki/{leaf}.crt"))).await
}

/// Lists the users of the previous CA inside the cluster. Returns `None` unless two CAs are trusted.
async fn previous_ca_users(api: &Api, access: &Access) -> Option<Vec<String>> {
    let trusted = issuers(&access.ca);
    trusted.get(1)?;
    let (path, selector) = CaCopies::ROOTS;
    let copies = CaCopies {
        kube_proxy: api.get(CaCopies::KUBE_PROXY).await.ok()?,
        roots: api.list(path, selector).await.ok()?,
    };
    let nodes = api.list("/api/v1/nodes", "").await.ok()?;
    let pods = api.list("/api/v1/pods", "status.phase=Running").await.ok()?;
    Some(copies.users(&trusted, &nodes, &pods))
}

fn conclude(seen: BTreeMap<FleetKey, Seen>) -> Report {
    let are_ready = !seen.is_empty() && seen.values().all(|it| it.report.is_ready == Some(true));
    let holders = seen.values().find_map(|it| it.holders.clone());
    let [controller_manager, scheduler] = holders.unwrap_or_default();
    Report {
        previous_ca_users: seen.values().find_map(|it| it.previous_ca_users.clone()),
        is_ready: are_ready && controller_manager.is_some() && scheduler.is_some(),
        nodes: seen.into_iter().map(|(key, it)| (key, it.report)).collect(),
        controller_manager,
        scheduler,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_ready_with_leader() {
        let node = |is_ready, manager: Option<&str>| {
            let report = NodeReport { is_ready, ..NodeReport::default() };
            let holders = [manager.map(str::to_owned), Some("b_1".to_owned())];
            Seen { previous_ca_users: None, report, holders: is_ready.map(|_| holders) }
        };
        let check = |nodes: Vec<Seen>, expected: bool| {
            let named = ["a", "b"].map(FleetKey::from).into_iter().zip(nodes).collect();
            assert_eq!(conclude(named).is_ready, expected);
        };
        let ready = || node(Some(true), Some("a_1"));
        check(vec![ready(), ready()], true);
        check(vec![ready(), node(Some(false), None)], false);
        check(vec![node(None, None), ready()], false);
        check(vec![node(Some(true), None)], false);
        check(vec![], false);
        let report = conclude(BTreeMap::from([("b".into(), ready())]));
        assert_eq!(report.controller_manager.as_deref(), Some("a_1"));
    }
}
