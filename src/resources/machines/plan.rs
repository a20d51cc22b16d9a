//! The plan of `ha_machines`. It finds the machines that go, and passes them to the delete of the replacement.

use std::collections::BTreeMap;
use std::time::Duration;

use planner::name::List;
use serde::{Deserialize, Serialize};
use tfplugin::api::Planning;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::Machines;
use super::model::{Machine, MachinePoolModel, MachinesModel};
use crate::lifecycle::host_resource::instances::are_gone;
use crate::provider::host_key_pins::location_of;
use crate::provider::host_model::HostModel;

/// The private data. Only the plan of a replacement has any, and no state keeps it, so every other delete does nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Orders {
    pub(super) going: Vec<Going>,
    /// True if the planned `lost_hosts` names every machine in `hosts`, and every other machine that goes.
    pub(super) are_all_lost: bool,
    /// The planned `restore_generation`.
    pub(super) restore_generation: Option<i64>,
    /// True if the plan raises that generation.
    pub(super) raises_generation: bool,
    /// The planned `recovery`.
    pub(super) recovers: bool,
    /// The planned `recover_from`, which is encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bundle: Option<String>,
}

/// A machine that Terraform is about to destroy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Going {
    /// The configured address and port, which identify the machine in the prior state.
    pub(super) location: String,
    pub(super) is_lost: bool,
    pub(super) drain_timeout: Duration,
    pub(super) forces_drain: bool,
}

pub(super) fn plan(change: &mut Planning<Machines>) -> Diagnostics {
    change.planned.drift = Value::Known(Vec::new());
    // The second plan of a replacement has no prior state, and keeps the orders of the first.
    let Some(prior) = change.prior.as_ref().map(|object| &object.state) else {
        return Diagnostics::new();
    };
    let planned = &change.planned;
    let going = going_machines(prior, planned);
    if going.is_empty() {
        change.private = Orders::default();
        change.steps =
            prior.drift.or_default().iter().map(|drift| format!("repair {drift}")).collect();
        return Diagnostics::new();
    }
    let lost = planned.lost_hosts.or_default();
    let orders_for = |machine: &Machine| {
        let pool = machine.pool.as_ref().and_then(|name| settings(prior, planned, name));
        let drain = pool.map(|pool| pool.drain.or_default()).unwrap_or_default();
        Going {
            location: location_of(&machine.host.or_default()),
            is_lost: lost.contains(&machine.name),
            drain_timeout: drain.timeout.known().copied().unwrap_or(DRAIN_TIMEOUT),
            forces_drain: drain.force.or_default(),
        }
    };
    let generation = planned.restore_generation.known().copied();
    let hosts = prior.hosts.or_default();
    let mut asked = hosts.keys().chain(going.iter().map(|machine| &machine.name));
    change.private = Orders {
        going: going.iter().map(orders_for).collect(),
        are_all_lost: asked.all(|name| lost.contains(name)),
        restore_generation: generation,
        raises_generation: prior.restore_generation.known().copied() < generation,
        recovers: planned.recovery.or_default() && planned.recover_from.is_null(),
        bundle: planned.recover_from.known().cloned(),
    };
    // Terraform ignores a path whose value does not change.
    change.replace = vec![Path::root("hosts"), Path::root("node_pools")];
    if change.private.raises_generation {
        return Diagnostics::new();
    }
    let names: Vec<_> = going.iter().map(|machine| &machine.name).collect();
    change.steps = vec![format!(
        "check that the cluster can lose {}, and take them out of service before their machines are destroyed",
        List(&names)
    )];
    let mut drained: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
    for machine in going.iter().filter(|machine| !lost.contains(&machine.name)) {
        if let Some(pool) = &machine.pool {
            drained.entry(pool).or_default().push(&machine.name);
        }
    }
    let check = |(pool, nodes): (&String, Vec<&String>)| {
        let limit =
            usize::try_from(*settings(prior, planned, pool)?.max_unavailable.known()?).ok()?;
        (limit < nodes.len()).then(|| too_many_nodes(pool, &nodes, limit))
    };
    drained.into_iter().filter_map(check).collect()
}

/// The time limit of a drain whose settings are not known yet.
const DRAIN_TIMEOUT: Duration = Duration::from_mins(10);

/// Returns the machines of `prior` that Terraform destroys, by the rule of ADR 0030.
fn going_machines(prior: &MachinesModel, planned: &MachinesModel) -> Vec<Machine> {
    fn entry(machine: &Machine) -> (&str, &Value<HostModel>) {
        (&machine.name, &machine.host)
    }
    let before = prior.machines();
    let now = planned.machines();
    let gone = are_gone(before.iter().map(entry), now.iter().map(entry));
    before
        .into_iter()
        .zip(gone)
        .filter(|(_, is_gone)| *is_gone)
        .map(|(machine, _)| machine)
        .collect()
}

/// Returns the planned settings of a pool, or its last ones if the plan removes it.
fn settings<'a>(
    prior: &'a MachinesModel,
    planned: &'a MachinesModel,
    pool: &str,
) -> Option<&'a MachinePoolModel> {
    planned.pool(pool).or(prior.pool(pool))
}

pub(crate) fn too_many_nodes(pool: &str, nodes: &[&String], limit: usize) -> Diagnostic {
    let detail = format!(
        "This plan destroys the machines of {}, which would all be drained first. The pool {pool:?} has `max_unavailable = {limit}`.",
        List(nodes)
    );
    Diagnostic::error("Too many nodes would be drained at once", detail)
        .at(Path::root("node_pools").key(pool).attribute("max_unavailable"))
        .hint("Replace or remove fewer machines in each apply, or raise `max_unavailable`. Machines in `lost_hosts` do not count.")
}
