//! The health checks of a plan's refreshes, which the status data sources of the same plan reuse.
//!
//! Terraform configures the provider anew for an apply, and refreshes nothing during it. So no check is reused after a change.

use std::sync::{Mutex, MutexGuard, PoisonError};

use host::Target;
use tokio::time::Instant;

use crate::drivers::layer::{Layer, Reading};
use crate::engine::{Fleet, FleetKey};

/// The results that no data source has taken yet.
#[derive(Debug, Default)]
pub(crate) struct RecentChecks(Mutex<Vec<Check>>);

#[derive(Debug)]
struct Check {
    layer: Layer,
    hosts: Vec<(FleetKey, Target)>,
    reading: Reading,
}

/// The health of a layer, for a data source.
pub(crate) struct Checked {
    pub(crate) reading: Reading,
    /// True if the result is that of a refresh, which has already warned of the problems.
    pub(crate) is_reported: bool,
}

impl RecentChecks {
    /// Keeps the result of a refresh.
    pub(crate) fn keep(&self, layer: Layer, fleet: &Fleet, reading: Reading) {
        self.all().push(Check { layer, hosts: hosts(fleet), reading });
    }

    /// Takes the result of the refresh of this layer on these hosts, or else checks them.
    pub(crate) async fn take_or_check(&self, layer: &Layer, fleet: &Fleet, by: Instant) -> Checked {
        let wanted = hosts(fleet);
        let is_same = |it: &mut Check| {
            let mut pairs = it.hosts.iter().zip(&wanted);
            it.layer == *layer
                && it.hosts.len() == wanted.len()
                && pairs.all(|(one, other)| one.0 == other.0 && one.1.is_same_location(&other.1))
        };
        let kept = self.all().extract_if(.., is_same).last();
        match kept {
            Some(it) => Checked { reading: it.reading, is_reported: true },
            None => Checked { reading: layer.read(fleet, by).await, is_reported: false },
        }
    }

    fn all(&self) -> MutexGuard<'_, Vec<Check>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn hosts(fleet: &Fleet) -> Vec<(FleetKey, Target)> {
    let all = fleet.keys().cloned().zip(fleet.targets());
    all.filter(|(key, _)| !key.is_former()).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap};
    use std::sync::Arc;

    use std::time::Duration;

    use host::Hosts;
    use planner::health::Health;
    use serde_json::json;
    use testkit::hosts::{FakeHost, connectors};
    use tfplugin::model::configured;
    use tfplugin::path::Path;

    use super::*;
    use crate::provider::host_model::target;
    use crate::provider::tests::{USUAL, client};

    #[tokio::test(start_paused = true)]
    #[allow(clippy::disallowed_methods, reason = "the test chooses a time limit")]
    async fn reuses_check_once_and_only_for_same_hosts() {
        let fakes = ["10.0.0.1", "10.0.0.2"].map(|it| (it.to_owned(), FakeHost::new(it)));
        let mut client = client(json!({"ssh": {"agent": true}}), USUAL);
        let hosts = Hosts::new("anna@desk".to_owned(), None);
        client.hosts = Arc::new(hosts.with_connectors(connectors(HashMap::from(fakes))));
        let fleet = |address: &str| {
            let host = configured(&json!({"address": address})).unwrap();
            let target = target(&host, "a", &Path::root("hosts"), &client, None).unwrap();
            Fleet::new(Arc::clone(&client.hosts), BTreeMap::from([("a".into(), target)]), "")
        };
        let pool = |name: &str| Layer::NodePool(name.to_owned());
        let health = Health { tolerated_failures: 7, ..Health::default() };
        client.checks.keep(
            pool("web"),
            &fleet("10.0.0.1"),
            Reading { health, ..Reading::default() },
        );
        let mut found = Vec::new();
        for (name, address) in
            [("db", "10.0.0.1"), ("web", "10.0.0.2"), ("web", "10.0.0.1"), ("web", "10.0.0.1")]
        {
            let deadline = Instant::now() + Duration::from_mins(1);
            let it = client.checks.take_or_check(&pool(name), &fleet(address), deadline).await;
            found.push((it.is_reported, it.reading.health.tolerated_failures));
        }
        assert_eq!(found, [(false, 0), (false, 0), (true, 7), (false, 0)]);
    }
}
