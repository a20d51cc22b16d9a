//! The health check of the backup service. The refresh of the resource also checks that the snapshots are there.

use formats::backup::Settings;
use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::health::{Health, Problem};
use planner::name::Name;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use super::KIND;
use super::layout::{settings_path, unit};
use crate::actions::health::{Checked, Services, check_hosts, reach};
use crate::engine::Fleet;

/// Checks the service on each host, and its connection to the object store.
pub(in crate::actions) async fn check(fleet: &Fleet, title: &str, by: Instant) -> Health {
    let (problems, mut health) =
        check_hosts(fleet, (KIND, title), by, async |key, host, IgnoredAny| {
            check_host(&key, &host, title).await
        })
        .await;
    health.problems = problems.into_values().flatten().collect();
    health.topology.working = health.hosts_without(|it| it.fault.is_outage());
    // Any host can take the snapshot of a slot.
    health.tolerated_failures = health.topology.working.len().saturating_sub(1);
    health
}

async fn check_host(key: &Name, host: &Host, title: &str) -> Result<Vec<Problem>, HostError> {
    let unit = unit(title);
    let request = FactsRequest { units: vec![unit.clone()], ..FactsRequest::default() };
    let services = Services::read(key.as_str(), host, request).await?;
    let store = async {
        let settings = Settings::parse(&host.read(&settings_path(title), 0).await?.content).ok();
        match settings.and_then(|(it, _)| it.store?.bucket.first_hop()) {
            Some((server, port)) => reach(host, "the object store", (&server, port)).await,
            None => Ok(None),
        }
    };
    let (Checked { mut problems, .. }, store) =
        tokio::try_join!(services.check_process(&unit), store)?;
    problems.extend(store.map(|it| Problem::new(key.as_str(), &unit, it)));
    Ok(problems)
}
