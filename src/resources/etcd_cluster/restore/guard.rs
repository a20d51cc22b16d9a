//! The check of a restore that takes the place of the quorum, because Terraform destroys the machines with the current data.

use std::collections::{BTreeMap, BTreeSet};

use host::Target;
use planner::etcd::restore::Refusal;
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model::Typed as _;
use tfplugin::path::Path;
use tokio::time::timeout;

use super::warnings::LOOKUP_TIMEOUT;
use super::{explain, has_usable_quorum, request};
use crate::actions::etcd::{RestoreRequest, RunConfig, Source};
use crate::actions::{Recorded, is_former, record_name};
use crate::provider::{Client, Unresolved};
use crate::resources::etcd_cluster::model::{EtcdClusterModel, keys, members};
use crate::resources::etcd_cluster::{EtcdCluster, replacement};
use crate::shared::fleet::{RunInputs, fleet};
use crate::shared::host::target;
use crate::shared::host_resource::instances::gone_machines;
use crate::shared::host_resource::{HostResource as _, OnHosts, Tolerance};

const ADVICE: &str = "Restore from a `store`, or copy a snapshot and its manifest to this machine and set `restore.file`. To keep all data instead, remove `restore`, and replace one machine in each apply.";

/// Refuses the plan unless enough members remain for a quorum, or the data to restore outlasts the machines.
pub(super) async fn check_source(
    client: &Client,
    change: &Planning<OnHosts<EtcdCluster>>,
) -> Option<Diagnostic> {
    let (prior, planned, private) =
        (&change.prior.as_ref()?.state, &change.planned, &change.private);
    let tolerance = replacement::tolerance(prior, planned, private);
    let excess = tolerance.excess::<EtcdCluster>(prior, planned)?;
    let refuse = |why: String| {
        let error = Diagnostic::error(replacement::TITLE, format!("{excess} {why}."));
        Some(error.at(Path::root("restore")).hint(ADVICE).hint(Tolerance::HINT))
    };
    let id = prior.id.or_default();
    let version = planned.version.known().and_then(|it| it.parse().ok());
    let inputs = EtcdCluster::resolve(client, prior, None, private, &id);
    let (request, version, inputs) = match (request(Some(prior), planned, Some(&id), client), version, inputs) {
        (Ok(Some(request)), Some(version), Ok(inputs)) => (request, version, inputs),
        (Err(Unresolved::Invalid(error)), ..) | (.., Err(Unresolved::Invalid(error))) => {
            return Some(error);
        }
        _ => return refuse("The plan cannot check the restore, because `restore`, `version` or the provider block is not known yet".to_owned()),
    };
    let wanted = &request.wanted;
    // The hosts have switched to the restored data already.
    if wanted.generation <= private.restored {
        return None;
    }
    if has_usable_quorum(private, wanted) && !wanted.discards {
        return Some(explain(&Refusal::HasQuorum));
    }
    let gone = gone_machines::<EtcdCluster>(Some(prior), planned);
    if request.source == Source::Survivor {
        let is_chosen = |key: &str| wanted.member.as_ref().is_none_or(|it| it.as_str() == key);
        let is_lost = |key: &str| {
            [&gone, &tolerance.empty, &tolerance.unreachable].iter().any(|it| it.contains(key))
        };
        let has_survivor = keys(prior).into_iter().any(|it| is_chosen(it) && !is_lost(it));
        return if has_survivor {
            None
        } else {
            refuse("No member would be left to restore from".to_owned())
        };
    }
    let RunInputs { run_config, mut targets, .. } = inputs;
    targets.retain(|key, _| !is_former(key));
    let hosts = hosts_to_ask(client, planned, &request, &targets, &gone);
    let hosts = fleet(client, hosts, &run_config.own);
    let lookup = request.confirm(&hosts, &run_config.desired.name, version);
    let why = match timeout(LOOKUP_TIMEOUT, Box::pin(lookup)).await {
        Ok(found) => found.err()?,
        Err(_) => format!("the hosts did not answer within {} s", LOOKUP_TIMEOUT.as_secs()),
    };
    // The plan during the apply knows all values, and may have no host left through which to reach a store.
    targets.retain(|key, _| {
        gone.contains(key) && !tolerance.unreachable.contains(key) && !tolerance.empty.contains(key)
    });
    if planned.members.encode().is_wholly_known()
        && !are_unchanged(client, targets, &run_config).await
    {
        return None;
    }
    refuse(format!("The plan did not find {} in a place that outlasts them: {why}", wanted.source))
}

/// Returns the hosts that can show that the snapshot stays: any host for a store, and the machines that remain for a directory.
fn hosts_to_ask(
    client: &Client,
    planned: &EtcdClusterModel,
    request: &RestoreRequest,
    current: &BTreeMap<String, Target>,
    gone: &BTreeSet<String>,
) -> BTreeMap<String, Target> {
    let mut hosts = current.clone();
    hosts.retain(|key, _| matches!(request.source, Source::Store { .. }) || !gone.contains(key));
    for (key, member) in members(planned).filter(|(_, it)| it.host.encode().is_wholly_known()) {
        let path = Path::root("members").key(key).attribute("host");
        let new = member.host.known().and_then(|it| target(it, key, &path, client, None).ok());
        if let Some(new) = new.filter(|new| !current.values().any(|it| it.is_same_location(new))) {
            let key = if hosts.contains_key(key) {
                format!("the new host of {key}")
            } else {
                key.clone()
            };
            hosts.insert(key, new);
        }
    }
    hosts
}

/// Returns true if all these hosts answer, and still have the cluster's record.
async fn are_unchanged(
    client: &Client,
    targets: BTreeMap<String, Target>,
    run_config: &RunConfig,
) -> bool {
    let (hosts, claim) = (fleet(client, targets, &run_config.own), &run_config.own.claim);
    let asked = hosts.observe(async |_, host| {
        let records = host.records(&[&record_name(claim)]).await?;
        Ok(Recorded::of(&records, claim).record().is_some())
    });
    let answers = timeout(LOOKUP_TIMEOUT, asked).await;
    answers.is_ok_and(|all| all.values().all(|it| matches!(it, Ok(true))))
}
