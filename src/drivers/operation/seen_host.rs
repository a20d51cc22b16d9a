//! The observation of one host that leaves or returns, and the choice of the units that the run is about.

use std::collections::BTreeSet;

use host::messages::{FactsRequest, Unit};
use host::{HostError, Locked};
use planner::node_pool::api_proxy;
use planner::operation::mark::Mark;
use planner::operation::suspension::may_return;
use planner::operation::{LayerName, Role};

use super::outdated::lag;
use super::view::View;
use super::{Cluster, units};
use crate::drivers::records::{resource_records, role_of};
use crate::drivers::{backup, marks, node_pool};
use crate::engine::record::Record;

/// A host that has answered.
pub(super) struct SeenHost {
    pub(super) mark: Option<Mark>,
    pub(super) machine_id: String,
    pub(super) boot_id: String,
    pub(super) is_node: bool,
    /// The units that the run is about, in the order in which they are stopped.
    pub(super) units: Vec<Unit>,
    /// The layers whose services stay stopped, because they have missed a change.
    pub(super) held_layers: BTreeSet<LayerName>,
    /// The titles of the backups for which the same holds.
    pub(super) held_backups: BTreeSet<String>,
    records: Vec<Record>,
}

impl SeenHost {
    pub(super) async fn observe(
        cluster: &Cluster,
        key: &str,
        host: &Locked,
    ) -> Result<Self, HostError> {
        let mark = marks::read(host).await?.own;
        let records = host.records(&[]).await?;
        // The names also cover records that cannot be parsed, whose services must be stopped as well.
        let names_of = |kind: &str| -> Vec<String> {
            let prefix = format!("{kind}-");
            let names = records.iter().filter_map(|record| record.name.strip_prefix(&prefix));
            names.filter(|name| !name.contains('.')).map(str::to_owned).collect()
        };
        let is_node = !names_of(node_pool::KIND).is_empty();

        let mut names: Vec<String> =
            names_of(backup::KIND).iter().map(|title| backup::unit(title)).collect();
        if is_node {
            names.extend([node_pool::KUBELET, api_proxy::UNIT].map(str::to_owned));
        }
        names.extend(cluster.parts_on(key).iter().flat_map(|part| part.units()));
        let units = units::installed(host, names).await?;
        let facts = host.facts(FactsRequest::default()).await?;
        Ok(Self {
            mark,
            machine_id: facts.machine_id.clone(),
            boot_id: facts.boot_id.clone(),
            is_node,
            units,
            held_layers: BTreeSet::new(),
            held_backups: BTreeSet::new(),
            records: resource_records(&records),
        })
    }

    /// Keeps only the units that may return. `others` has the records of the other hosts. A kubelet always returns, because the
    /// nodes of a pool also differ during each rollout.
    pub(super) fn keep_returning(
        &mut self,
        cluster: &Cluster,
        key: &str,
        view: &View,
        others: &[Record],
    ) {
        let (mut held, mut needed) = (Vec::new(), Vec::new());
        for record in &self.records {
            let role = role_of(&record.kind);
            let Some(lag) = lag(record, role, others) else { continue };
            if record.kind == backup::KIND && !self.has_begun(&[backup::unit(&record.name)]) {
                held.push(backup::unit(&record.name));
                self.held_backups.insert(record.name.clone());
            }
            let is_its = |role: Option<Role>, name: &LayerName| {
                role == Some(name.role) && name.name == record.name
            };
            let mut layers = cluster.parts.iter().zip(&view.layers);
            let Some((part, layer)) = layers.find(|(_, layer)| is_its(role, &layer.name)) else {
                continue;
            };
            if self.has_begun(&part.units()) {
                continue;
            }
            if may_return(lag, layer, key) {
                needed.extend(part.units());
            } else if part.hosts.contains(key) {
                held.extend(part.units());
                self.held_layers.insert(layer.name.clone());
            }
        }
        // A unit that was disabled before the suspension stays as it was. Without a mark, an earlier run has held it back.
        let was_enabled = |unit: &Unit| match &self.mark {
            Some(mark) => mark.units.contains(&unit.name),
            None => needed.contains(&unit.name),
        };
        self.units.retain(|unit| {
            units::is_enabled(unit) || was_enabled(unit) && !held.contains(&unit.name)
        });
    }

    /// Returns true if one of these units has already returned.
    fn has_begun(&self, names: &[String]) -> bool {
        let mut units = self.units.iter().filter(|unit| names.contains(&unit.name));
        units.any(|unit| units::is_enabled(unit) || units::is_running(unit))
    }
}
