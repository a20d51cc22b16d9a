//! Refresh, apply, destroy and import of `ha_node_pool`.

pub(crate) mod postponement;
pub(crate) mod refresh;

use planner::Kind;
use planner::name::Name;
use planner::node_pool::{HostSettings, Observed, Refusal};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::Instant;

use super::model::{NodePoolModel, nodes, runtime};
use super::{NodePool, PrivateState, spec};
use crate::attributes::hosts::{HostConfig, cluster_address};
use crate::drivers::OwnedResource;
use crate::drivers::layer::Layer;
use crate::drivers::node_pool::{HostObservation, KIND, Pool, RunConfig};
use crate::drivers::trial::converge_on_trial;
use crate::engine::preflight::Needs;
use crate::engine::{ApprovedChanges, Fleet, FleetKey, Stopped};
use crate::lifecycle::fleet::{HostSet, RunInputs};
use crate::lifecycle::host_resource::{
    CommonPrivate, Concludes, Converges, Describes, InputsOf, Job, Refreshes, ResultOf,
    approve_for_all_hosts, join, with_recorded,
};
use crate::lifecycle::recorded_config::applied;
use crate::provider::{Client, Unresolved};
use crate::reports::health::Refreshed;
use crate::reports::node_hosts::{check_network, warn_of_unsupported_runtime};

/// Disk space in bytes that a kubelet and a containerd release need.
const REQUIRED_DISK_BYTES: u64 = 300 << 20;
/// Further disk space in bytes that the releases of runc and the CNI plugins need on a new host.
const TOOLS_DISK_BYTES: u64 = 150 << 20;

impl Describes for NodePool {
    const NAME: &'static str = "ha_node_pool";
    const KIND: &'static str = KIND;
    const DISPLAY_NAME: &'static str = "node pool";
    const DESTROY_CONSEQUENCE: Option<&'static str> =
        Some("all pods on its nodes would be stopped");
    type Model = NodePoolModel;
    type Private = PrivateState;

    fn hosts(model: &NodePoolModel) -> impl Iterator<Item = HostConfig<'_>> {
        nodes(model).map(|(key, it)| HostConfig { key, host: &it.host, address: &it.address })
    }

    fn name(model: &NodePoolModel) -> Value<String> {
        model.name.clone()
    }

    fn full_name(model: &NodePoolModel) -> Value<String> {
        let cluster = model.control_plane.known().and_then(|it| it.name.known());
        cluster.zip(model.name.known()).map(|(cluster, name)| format!("{cluster}/{name}")).into()
    }

    fn id(model: &mut NodePoolModel) -> &mut Value<String> {
        &mut model.id
    }

    fn drift(model: &mut NodePoolModel) -> &mut Value<Vec<String>> {
        &mut model.drift
    }

    fn common(private: &mut PrivateState) -> &mut CommonPrivate {
        &mut private.common
    }

    /// Also copies `control_plane.hosts`, because the control plane's hosts affect no node, unless it has a proxy for the API.
    fn with_recorded(from: &NodePoolModel, mut of: NodePoolModel) -> NodePoolModel {
        if from.proxied_servers() == of.proxied_servers()
            && let (Value::Known(now), Value::Known(it)) =
                (&from.control_plane, &mut of.control_plane)
        {
            it.hosts = now.hosts.clone();
        }
        let mut recorded = with_recorded(from, of.clone());
        // In a pool the zone is a label too, which only a run can change.
        for (key, node) in recorded.nodes.known_mut().into_iter().flatten() {
            let before = of.nodes.known().and_then(|nodes| nodes.get(key)?.host.known());
            if let (Some(host), Some(before)) = (node.host.known_mut(), before) {
                host.zone.clone_from(&before.zone);
            }
        }
        recorded
    }
}

impl Converges for NodePool {
    type RunConfig = RunConfig;
    type HostLayout = HostSettings;
    /// True if the run creates the pool, or changes a version or the set of nodes. Only such a run warns of an unsupported containerd.
    type Extra = bool;
    type Observed = Observed;
    type HostObservation = HostObservation;

    fn with_secrets(planned: &NodePoolModel, config: &NodePoolModel) -> NodePoolModel {
        let mut model = planned.clone();
        if let Some(it) = model.container_runtime.known_mut() {
            it.take_passwords(&config.container_runtime.or_default());
        }
        model
    }

    fn with_previous_settings(prior: &NodePoolModel, wanted: &NodePoolModel) -> NodePoolModel {
        let NodePoolModel { kubelet, api_proxy, cloud_provider, registry, .. } = prior.clone();
        let (before, now) =
            (prior.container_runtime.or_default(), wanted.container_runtime.or_default());
        let runtime =
            runtime::RuntimeModel { config: before.config, proxy: before.proxy, ..now.clone() };
        let container_runtime = if runtime == now {
            wanted.container_runtime.clone()
        } else if runtime == runtime::RuntimeModel::default() && prior.container_runtime.is_null() {
            Value::Null
        } else {
            runtime.into()
        };
        NodePoolModel {
            cloud_provider,
            api_proxy,
            kubelet,
            container_runtime,
            registry,
            ..wanted.clone()
        }
    }

