//! Refresh, apply, destroy and import of `ha_load_balancer`.

mod imported;

use std::collections::BTreeMap;

use host::Target;
use planner::load_balancer::{Facts, Node, Observed, Refusal};
use planner::name::{List, Name};
use planner::zones::Asset;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::Instant;

use super::model::{BalancerNodeModel, LoadBalancerModel, complete, nodes, with_recorded};
use super::{LoadBalancer, PrivateState, spec};
use crate::attributes::hosts::HostConfig;
use crate::drivers::layer::Layer;
use crate::drivers::load_balancer::{
    Balancer, HostLayout, HostObservation, KIND, RunConfig, needs, network_needs, observe_all,
};
use crate::drivers::trial::converge_on_trial;
use crate::drivers::{OwnedResource, SeenHost as _};
use crate::engine::record::Record;
use crate::engine::{Fleet, FleetKey, Stopped};
use crate::lifecycle::fleet::{HostSet, RunInputs};
use crate::lifecycle::host_resource::{
    CommonPrivate, Concludes, Converges, Describes, InputsOf, Job, Refreshes, ResultOf, join, known,
};
use crate::provider::host_key_pins::Locations;
use crate::provider::{Client, Unresolved};
use crate::reports::health::{Refreshed, advisory_warning};
use crate::reports::network::check_network;

type RunResult = ResultOf<LoadBalancer>;

impl Describes for LoadBalancer {
    const NAME: &'static str = "ha_load_balancer";
    const KIND: &'static str = KIND;
    const DISPLAY_NAME: &'static str = "load balancer";
    type Model = LoadBalancerModel;
    type Private = PrivateState;

    fn hosts(model: &LoadBalancerModel) -> impl Iterator<Item = HostConfig<'_>> {
        nodes(model).map(|(key, it)| HostConfig { key, host: &it.host, address: &it.address })
    }

    fn name(model: &LoadBalancerModel) -> Value<String> {
        model.name.clone()
    }

    fn id(model: &mut LoadBalancerModel) -> &mut Value<String> {
        &mut model.id
    }

    fn drift(model: &mut LoadBalancerModel) -> &mut Value<Vec<String>> {
        &mut model.drift
    }

    fn common(private: &mut PrivateState) -> &mut CommonPrivate {
        &mut private.common
    }

    fn with_recorded(from: &LoadBalancerModel, of: LoadBalancerModel) -> LoadBalancerModel {
        with_recorded(from, of)
    }

    fn asset(_: &LoadBalancerModel) -> Option<Asset> {
        Some(Asset::LoadBalancers)
    }

    fn state_from_record(record: &Record) -> Result<LoadBalancerModel, Diagnostics> {
        imported::restored(record)
    }
}

impl Converges for LoadBalancer {
    type RunConfig = RunConfig;
    type HostLayout = HostLayout;
    type Extra = ();
    type Observed = Observed;
    type HostObservation = HostObservation;

    fn with_previous_settings(
        prior: &LoadBalancerModel,
        wanted: &LoadBalancerModel,
    ) -> LoadBalancerModel {
        let mut previous = with_recorded(
            wanted,
            LoadBalancerModel { nodes: wanted.nodes.clone(), ..prior.clone() },
        );
        for (key, node) in previous.nodes.known_mut().into_iter().flatten() {
            if let Some(before) = prior
                .nodes
                .known()
                .and_then(|nodes| nodes.get(key))
                .filter(|it| it.host == node.host)
            {
                node.interface.clone_from(&before.interface);
                node.priority.clone_from(&before.priority);
            }
        }
        previous
    }

