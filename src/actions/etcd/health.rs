//! What members report of their health and of each other, for a read: no lock is needed.

use std::collections::BTreeMap;
use std::time::Duration;

use clients::etcd::{Api, CallError, Health, health};
use host::HostError;
use planner::etcd::{
    self, Cluster, HealthIssue, MemberHealth, Refusal, is_damaged, refuse_rebuild,
};
use tokio::time::timeout;

use super::access::{Access, credentials};
use super::layout::HostLayout;
use super::members::{Round, ask_through, cluster};
use super::observation::HostObservation;
use super::run_config::RunConfig;
use crate::engine::Fleet;

/// As for its health: a member without a quorum gives up automatically after 7 s only.
const LIMIT: Duration = Duration::from_secs(3);
/// A plan waits this long for the hashes of a large database. The apply compares them again in any case.
const HASH_LIMIT: Duration = Duration::from_secs(5);

/// What each member answers, by the keys of the fleet. None: its host or itself does not.
pub async fn ask_health(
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

/// Whether the quota is used up, so that writes are refused.
pub fn is_full(health: &BTreeMap<String, Option<Health>>) -> bool {
    let ailments = health.values().flatten().filter_map(Health::ailment);
    ailments.into_iter().any(|it| it.contains("NOSPACE"))
}

/// Who is in the cluster, and what is wrong with whom, as a quorum knows it; nothing of how members do. The member that is asked for
/// its health reports none of that: it is asked to those alone who have a certificate. None when no voter reports in time.
pub async fn ask_cluster(fleet: &Fleet, access: &Access) -> Option<Cluster> {
    let credentials = credentials(fleet, access).await?;
    let asked = fleet.first(async |key, host| {
        let client = access.members[&key];
        let stream = host.forward(&client.to_string()).await?;
        let reported = async {
            let api = Api::open(stream, client.ip(), &credentials).await?;
            tokio::try_join!(api.members(), api.alarms())
        };
        let reported = Box::pin(timeout(LIMIT, reported))
            .await
            .unwrap_or(Err(CallError::Late("list the members")));
        reported.map_err(|error| {
            let (host, source) = (host.name().clone(), Box::new(error));
            HostError::Unreachable { host, source }
        })
    });
    let (list, alarms) = asked.await.ok()?;
    Some(cluster(&list, &alarms))
}

/// Finds the members with damaged data. Each comes with the refusal that an apply would give instead of rebuilding it, if any.
pub async fn ask_damage(
    fleet: &Fleet,
    access: &Access,
    layouts: &BTreeMap<String, HostLayout>,
    observations: &BTreeMap<String, HostObservation>,
) -> BTreeMap<String, Option<Refusal>> {
    if !observations.values().any(HostObservation::shows_damage) {
        return BTreeMap::new();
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
    damaged.filter_map(judge).collect()
}

/// What no apply repairs automatically.
pub fn health_issues(
    run_config: &RunConfig,
    layouts: &BTreeMap<String, HostLayout>,
    observations: &BTreeMap<String, HostObservation>,
    health: &BTreeMap<String, Option<Health>>,
) -> Vec<HealthIssue> {
    let member_health = |(key, layout): (&String, &HostLayout)| {
        let health = health.get(key).and_then(Option::as_ref);
        let member_health = MemberHealth {
            ailment: health.and_then(Health::ailment).map(str::to_owned),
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
