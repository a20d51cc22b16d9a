//! `ha_node_pool`: kubelets on hosts, and what they need in the cluster.

mod checks;
mod model;
mod spec;
mod step_plan;

use std::collections::BTreeMap;

use planner::Kind;
use planner::name::Name;
use planner::pool::{Files, Health, HostSettings, Observed, Refusal};
use serde::{Deserialize, Serialize};
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;
use tfplugin::value::Value;

pub(super) use self::model::{DrainModel, PoolNodeModel};
use self::model::{NodePoolModel, nodes};
use super::explain::refused;
use super::fleet::{HostSet, Ready, unobserved};
use super::host_key_pins::HostKeyPins;
use super::host_resource::{
    End, HostResource, Job, OnHosts, Work, all_may_go, join, left_behind, too_short, with_recorded,
};
use super::hosts::{HostConfig, check_connections, cluster_address};
use super::provider::{Client, Unresolved};
use super::recorded::applied;
use crate::actions::OwnedResource;
use crate::actions::health::Layer;
use crate::actions::pool::{HostObservation, KIND, Pool, RunConfig, read};
use crate::engine::preflight::Needs;
use crate::engine::{ApprovedChanges, Fleet, Stopped, chain, converge};
use crate::resources::health::Refreshed;

/// For a kubelet and a release of containerd.
const SPACE: u64 = 300 << 20;

/// The resource.
pub(super) struct NodePool;

/// What stands next to the state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PrivateState {
    pins: HostKeyPins,
    /// What the last read has found, by node, for the steps of a plan.
    needs: BTreeMap<String, Need>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Need {
    Start,
    Drain,
}

impl HostResource for NodePool {
    const NAME: &'static str = "ha_node_pool";
    const KIND: &'static str = KIND;
    const WHAT: &'static str = "node pool";
    const REMAINS: &'static str = "`kubelet.service` and `containerd.service` in /etc/systemd/system, /etc/kubelet and the record of the pool in /var/lib/ha-agent/records on each host, and its Node objects";
    const LOSS: Option<&'static str> = Some("all pods on its nodes would be stopped");
    type Model = NodePoolModel;
    type Private = PrivateState;
    type RunConfig = RunConfig;
    type HostLayout = HostSettings;
    type More = ();
    type Observed = Observed;
    type HostObservation = HostObservation;

