//! Health, membership and data damage as the members report them during a refresh. No host is locked.

use std::collections::BTreeMap;
use std::time::Duration;

use clients::etcd::{Api, CallError, Health, health};
use host::HostError;
use planner::etcd::{
    self, Cluster, HealthIssue, MemberHealth, Refusal, is_damaged, refuse_rebuild,
};
use tokio::time::timeout;

use super::layout::HostLayout;
use super::members::{Round, ask_through, cluster};
use super::observation::HostObservation;
use super::run_config::RunConfig;
use crate::actions::etcd_client::{Access, credentials};
use crate::engine::Fleet;

/// Timeout for the member list and the alarms. A member without a quorum would take 7 s to fail the request itself.
const LIMIT: Duration = Duration::from_secs(3);
/// A plan waits this long for the hashes of a large database. The apply compares them again in any case.
const HASH_LIMIT: Duration = Duration::from_secs(5);

/// Queries the health endpoint of each member. Returns the answers by fleet key, with `None` if the host or the member does not answer.
pub async fn query_health(
    fleet: &Fleet,
    layouts: &BTreeMap<String, HostLayout>,
    run_config: &RunConfig,
) -> BTreeMap<String, Option<Health>> {
    let asked = fleet.observe(async |key, host| {
        let stream = host.forward(&layouts[&key].metrics(&run_config.desired)).await?;
        Ok(health(stream).await)
    });
    let answers = asked.await.into_iter();
    answers.map(|(key, answer)| (key, answer.ok().flatten())).collect()
}

/// Returns true if a member reports the NOSPACE alarm: the quota is exhausted, and etcd refuses writes.
pub fn is_full(health: &BTreeMap<String, Option<Health>>) -> bool {
    let problems = health.values().flatten().filter_map(Health::problem);
    problems.into_iter().any(|it| it.contains("NOSPACE"))
}

/// Returns the member list and the alarms as a quorum knows them, without the status of each member, and the minor version to which a
/// downgrade is in progress. The health endpoint reports none of these. Returns `None` if no voter answers in time.
pub async fn query_cluster(fleet: &Fleet, access: &Access) -> Option<(Cluster, Option<u16>)> {
    let credentials = credentials(fleet, access).await?;
    let asked = fleet.first(async |key, host| {
        let client = access.members[&key];
        let stream = host.forward(&client.to_string()).await?;
        let reported = async {
            let api = Api::open(stream, client.ip(), &credentials).await?;
            tokio::try_join!(api.members(), api.alarms(), api.status())
        };
        let reported = Box::pin(timeout(LIMIT, reported))
            .await
            .unwrap_or(Err(CallError::Late("list the members")));
        reported.map_err(|error| {
            let (host, source) = (host.name().clone(), Box::new(error));
            HostError::Unreachable { host, source }
        })
    });
    let (list, alarms, status) = asked.await.ok()?;
    Some((cluster(&list, &alarms), super::members::storage(&status).downgrade))
}

/// The result of checking the members' data.
#[derive(Debug, Default)]
pub struct DataCheck {
    /// The cluster with the status and the hashes of its members. `None` if the data was not checked, or there is no quorum.
    pub cluster: Option<Cluster>,
    /// The members with damaged data. Each comes with the refusal that an apply would give instead of rebuilding it, if any.
    pub damaged: BTreeMap<String, Option<Refusal>>,
}

/// Compares the members' data if `is_suspect` is true or a member is damaged. Contacts no host otherwise.
pub async fn check_data(
    fleet: &Fleet,
    access: &Access,
    layouts: &BTreeMap<String, HostLayout>,
    observations: &BTreeMap<String, HostObservation>,
    is_suspect: bool,
) -> DataCheck {
    if !is_suspect && !observations.values().any(HostObservation::shows_damage) {
        return DataCheck::default();
    }
    let credentials = credentials(fleet, access).await;
    let credentials = credentials.as_ref();
    let asked = fleet.observe(async |key, host| {
        Ok(async { ask_through(&host, *access.members.get(&key)?, credentials?).await }.await)
    });
    let answers = asked.await.into_iter().filter_map(|(key, it)| Some((key, it.ok()??)));
    let mut round = Round::of(answers.collect());
    let _ = timeout(HASH_LIMIT, round.compare_hashes()).await;
    let cluster = round.cluster();
    let damaged = observations
        .iter()
        .filter(|(key, it)| !round.has(key) && is_damaged(&it.facts, cluster.as_ref()));
    let judge = |(key, it): (&String, &HostObservation)| {
        Some((key.clone(), refuse_rebuild(&layouts.get(key)?.name, &it.facts, cluster.as_ref())))
    };
    DataCheck { damaged: damaged.filter_map(judge).collect(), cluster }
}

/// Lists the health issues that an apply does not repair automatically.
pub fn health_issues(
    run_config: &RunConfig,
    layouts: &BTreeMap<String, HostLayout>,
    observations: &BTreeMap<String, HostObservation>,
    health: &BTreeMap<String, Option<Health>>,
) -> Vec<HealthIssue> {
    let member_health = |(key, layout): (&String, &HostLayout)| {
        let health = health.get(key).and_then(Option::as_ref);
        let member_health = MemberHealth {
            problem: health.and_then(Health::problem).map(str::to_owned),
            version: observations.get(key).and_then(HostObservation::running).map(|it| it.version),
        };
        (layout.name.clone(), member_health)
    };
    let gone = layouts.iter().filter_map(|(key, layout)| {
        Some((layout.name.clone(), observations.get(key)?.lost_address()?))
    });
    let gone = etcd::addresses_gone(gone.collect(), layouts.len());
    let reports = layouts.iter().map(member_health).collect();
    gone.into_iter().chain(etcd::health_issues(&run_config.desired, &reports)).collect()
}
