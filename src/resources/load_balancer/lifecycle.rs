//! One run over the nodes of a load balancer, and what is kept of it.

use std::collections::BTreeMap;

use planner::Kind;
use planner::balancer::{Facts, Node, Observed, Refusal};
use planner::name::{List, Name};
use tfplugin::api::Planning;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::{BalancerNodeModel, LoadBalancerModel, complete, nodes, with_recorded};
use super::{LoadBalancer, PrivateState, imported, spec, step_plan};
use crate::actions::balancer::{
    Balancer, HostLayout, HostObservation, KIND, RunConfig, needs, network_needs, observe_all,
};
use crate::actions::health::Layer;
use crate::actions::{OwnedResource, is_former};
use crate::engine::record::Record;
use crate::engine::{ApprovedChanges, Fleet, Stopped, converge};
use crate::resources::fleet::{HostSet, Ready};
use crate::resources::health::Refreshed;
use crate::resources::host_key_pins::Locations;
use crate::resources::host_resource::{
    End, HostResource, Job, OnHosts, Work, all_may_go, join, known, too_short,
};
use crate::resources::hosts::{HostConfig, check_connections};
use crate::resources::import::ImportTarget;
use crate::resources::network::check_network;
use crate::resources::provider::{Client, Unresolved};

/// The end of a run.
type RunResult = End<LoadBalancer>;

impl HostResource for LoadBalancer {
    const NAME: &'static str = "ha_load_balancer";
    const KIND: &'static str = KIND;
    const WHAT: &'static str = "load balancer";
    const REMAINS: &'static str = "the units `haproxy-<name>`, `nginx-<name>`, `backend-checks-<name>`, `keepalived-<name>` and `address-change-<name>`, /etc/balancer-<name> and the record of the load balancer in /var/lib/ha-agent/records on each host";
    type Model = LoadBalancerModel;
    type Private = PrivateState;
    type RunConfig = RunConfig;
    type HostLayout = HostLayout;
    type More = ();
    type Observed = Observed;
    type HostObservation = HostObservation;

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

    fn with_recorded(from: &LoadBalancerModel, of: LoadBalancerModel) -> LoadBalancerModel {
        with_recorded(from, of)
    }