    fn resolve(
        client: &Client,
        wanted: &LoadBalancerModel,
        prior: Option<&LoadBalancerModel>,
        private: &PrivateState,
        id: &str,
    ) -> Result<RunInputs<RunConfig, HostLayout>, Unresolved> {
        let desired = known::<Self, _>(spec::for_run(prior, wanted))?;
        let all = [Some(wanted), prior].into_iter().flatten();
        let begun = private.begun.parts::<BalancerNodeModel>();
        let HostSet { layouts, targets, locations } = HostSet::out(
            client,
            &private.common.host_key_pins,
            &Path::root("nodes"),
            all.flat_map(nodes).chain(&begun).map(|(key, it)| (key, &it.host, it)),
            |name| desired.nodes.contains_key(name),
            |resolved, node| {
                let placement = spec::placement(resolved.key, resolved.host, node)?;
                let (name, host) = (resolved.name.clone(), resolved.transport.name.clone());
                let layout =
                    HostLayout::new(&desired, name, host, placement, resolved.transport.root());
                let layout = layout.map_err(|err| resolved.invalid_error(err))?;
                Ok(layout.installed_in(&resolved.transport.binaries()))
            },
        )?;
        // If the spec has changed, earlier observations no longer show that a node is up to date.
        let is_same = prior.is_none_or(|it| spec::applied(it) == spec::applied(wanted));
        let last = private.last.iter().map(|(key, it)| (key.clone(), *it && is_same));
        let is_new = prior.is_none() && wanted.id.known().is_none();
        let run_config = RunConfig {
            own: OwnedResource::new(
                KIND,
                &wanted.name.or_default(),
                id,
                is_new,
                spec::applied(wanted),
            ),
            is_known: !is_new,
            last: last.collect(),
            hosts: std::sync::Arc::clone(&client.hosts),
            desired,
        };
        Ok(RunInputs { run_config, layouts, targets, locations, extra: () })
    }

    fn owner(run_config: &RunConfig) -> &OwnedResource {
        &run_config.own
    }

    fn cluster_hosts(inputs: &InputsOf<Self>) -> Option<Vec<Target>> {
        Some(inputs.targets.values().cloned().collect())
    }

    async fn converge(fleet: &mut Fleet, job: Job<'_, Self>) -> Result<RunResult, Stopped> {
        let Job { run_config, layouts, destroyed, awaited, run, trial, .. } = job;
        let (destroyed, mut network) = (destroyed.is_some(), None);
        // A destroy skips the preflight and network checks.
        if !destroyed {
            let needed =
                async |key: FleetKey, host| needs(&host, &layouts[&key], &run_config).await;
            fleet.preflight(awaited, needed).await?;
            let needs = network_needs(&run_config.desired);
            let of = (&run_config.own, &layouts);
            network = check_network(fleet, &needs, of, awaited).await?;
        }
        let mut world = Balancer::new(fleet, run_config, layouts, destroyed);
        let converged = converge_on_trial(&mut world, run, trial).await;
        let mut warnings: Diagnostics = network.into_iter().collect();
        if !destroyed {
            warnings.extend(
                world.nodes_without_healthy_backend().into_iter().map(no_healthy_backend_warning),
            );
            warnings.extend(multiple_holders(world.observations()));
            warnings.extend(world.blocked_address().await.as_ref().and_then(advisory_warning));
        }
        Ok(RunResult::ended((world.id(), world.observations()), converged, warnings))
    }
}

impl Refreshes for LoadBalancer {
    fn health_layer(_: &Client, state: &LoadBalancerModel) -> Option<Layer> {
        state.name.known()?.parse().ok().map(Layer::LoadBalancer)
    }

    async fn observe(
        fleet: &Fleet,
        inputs: InputsOf<Self>,
        _: &mut LoadBalancerModel,
        private: &mut PrivateState,
        _: Instant,
    ) -> Refreshed {
        let RunInputs { run_config, layouts, locations, .. } = inputs;
        let (mut observations, mut unreachable) = observe_all(fleet, &layouts, &run_config).await;
        let left = private.begun.drift(&mut observations);
        unreachable.retain(|key, _| !key.is_former());
        let seen =
            layouts.iter().filter_map(|(key, layout)| Some((layout, observations.get(key)?)));
        let drift = seen.flat_map(|(layout, observation)| observation.drift(layout));
        let drift = left.into_iter().chain(drift).collect();
        remember_observations(private, &observations, &locations);
        Refreshed { drift, unchecked: unreachable, ..Refreshed::default() }
    }
}

