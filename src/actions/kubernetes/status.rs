//! How a control plane is at this moment. Nothing is changed, locked or waited for.

use std::collections::BTreeMap;
use std::time::Duration;

use clients::kubernetes::{Api, Credentials, Request};
use host::{Host, HostError};
use planner::pki::Certificate;
use planner::pki::rotation::issuers;
use planner::pool::node::{Node, STARTED_WITH, items, text};
use serde_json::Value;
use sha256::{Sha256, hex};
use time::OffsetDateTime;
use tokio::time::{Instant, timeout_at};

use super::access::{ADMINISTRATORS, Access, issue};
use super::health::holders;
use super::layout::dir;
use super::observation::LEAVES;
use crate::engine::{Fleet, chain};

/// Longer than any observation.
const LIFETIME: Duration = Duration::from_mins(10);

/// How a control plane is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Every API server is ready, and both leases are held.
    pub is_ready: bool,
    /// By name, those that were asked for.
    pub nodes: BTreeMap<String, NodeReport>,
    /// Who leads the controller managers: name of a host, `_`, and an id.
    pub controller_manager: Option<String>,
    /// Who leads the schedulers, in the same way.
    pub scheduler: Option<String>,
    /// Nodes and pods that may not know the new CA. None: no rotation is open, or the API did not answer.
    pub previous_ca_users: Option<Vec<String>>,
}

/// How a node is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Its host has answered.
    pub is_reachable: bool,
    /// As its API server reports. None: it has not answered.
    pub is_ready: Option<bool>,
    /// Of its API server, as `1.34.4`.
    pub version: Option<String>,
    /// When the first certificate on its host expires.
    pub expires: Option<OffsetDateTime>,
    /// Why it, or something of it, is not known.
    pub trouble: Option<String>,
}

/// What one host brought.
#[derive(Debug, Default)]
struct Seen {
    report: NodeReport,
    holders: Option<[Option<String>; 2]>,
    previous_ca_users: Option<Vec<String>>,
}

/// Asks all API servers at the same time, each through its own host, until `by` at the latest.
pub async fn status(fleet: &Fleet, access: &Access, by: Instant) -> Report {
    let user = ("terraform-provider-ha", ADMINISTRATORS);
    let issued = timeout_at(by, issue(fleet, access, user, LIFETIME)).await;
    let credentials = match issued {
        Ok(Ok(it)) => {
            Credentials::new(&access.ca, &it.certificate, &it.key).map_err(|it| chain(&it))
        }
        Ok(Err(_)) => Err("no host signs a certificate to ask it with".to_owned()),
        Err(_) => Err("no host has signed a certificate in time".to_owned()),
    };
    let credentials = &credentials;
    let answers = fleet.observe(async |key, host| {
        // What was learnt of the host until then stays.
        let mut seen = Seen::default();
        let observation =
            timeout_at(by, observe(&key, &host, access, credentials, &mut seen)).await;
        seen.report.trouble = match observation {
            Ok(Ok(())) => None,
            Ok(Err(why)) => Some(why),
            Err(_) => Some("it has not answered in time".to_owned()),
        };
        Ok(seen)
    });
    let late =
        |key: &String| (key.clone(), trouble("its host has not answered in time".to_owned()));
    let seen = match timeout_at(by, answers).await {
        Ok(answers) => {
            answers.into_iter().map(|(key, it)| (key, it.unwrap_or_else(unreachable))).collect()
        }
        Err(_) => access.nodes.keys().map(late).collect(),
    };
    conclude(seen)
}

fn trouble(why: String) -> Seen {
    let report = NodeReport { trouble: Some(why), ..NodeReport::default() };
    Seen { report, ..Seen::default() }
}

#[expect(clippy::needless_pass_by_value, reason = "for `unwrap_or_else`")]
fn unreachable(error: HostError) -> Seen {
    trouble(chain(&error))
}

async fn observe(
    key: &str,
    host: &Host,
    access: &Access,
    credentials: &Result<Credentials, String>,
    seen: &mut Seen,
) -> Result<(), String> {
    let report = &mut seen.report;
    report.is_reachable = true;
    report.expires = expires(host, access).await;
    let credentials = credentials.as_ref().map_err(Clone::clone)?;
    let at = access.nodes.get(key).ok_or("it has no address")?;
    let stream = host.forward(&at.to_string()).await.map_err(|it| chain(&it))?;
    let api = Api::open(stream, at.ip(), credentials).await.map_err(|it| chain(&it))?;
    let is_ready = api.is_ready().await.map_err(|it| chain(&it))?;
    report.is_ready = Some(is_ready);
    report.version = Some(api.version().await.map_err(|it| chain(&it))?);
    seen.holders = holders(&api).await;
    seen.previous_ca_users = previous_ca_users(&api, access).await;
    if is_ready { Ok(()) } else { Err("its API server reports that it is not ready".to_owned()) }
}

/// None where a certificate is missing or cannot be read: what is wrong with it is reported as drift.
async fn expires(host: &Host, access: &Access) -> Option<OffsetDateTime> {
    let directory = dir(&access.name);
    let mut first = None;
    for (leaf, _) in LEAVES {
        let read = host.read(&format!("{directory}/pki/{leaf}.crt"), 1 << 16).await.ok()?;
        let ends = Certificate::parse(&read.content).ok()?.not_after;
        first = Some(first.map_or(ends, |it: OffsetDateTime| it.min(ends)));
    }
    first
}

/// Nodes that a pool has not restarted with both CAs, and other nodes and pods from before these were published. Times of the API
/// sort as text.
async fn previous_ca_users(api: &Api, access: &Access) -> Option<Vec<String>> {
    issuers(&access.ca).get(1)?;
    let roots = api
        .request(Request::Get, "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt")
        .await
        .ok()??;
    let since =
        items(&roots["metadata"]["managedFields"]).iter().map(|it| text(&it["time"])).max()?;
    let is_older = |it: &Value| text(&it["metadata"]["creationTimestamp"]) < since;
    let both = hex(&Sha256::digest(access.trusted()));
    let nodes = api.list("/api/v1/nodes", "").await.ok()?.into_iter().map(Node);
    let nodes = nodes
        .filter(|it| it.annotation(STARTED_WITH) != both && is_older(&it.0))
        .map(|it| format!("node {}", it.name()));
    let pods =
        api.list("/api/v1/pods", "status.phase=Running").await.ok()?.into_iter().filter(is_older);
    Some(
        nodes
            .chain(pods.map(|it| {
                format!(
                    "pod {}/{}",
                    text(&it["metadata"]["namespace"]),
                    text(&it["metadata"]["name"])
                )
            }))
            .collect(),
    )
}

fn conclude(seen: BTreeMap<String, Seen>) -> Report {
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
            let named = ["a", "b"].map(str::to_owned).into_iter().zip(nodes).collect();
            assert_eq!(conclude(named).is_ready, expected);
        };
        let ready = || node(Some(true), Some("a_1"));
        check(vec![ready(), ready()], true);
        check(vec![ready(), node(Some(false), None)], false);
        check(vec![node(None, None), ready()], false);
        check(vec![node(Some(true), None)], false);
        check(vec![], false);
        let report = conclude(BTreeMap::from([("b".to_owned(), ready())]));
        assert_eq!(report.controller_manager.as_deref(), Some("a_1"));
    }
}