    fn check(config: &LoadBalancerModel) -> Diagnostics {
        spec::desired(config).and_then(Result::err).unwrap_or_default()
    }

    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let planned = &mut change.planned;
        complete(planned);
        let mut found = check_connections(&Path::root("nodes"), Self::hosts(planned), client);
        let prior = change.prior.as_ref().map(|it| &it.state);
        found.extend(too_short::<Self>(prior, &planned.timeouts));
        let desired = match spec::desired(planned) {
            None => {
                change.private.approved = all_may_go::<Self>(&[Kind::Remove], prior);
                return found;
            }
            Some(Err(errors)) => {
                found.extend(errors);
                return found;
            }
            Some(Ok(desired)) => desired,
        };
        let begun = change.private.begun.parts();
        let step_plan = step_plan::step_plan(prior, planned, &desired, &begun);
        found.extend(step_plan.refusal.iter().map(spec::explain));
        change.private.approved = step_plan.approved;
        change.steps = step_plan.steps.iter().map(ToString::to_string).collect();
        found
    }

    fn layer(_: &Client, state: &LoadBalancerModel) -> Option<Layer> {
        state.name.known()?.parse().ok().map(Layer::LoadBalancer)
    }

    async fn observe(
        fleet: &Fleet,
        ready: Work<Self>,
        state: &mut LoadBalancerModel,
        private: &mut PrivateState,
    ) -> Refreshed {
        let Ready { run_config, layouts, locations, .. } = ready;
        let (mut observations, mut unreachable) = observe_all(fleet, &layouts, &run_config).await;
        let left = private.begun.drift(&mut observations);
        unreachable.retain(|key, _| !is_former(key));
        let seen =
            layouts.iter().filter_map(|(key, layout)| Some((layout, observations.get(key)?)));
        let drift = seen.flat_map(|(layout, observation)| observation.drift(layout));
        state.drift = Value::Known(left.into_iter().chain(drift).collect());
        remember(private, &observations, &locations);
        Refreshed { unchecked: unreachable, ..Refreshed::default() }
    }

    fn ready(
        client: &Client,
        wanted: &LoadBalancerModel,
        prior: Option<&LoadBalancerModel>,
        private: &PrivateState,
        id: &str,
    ) -> Result<Ready<RunConfig, HostLayout>, Unresolved> {
        let desired = known::<Self, _>(spec::desired(wanted))?;
        let all = [Some(wanted), prior].into_iter().flatten();
        let begun = private.begun.parts::<BalancerNodeModel>();
        let HostSet { layouts, targets, locations } = HostSet::out(
            client,
            &private.host_key_pins,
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
        // With another spec, no node that was seen before runs it.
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
            desired,
        };
        Ok(Ready { run_config, layouts, targets, locations, more: () })
    }

    fn own(run_config: &RunConfig) -> &OwnedResource {
        &run_config.own
    }

    fn approved(
        private: &PrivateState,
        _: Option<&LoadBalancerModel>,
        _: &LoadBalancerModel,
    ) -> ApprovedChanges {
        private.approved.clone()
    }

    async fn work(fleet: &mut Fleet, job: Job<'_, Self>) -> Result<RunResult, Stopped> {
        let Job { run_config, layouts, leaves, awaited, run, .. } = job;
        let (leaves, mut network) = (leaves.is_some(), None);
        // What others have there does not matter where a node has been before.
        if !leaves {
            let needed = async |key: String, host| needs(&host, &layouts[&key], &run_config).await;
            fleet.preflight(awaited, needed).await?;
            let needs = network_needs(&run_config.desired);
            let of = (&run_config.own, &layouts);
            network = check_network(fleet, &needs, of, awaited).await?;
        }
        let mut world = Balancer::new(fleet, run_config, layouts, leaves);
        let converged = converge(&mut world, run).await;
        let mut warnings: Diagnostics = network.into_iter().collect();
        if !leaves {
            warnings.extend(world.without_backends().into_iter().map(no_backend));
            warnings.extend(converged.observed.iter().flat_map(unreachable));
            warnings.extend(shared(world.observations()));
        }
        Ok(RunResult::ended((world.id(), world.observations()), converged, warnings))
    }

    fn update_state(_: &RunResult, state: &mut LoadBalancerModel) {
        complete(state);
    }

    fn private_state(
        run_result: &RunResult,
        mut private: PrivateState,
        states: &[&LoadBalancerModel],
    ) -> PrivateState {
        private.host_key_pins.take(&run_result.locations, &run_result.shown);
        remember(&mut private, &run_result.observations, &run_result.locations);
        let parts: Vec<_> = states.iter().map(|it| spec::applied_nodes(it)).collect();
        private.begun.after(&parts, &run_result.locations, &run_result.observations);
        let all = || states.iter().flat_map(|it| nodes(it));
        let begun = private.begun.parts::<BalancerNodeModel>();
        private.host_key_pins.retain(all().chain(&begun).filter_map(|(_, it)| it.host.known()));
        private.last.retain(|key, _| all().any(|(name, _)| name == key));
        private
    }

    fn joined(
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

    fn found_on(stopped: &Stopped) -> Option<&str> {
        let Refusal::Foreign { name, .. } = stopped.refusal()? else { return None };
        Some(name.as_str())
    }

    fn restored(record: &Record, _: &ImportTarget) -> Result<LoadBalancerModel, Diagnostics> {
        imported::restored(record)
    }
}

pub(super) fn remember(
    private: &mut PrivateState,
    observations: &BTreeMap<String, HostObservation>,
    locations: &Locations,
) {
    for (key, observation) in observations {
        private.host_key_pins.trust_on_first_use(locations, key, observation.host_key());
        private.last.insert(key.clone(), observation.is_current());
    }
}

pub(super) fn no_backend(key: &str) -> Diagnostic {
    let detail = format!("The proxy on {key} serves, and the checks of all backends fail.");
    Diagnostic::warning("No backend of the load balancer is healthy", detail)
        .hint("`ha_load_balancer` checks `health_check.path` with `health_check.ca_certificate`: see the log of its unit on that host.")
}

/// Two nodes have what only one is to have.
pub(super) fn shared(observations: &BTreeMap<String, HostObservation>) -> Option<Diagnostic> {
    let holders: Vec<_> = observations.iter().filter(|it| it.1.holds()).map(|it| it.0).collect();
    (1 < holders.len()).then(|| shared_by(&holders))
}

pub(super) fn shared_by(holders: &[&String]) -> Diagnostic {
    let detail = format!("{} have it at the same time.", List(holders));
    Diagnostic::warning("The virtual IP is on more than one node", detail)
        .hint("They do not hear each other: let VRRP (protocol 112 of IP) through between their addresses. Then all but one give it up on their own.")
}

pub(super) fn unreachable(observed: &Observed) -> impl Iterator<Item = Diagnostic> {
    let unreachable =
        observed.nodes.iter().filter(|(_, it)| matches!(it, Node::Unreachable { .. }));
    unreachable.map(|(key, _)| {
        let detail = format!("{key} does not answer and is left unchanged.");
        Diagnostic::warning("A node of the load balancer does not answer", detail)
            .hint("Wait for it, or remove it from `nodes`.")
    })
}