impl Concludes for LoadBalancer {
    const CREATE_LEFTOVERS: &'static str = "the units `haproxy-<name>`, `nginx-<name>`, `backend-monitor-<name>`, `backend-checks-<name>`, `keepalived-<name>` and `address-change-<name>`, the directory /etc/balancer-<name>, and the load balancer's record in /var/lib/ha-agent/records on each host";

    fn is_set_up(observation: &HostObservation) -> bool {
        observation.is_ours()
    }

    fn update_state(_: &RunResult, state: &mut LoadBalancerModel) {
        complete(state);
    }

    fn private_state(
        run_result: &RunResult,
        mut private: PrivateState,
        states: &[&LoadBalancerModel],
    ) -> PrivateState {
        private.common.host_key_pins.take(&run_result.locations, &run_result.shown);
        remember_observations(&mut private, &run_result.observations, &run_result.locations);
        let parts: Vec<_> = states.iter().map(|it| spec::applied_nodes(it)).collect();
        private.begun.after(&parts, &run_result.locations, &run_result.observations);
        let all = || states.iter().flat_map(|it| nodes(it));
        let begun = private.begun.parts::<BalancerNodeModel>();
        private
            .common
            .host_key_pins
            .retain(all().chain(&begun).filter_map(|(_, it)| it.host.known()));
        private.last.retain(|key, _| all().any(|(name, _)| name == key));
        private.open_files.retain(|key, _| private.last.contains_key(key));
        private
    }

    fn update_hosts(
        state: &mut LoadBalancerModel,
        planned: &LoadBalancerModel,
        observed: Option<&Observed>,
    ) {
        if let Some(Observed { nodes, former, .. }) = observed {
            let name = |key: &String| key.parse::<Name>().ok();
            let serves = |key: &String| {
                let node = name(key).and_then(|it| nodes.get(&it));
                node.and_then(Node::seen).is_some_and(|it| it.is_ours() && it.serves())
            };
            let remains = |key: &String| {
                let node = name(key).and_then(|it| former.get(&it));
                node.is_some_and(|it| it.seen().is_none_or(Facts::is_ours))
            };
            join(&mut state.nodes, &planned.nodes, serves, remains);
        }
        complete(state);
    }

    fn existing_host(stopped: &Stopped) -> Option<&str> {
        let Refusal::Foreign { name, .. } = stopped.refusal()? else { return None };
        Some(name.as_str())
    }
}

pub(super) fn remember_observations(
    private: &mut PrivateState,
    observations: &BTreeMap<FleetKey, HostObservation>,
    locations: &Locations,
) {
    for (key, observation) in observations {
        private.common.host_key_pins.trust_on_first_use(locations, key, observation.host_key());
        private.last.insert(key.to_string(), observation.is_current());
        private.open_files.insert(key.to_string(), observation.max_open_files());
    }
}

pub(super) fn no_healthy_backend_warning(key: &str) -> Diagnostic {
    let detail =
        format!("The proxy on {key} is running, but all backends fail their health checks.");
    Diagnostic::warning("No backend of the load balancer is healthy", detail)
        .hint("Check `health_check.path` and `health_check.ca_certificate`, and read the log of the proxy's unit on that host.")
}

/// Returns a warning if more than one node holds the virtual IP.
pub(super) fn multiple_holders(
    observations: &BTreeMap<FleetKey, HostObservation>,
) -> Option<Diagnostic> {
    let holders: Vec<_> = observations.iter().filter(|it| it.1.holds()).map(|it| it.0).collect();
    (1 < holders.len()).then(|| multiple_holders_warning(&holders))
}

pub(super) fn multiple_holders_warning(holders: &[&FleetKey]) -> Diagnostic {
    let detail = format!("Nodes {} hold the virtual IP at the same time.", List(holders));
    Diagnostic::warning("The virtual IP is on more than one node", detail)
        .hint("The nodes do not receive each other's VRRP advertisements. Allow IP protocol 112 between their addresses; all nodes but one then release the virtual IP automatically.")
}