    fn hosts(model: &NodePoolModel) -> impl Iterator<Item = HostConfig<'_>> {
        nodes(model).map(|(key, it)| HostConfig { key, host: &it.host, address: &it.address })
    }

    fn name(model: &NodePoolModel) -> Value<String> {
        model.name.clone()
    }

    fn id(model: &mut NodePoolModel) -> &mut Value<String> {
        &mut model.id
    }

    fn drift(model: &mut NodePoolModel) -> &mut Value<Vec<String>> {
        &mut model.drift
    }

    /// How hosts of the control plane are reached changes nothing on a node.
    fn with_recorded(from: &NodePoolModel, mut of: NodePoolModel) -> NodePoolModel {
        if let (Value::Known(now), Value::Known(it)) = (&from.control_plane, &mut of.control_plane)
        {
            it.hosts = now.hosts.clone();
        }
        with_recorded(from, of)
    }

    fn check(config: &NodePoolModel) -> Diagnostics {
        checks::check(config)
    }

    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let (prior, planned) = (change.prior.as_ref().map(|it| &it.state), &change.planned);
        let mut errors = check_connections(&Path::root("nodes"), Self::hosts(planned), client);
        errors.extend(too_short::<Self>(prior, &planned.timeouts));
        let cluster = |it: &NodePoolModel| it.control_plane.or_default().name.into_known();
        if let Some((was, is)) =
            prior.and_then(cluster).zip(cluster(planned)).filter(|it| it.0 != it.1)
        {
            let why = format!(
                "The nodes belong to {was} and cannot move to {is}. Destroy the pool, and create it again."
            );
            errors.push(refused(Self::WHAT, Some(Path::root("control_plane")), why));
        }
        if let Some(plan) = step_plan::step_plan(prior, planned, &change.private.needs) {
            change.steps = plan.steps.iter().map(ToString::to_string).collect();
            errors.extend(
                plan.end.refusal().map(|it| refused(Self::WHAT, Some(Path::root("nodes")), &it)),
            );
        }
        errors
    }

    fn layer(_: &Client, state: &NodePoolModel) -> Option<Layer> {
        state.name.known().cloned().map(Layer::NodePool)
    }

    async fn observe(
        fleet: &Fleet,
        ready: Work<Self>,
        state: &mut NodePoolModel,
        private: &mut PrivateState,
    ) -> Refreshed {
        let report = match read(fleet, &ready.layouts, &ready.run_config).await {
            Ok(report) => report,
            Err(error) => {
                // An apply could repair no node without the API, so the nodes get no drift either.
                state.drift = Value::Known(Vec::new());
                let reason = chain(&error);
                let unchecked =
                    ready.layouts.into_keys().map(|key| (key, reason.clone())).collect();
                return Refreshed { unchecked, ..Refreshed::default() };
            }
        };
        state.drift = Value::Known(report.drift);
        private.needs.clear();
        for (key, it) in report.observations {
            private.pins.trust_on_first_use(&ready.locations, &key, it.host_key.as_deref());
            if it.facts.files == Files::Outdated {
                private.needs.insert(key, Need::Drain);
            } else if it.facts.health == Health::Down {
                private.needs.insert(key, Need::Start);
            }
        }
        Refreshed {
            unchecked: report.unreachable,
            symptoms: report.troubles,
            ..Refreshed::default()
        }
    }

    fn ready(
        client: &Client,
        wanted: &NodePoolModel,
        prior: Option<&NodePoolModel>,
        private: &PrivateState,
        id: &str,
    ) -> Result<Work<Self>, Unresolved> {
        let HostSet { layouts, targets, locations } = HostSet::out(
            client,
            &private.pins,
            &Path::root("nodes"),
            [wanted]
                .into_iter()
                .chain(prior)
                .flat_map(nodes)
                .map(|(key, it)| (key, &it.host, &it.address)),
            |name| nodes(wanted).any(|it| it.0 == name.as_str()),
            |it, address| {
                Ok(HostSettings {
                    name: it.name.clone(),
                    address: cluster_address(it.host, address, &it.at)?,
                    binaries: it.transport.binaries(),
                })
            },
        )?;
        let own = OwnedResource::new(
            KIND,
            &wanted.name.or_default(),
            id,
            !wanted.id.is_known(),
            applied(wanted),
        );
        Ok(Ready {
            run_config: spec::run_config(client, wanted, own)?,
            layouts,
            targets,
            locations,
            more: (),
        })
    }

    fn own(run_config: &RunConfig) -> &OwnedResource {
        &run_config.own
    }

    /// The planner removes nothing but hosts that the plan has taken out of `nodes`.
    fn approved(
        _: &PrivateState,
        prior: Option<&NodePoolModel>,
        _: &NodePoolModel,
    ) -> ApprovedChanges {
        all_may_go::<Self>(&[Kind::Remove], prior)
    }

    async fn work(fleet: &mut Fleet, job: Job<'_, Self>) -> Result<End<Self>, Stopped> {
        let Job { run_config, layouts, leaves, awaited, run, .. } = job;
        let needs = async |key: String, _| {
            Ok(Needs {
                root: true,
                space: vec![(layouts[&key].binaries.clone(), SPACE)],
                ..Needs::default()
            })
        };
        fleet.preflight(awaited, needs).await?;
        let mut world = Pool::new(fleet, run_config, layouts, leaves.is_some(), run);
        let converged = converge(&mut world, run).await;
        let mut warnings = Diagnostics::new();
        if let (Some(observed), None) = (&converged.observed, &converged.stopped) {
            let skipped = unreachable(&observed.hosts).map(|it| {
                (it.to_string(), "It does not answer, and was left unchanged".to_owned())
            });
            warnings.extend(unobserved(&skipped.collect()));
            warnings.extend(left_behind::<Self>(unreachable(&observed.former).map(still_a_node)));
        }
        Ok(End::<Self>::ended(world.result(), converged, warnings))
    }

    fn update_state(_: &End<Self>, _: &mut NodePoolModel) {}

    fn private_state(
        result: &End<Self>,
        mut private: PrivateState,
        states: &[&NodePoolModel],
    ) -> PrivateState {
        private.pins.take(&result.locations, &result.shown);
        private
            .pins
            .retain(states.iter().flat_map(|it| nodes(it)).filter_map(|it| it.1.host.known()));
        private.needs.clear();
        private
    }

    /// The state has each host with something of the pool on it, so that a later apply finishes or removes that.
    fn joined(state: &mut NodePoolModel, planned: &NodePoolModel, observed: Option<&Observed>) {
        let is_begun = |key: &String| {
            observed.is_none_or(|it| it.seen().any(|it| it.0.as_str() == key && it.1.owner.is_us()))
        };
        let remains = |key: &String| {
            observed
                .zip(key.parse().ok())
                .is_none_or(|(it, name)| it.is_leaving(&name) || it.needs_cleaning(&name))
        };
        if let Some(nodes) = state.nodes.known_mut() {
            nodes.retain(|key, _| remains(key) || !is_begun(key));
        }
        join(&mut state.nodes, &planned.nodes, is_begun, remains);
    }

    fn found_on(stopped: &Stopped) -> Option<&str> {
        let Refusal::Foreign(name, _) = stopped.refusal()? else { return None };
        Some(name.as_str())
    }

    fn left(_: &NodePoolModel, observed: Option<&Observed>) -> Diagnostics {
        left_behind::<Self>(
            observed.into_iter().flat_map(|it| unreachable(&it.hosts)).map(still_a_node),
        )
        .collect()
    }
}

fn unreachable<T>(hosts: &BTreeMap<Name, Option<T>>) -> impl Iterator<Item = &Name> {
    hosts.iter().filter(|it| it.1.is_none()).map(|it| it.0)
}

fn still_a_node(name: &Name) -> String {
    format!("The former host of {name} still has its kubelet, with a certificate for that name")
}
