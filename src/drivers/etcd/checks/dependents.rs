//! The control planes that still use a cluster, and so keep it from being destroyed.

use std::collections::BTreeSet;

use crate::drivers::control_plane;
use crate::drivers::etcd::observe::consumers::Recorded;
use crate::drivers::etcd::{Consumer, EtcdCluster};
use crate::drivers::records::read_record;

impl EtcdCluster<'_> {
    /// Returns the names of the recorded control planes, except for those in `lost_control_planes`. Changes nothing.
    pub async fn find_dependents(&mut self) -> BTreeSet<String> {
        self.observe_hosts().await;
        let recorded = Recorded::on(self.observations.values());
        let mut names = BTreeSet::new();
        for id in &recorded.ids {
            let name = recorded.name(id);
            if self.run_config.lost_control_planes.contains(name) {
                continue;
            }
            // If the hosts disagree, some have missed either the creation or the destroy of the control plane.
            let mut ours = self.observations.values().filter(|it| it.is_ours());
            let is_on_all_hosts = ours.all(|it| it.consumers.contains(id));
            if is_on_all_hosts || self.may_exist(id, recorded.details.0.get(id)).await {
                names.insert(name.to_owned());
            }
        }
        names
    }

    /// Asks the nodes of a control plane whether it still exists. Returns false only if some answer, and none of those has its record.
    async fn may_exist(&self, id: &str, consumer: Option<&Consumer>) -> bool {
        let Some(consumer) = consumer else { return true };
        let Some(fleet) = (self.connector.0)(consumer) else { return true };
        let name = format!("{}-{}", control_plane::KIND, consumer.name);
        let answers = fleet.observe(async |_, host| read_record(&host, &name).await).await;
        let records: Vec<_> = answers.into_values().flatten().collect();
        records.is_empty() || records.iter().flatten().any(|record| record.id == id)
    }
}