    fn resolve(
        client: &Client,
        wanted: &NodePoolModel,
        prior: Option<&NodePoolModel>,
        private: &PrivateState,
        id: &str,
    ) -> Result<InputsOf<Self>, Unresolved> {
        let is_wanted =
            |name: &Name| wanted.nodes.known().is_some_and(|it| it.contains_key(name.as_str()));
        let HostSet { layouts, targets, locations } = HostSet::out(
            client,
            &private.common.host_key_pins,
            &Path::root("nodes"),
            [wanted]
                .into_iter()
                .chain(prior)
                .flat_map(nodes)
                .map(|(key, it)| (key, &it.host, &it.address)),
            is_wanted,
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
        )
        .with_short_records();
        let mut former_names = private.begun_names.clone();
        former_names.extend(prior.map(|it| it.name.or_default()));
        former_names.remove(&own.claim.name);
        let run_config = spec::run_config(client, wanted, prior, own, former_names)?;
        Ok(RunInputs {
            run_config: RunConfig { undeleted: private.undeleted.clone(), ..run_config },
            layouts,
            targets,
            locations,
            extra: prior.is_none_or(|it| {
                (&it.version, it.releases()) != (&wanted.version, wanted.releases())
                    || nodes(it).map(|it| it.0).ne(nodes(wanted).map(|it| it.0))
            }),
        })
    }

    fn owner(run_config: &RunConfig) -> &OwnedResource {
        &run_config.own
    }

    fn witnesses(run_config: &RunConfig) -> Option<&Fleet> {
        Some(&run_config.session.fleet)
    }

    /// Approves removal on all hosts, because the planner only removes hosts that the plan has taken out of `nodes`.
    fn approve_always(
        approved: &mut ApprovedChanges,
        prior: Option<&NodePoolModel>,
        _: &NodePoolModel,
    ) {
        *approved = approve_for_all_hosts::<Self>(&[Kind::Remove], prior);
    }

    async fn converge(fleet: &mut Fleet, job: Job<'_, Self>) -> Result<ResultOf<Self>, Stopped> {
        let Job {
            run_config, layouts, destroyed, awaited, run, trial, extra: checks_versions, ..
        } = job;
        let (version, has_release) =
            (run_config.desired.version, run_config.settings.runtime.version.is_some());
        let needs = async |key: FleetKey, _| {
            let tools = if has_release && awaited.contains(&key) { TOOLS_DISK_BYTES } else { 0 };
            Ok(Needs {
                root: true,
                certificates: true,
                space: vec![(layouts[&key].binaries.clone(), REQUIRED_DISK_BYTES + tools)],
                ..Needs::default()
            })
        };
        fleet.preflight(awaited, needs).await?;
        let mut warnings = Diagnostics::new();
        if destroyed.is_none() {
            warnings.extend(check_network(fleet, &run_config, &layouts, awaited).await?);
        }
        let mut world = Pool::new(fleet, run_config, layouts, destroyed.is_some(), run);
        let converged = converge_on_trial(&mut world, run, trial).await;
        warnings.extend(world.warnings().into_iter().map(|it| Diagnostic::warning(it.0, it.1)));
        if checks_versions && destroyed.is_none() {
            warnings.extend(warn_of_unsupported_runtime(version, world.result().1));
        }
        if let (Some(observed), None) = (&converged.observed, &converged.stopped) {
            warnings.extend(postponement::warning(&observed.postponed));
        }
        Ok(ResultOf::<Self>::ended(world.result(), converged, warnings))
    }
}

impl Refreshes for NodePool {
    fn health_layer(_: &Client, state: &NodePoolModel) -> Option<Layer> {
        state.name.known().cloned().map(Layer::NodePool)
    }

    async fn observe(
        fleet: &Fleet,
        inputs: InputsOf<Self>,
        _: &mut NodePoolModel,
        private: &mut PrivateState,
        _: Instant,
    ) -> Refreshed {
        refresh::refresh(fleet, inputs, private).await
    }
}

impl Concludes for NodePool {
    const CREATE_LEFTOVERS: &'static str = "`kubelet.service`, `containerd.service` and `kube-api-proxy.service` in /etc/systemd/system, /etc/kubelet, the registry credentials in /etc/containerd/certs.d and /var/lib/kubelet/config.json, and the record of the pool in /var/lib/ha-agent/records on each host, and its Node objects";

    fn is_set_up(observation: &Self::HostObservation) -> bool {
        observation.facts.owner.is_us()
    }

    fn update_state(result: &ResultOf<Self>, state: &mut NodePoolModel) {
        if state.default_containerd_version.is_unknown() {
            let chosen = result.observations.values().find_map(|it| it.containerd_release());
            state.default_containerd_version = chosen.map(str::to_owned).into();
        }
    }

    fn private_state(
        result: &ResultOf<Self>,
        mut private: PrivateState,
        states: &[&NodePoolModel],
    ) -> PrivateState {
        private.common.host_key_pins.take(&result.locations, &result.shown);
        private
            .common
            .host_key_pins
            .retain(states.iter().flat_map(|it| nodes(it)).filter_map(|it| it.1.host.known()));
        private.needs.clear();
        private.obstacles.clear();
        private.free_ranges = None;
        if let Some(observed) = &result.observed {
            postponement::update_undeleted(&mut private.undeleted, observed);
        }
        match states {
            [saved, planned] if saved.name != planned.name => {
                private.begun_names.insert(planned.name.or_default());
            }
            [_] => private.begun_names.clear(),
            _ => {}
        }
        private
    }

    /// Keeps each host that has any part of the pool in the state, so that a later apply can finish or clean up that host.
    fn update_hosts(
        state: &mut NodePoolModel,
        planned: &NodePoolModel,
        observed: Option<&Observed>,
    ) {
        let is_begun = |key: &String| {
            observed
                .is_none_or(|pool| pool.seen().any(|it| it.0.as_str() == key && it.1.owner.is_us()))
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

    fn existing_host(stopped: &Stopped) -> Option<&str> {
        let Refusal::Foreign(name, _) = stopped.refusal()? else { return None };
        Some(name.as_str())
    }

    fn destroy_warnings(_: &NodePoolModel, observed: Option<&Observed>) -> Diagnostics {
        observed.and_then(|it| postponement::destroy_warning(&it.postponed)).into_iter().collect()
    }
}
