//! The lifecycle that all resources deployed on hosts share. A type supplies its own parts through the traits of [`HostResource`].

mod crud;
mod destroy;
mod diagnostics;
pub(crate) mod forecast;
pub(crate) mod instances;
mod private;
mod record_size;
pub(crate) mod records;
mod refresh;
pub(crate) mod relocation;
pub(crate) mod replacement;
mod runs;
mod stopped_runs;
mod tolerance;
pub(crate) mod undo;
pub(crate) mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

use host::Target;
use planner::Kind;
use planner::zones::Asset;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tfplugin::api::{Context, ImportKey, Object, Planning};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::Model;
use tfplugin::path::Path;
use tfplugin::schema::{Change, Follows, Rules};
use tfplugin::value::Value;
use tokio::time::Instant;

pub(crate) use self::crud::OnHosts;
#[cfg(test)]
pub(crate) use self::crud::alternative;
pub(crate) use self::diagnostics::{check_create_timeout, known, protects, unknown};
use self::instances::new_machines;
pub(crate) use self::instances::possibly_replaced_hosts;
pub(crate) use self::private::CommonPrivate;
pub(crate) use self::stopped_runs::{join, stopped_by_unreachable_hosts};
pub(crate) use self::tolerance::Tolerance;
use crate::attributes::hosts::{self, HostConfig, is_one_machine};
use crate::drivers::OwnedResource;
use crate::drivers::layer::Layer;
use crate::drivers::trial::Trial;
use crate::engine::record::Record;
use crate::engine::{ApprovedChanges, Fleet, FleetKey, Run, Stopped};
use crate::lifecycle::fleet::{RunInputs, RunResult};
use crate::lifecycle::import::{HostResourceIdentity, ImportTarget};
use crate::lifecycle::recorded_config;
use crate::provider::host_model::HostModel;
use crate::provider::{Client, Unresolved};
use crate::reports::health::Refreshed;

/// A resource type that is deployed on hosts, such as an etcd cluster. It implements the five traits below, and [`OnHosts`] makes a
/// Terraform resource of it.
pub(crate) trait HostResource: Plans + Refreshes + Concludes {}

impl<R: Plans + Refreshes + Concludes> HostResource for R {}

/// The names and the attributes of a type. A *record* is a file on each host that holds the resource's ID and configuration. An
/// import calls `import_target` and `state_from_record`.
pub(crate) trait Describes: Send + Sync + Sized + 'static {
    /// The Terraform type name, such as `ha_etcd_cluster`.
    const NAME: &'static str;
    /// The name of the type in the records on hosts, such as `etcd_cluster`. It is stored, so it must never change.
    const KIND: &'static str;
    /// The name of the type in messages, such as `etcd cluster`.
    const DISPLAY_NAME: &'static str;
    /// The name of the map attribute that lists the hosts, such as `members`.
    const HOSTS_ATTRIBUTE: &'static str = "nodes";
    /// The harm that a destroy would do, as a clause for the error of `deletion_protection`. `None` if the type lacks that attribute.
    const DESTROY_CONSEQUENCE: Option<&'static str> = None;
    /// The attributes of the resource, as they appear in the configuration, the plan and the state.
    type Model: Model + PartialEq;
    /// Terraform's private state: data that is stored with the state but never shown, such as pinned host keys. Must hold no secrets.
    type Private: Serialize + DeserializeOwned + Clone + Default + Send + Sync;

    /// Returns the entries of the attribute `HOSTS_ATTRIBUTE`. Values that Terraform does not know yet may be missing or unknown.
    fn hosts(model: &Self::Model) -> impl Iterator<Item = HostConfig<'_>>;
    /// Returns the name that identifies the resource on its hosts and in messages.
    fn name(model: &Self::Model) -> Value<String>;
    /// Returns a name for titles that differs between clusters.
    fn full_name(model: &Self::Model) -> Value<String> {
        Self::name(model)
    }
    /// Returns the attribute `id`, for reading or writing.
    fn id(model: &mut Self::Model) -> &mut Value<String>;
    /// Returns the attribute `drift`, which lists the problems that the next apply would repair.
    fn drift(model: &mut Self::Model) -> &mut Value<Vec<String>>;
    /// Returns the part of the private state that all types have.
    fn common(private: &mut Self::Private) -> &mut CommonPrivate;
    /// Copies the state-only attributes from `from` into `to`. A change of such an attribute updates the state and the records, and
    /// needs no run.
    fn with_recorded(from: &Self::Model, to: Self::Model) -> Self::Model {
        with_recorded(from, to)
    }
    /// Sets the computed attributes that can be derived from the other attributes, without contacting a host.
    fn fill_computed(_model: &mut Self::Model) {}
    /// Returns true if the two models differ only in state-only attributes and in how SSH reaches the same machines. Together with
    /// `stopped_by_unreachable_hosts`, this lets an update save a new SSH address while the hosts are unreachable.
    fn differs_only_in_transport(_one: &Self::Model, _other: &Self::Model) -> bool {
        false
    }
    /// Returns what an outage of several hosts would cost, such as etcd's quorum. The warning about hosts that share a zone names it.
    fn asset(_model: &Self::Model) -> Option<Asset> {
        None
    }
    /// Parses the ID or identity of an import into the name of the resource and one of its hosts.
    ///
    /// # Errors
    /// Fails if the ID or identity is malformed.
    fn import_target(key: ImportKey<HostResourceIdentity>) -> Result<ImportTarget, Diagnostic> {
        ImportTarget::new(Self::NAME, key)
    }
    /// Rebuilds the state from a host's record. Attributes that require an observation are left to the refresh that follows an import.
    ///
    /// # Errors
    /// Fails if the record does not hold a valid configuration with at least one host.
    fn state_from_record(record: &Record) -> Result<Self::Model, Diagnostics> {
        // The record of a backup is named `<cluster>_<name>`.
        let name = record.name.rsplit('_').next().unwrap_or_default().to_owned();
        let record = Record { name, ..record.clone() };
        let has_hosts = |it: &Self::Model| Self::hosts(it).next().is_some();
        let mut state = recorded_config::restored(
            &record,
            Self::DISPLAY_NAME,
            Self::HOSTS_ATTRIBUTE,
            has_hosts,
        )?;
        // An imported state must not contain unknown values, so reset the computed attributes that nothing else fills in.
        let is_computed_only = |it: &Rules| !it.is_configurable() && it.follows == Follows::Nothing;
        state.take(&Self::Model::default(), is_computed_only);
        *Self::id(&mut state) = record.id.into();
        Self::fill_computed(&mut state);
        Ok(state)
    }
}

/// The part of a resource type that validates a configuration and plans a change. Of its methods, only `preview` may contact a host.
pub(crate) trait Plans: Describes {
    /// Validates the configuration: first the hosts, and if they are valid, the rest with `check`.
    fn validate(config: &Self::Model) -> Diagnostics {
        let hosts: Vec<_> = Self::hosts(config).collect();
        let found = hosts::check(&Path::root(Self::HOSTS_ATTRIBUTE), &hosts);
        if found.has_errors() { found } else { Self::check(config) }
    }
    /// Validates the attributes that are specific to this type. Must skip values that are not known yet.
    fn check(config: &Self::Model) -> Diagnostics;
    /// Fills in the planned state and the steps that the plan shows, without contacting a host. Stores the destructive steps in the
    /// private state, for the apply.
    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics
    where
        Self: HostResource;
    /// Returns further diagnostics for a plan without errors. It may read from the hosts, so it cannot change the plan. Terraform plans
    /// again during the apply, after it has destroyed machines, and that plan must not get an error that the first one did not get.
    fn preview(
        _client: &Client,
        _change: &Planning<OnHosts<Self>>,
        _context: &Context,
    ) -> impl Future<Output = Diagnostics> + Send
    where
        Self: HostResource,
    {
        std::future::ready(Diagnostics::new())
    }
}

/// A *run*: one pass of the convergence loop over the locked hosts. A create or an update calls `with_secrets`, `resolve`,
/// `approve_always` and `converge`. If an update makes a host worse, a second run goes back to `with_previous_settings`. A destroy calls
/// `before_destroy`, `resolve` and `converge`.
pub(crate) trait Converges: Describes {
    /// The kind of step that takes a host out of the resource: removal of its files, or moving its data aside. A destroy approves this
    /// kind for every host.
    const REMOVAL_KIND: Kind = Kind::Remove;
    /// The settings of a run that apply to all hosts, such as the desired state for the planner.
    type RunConfig: Send + Sync;
    /// The settings of a run that are specific to one host, such as its address and file paths.
    type HostLayout: Send + Sync;
    /// Additional input that only `converge` needs, such as a request to restore a snapshot. `()` if there is none.
    type Extra: Send;
    /// The planner's view of the whole resource, built from one observation of all hosts.
    type Observed: Send + Sync;
    /// The data that one observation collects from a single host.
    type HostObservation: Send + Sync;

    /// Returns `planned` with the write-only attributes filled in from `config`. Terraform never stores those values in a plan.
    fn with_secrets(planned: &Self::Model, _config: &Self::Model) -> Self::Model {
        planned.clone()
    }
    /// Returns the configuration that undoes a harmful update: `wanted`, with its settings reset to those of `prior`. Versions, hosts,
    /// keys and data are not reset. Neither is a changed write-only value, because Terraform has not stored the previous one.
    fn with_previous_settings(_prior: &Self::Model, wanted: &Self::Model) -> Self::Model {
        wanted.clone()
    }
    /// Builds the inputs of a run or a refresh, without contacting a host. `wanted` is the state to reach or to observe. `prior` is the
    /// state before an update, whose hosts may have to be cleaned up; it is `None` for all other operations.
    ///
    /// # Errors
    /// Fails if a required value of the resource or of the provider block is invalid or not known yet.
    fn resolve(
        client: &Client,
        wanted: &Self::Model,
        prior: Option<&Self::Model>,
        private: &Self::Private,
        id: &str,
    ) -> Result<InputsOf<Self>, Unresolved>;
    /// Returns the identity with which the resource locks its hosts and claims them in their records.
    fn owner(run_config: &Self::RunConfig) -> &OwnedResource;
    /// Returns the hosts that know which hosts of this resource are suspended, unless its own hosts do.
    fn witnesses(_run_config: &Self::RunConfig) -> Option<&Fleet> {
        None
    }
    /// Returns the hosts on which an update or a destroy must hold the cluster's lock. `None` if the type never stops etcd, an API
    /// server or a load balancer.
    fn cluster_hosts(_inputs: &InputsOf<Self>) -> Option<Vec<Target>> {
        None
    }
    /// Adds the destructive steps that a create or an update may perform although its plan did not show them. The run stops before any
    /// destructive step that is not approved.
    fn approve_always(
        _approved: &mut ApprovedChanges,
        _prior: Option<&Self::Model>,
        _planned: &Self::Model,
    ) {
    }
    /// Returns false if no frozen or disabled service may be repaired before the planner has seen the hosts.
    fn allows_repairs(_private: &Self::Private) -> bool {
        true
    }
    /// Performs one run: brings the hosts to the desired state, or removes the resource from them if `job.destroyed` is set. The caller
    /// locks `fleet` beforehand and releases it afterwards.
    ///
    /// # Errors
    /// Fails only if the run could not start, for example after a failed preflight check. A run that stops later returns `Ok`, with the
    /// reason in [`RunResult::stopped`].
    fn converge(
        fleet: &mut Fleet,
        job: Job<'_, Self>,
    ) -> impl Future<Output = Result<ResultOf<Self>, Stopped>> + Send;
    /// Removes the unfinished creates that depend on the resource, which Terraform does not know. Returns only warnings.
    fn before_destroy(
        _client: &Client,
        _object: &Object<OnHosts<Self>>,
        _context: &Context,
    ) -> impl Future<Output = Diagnostics> + Send
    where
        Self: HostResource,
    {
        std::future::ready(Diagnostics::new())
    }
}

/// The refresh, which calls `observe` alongside the health check of `health_layer`. The hosts are not locked.
pub(crate) trait Refreshes: Converges {
    /// Returns the services that the health check covers. Returns `None` after an import, until a refresh has read the CA from the
    /// hosts.
    fn health_layer(client: &Client, state: &Self::Model) -> Option<Layer>;
    /// Updates the state from the files and records on the hosts, and returns the differences. The health of the services is checked separately.
    /// The refresh fails soon after `by`.
    fn observe(
        fleet: &Fleet,
        inputs: InputsOf<Self>,
        state: &mut Self::Model,
        private: &mut Self::Private,
        by: Instant,
    ) -> impl Future<Output = Refreshed> + Send;
}

/// The state and the messages after a run. If an update stops early, `update_hosts` takes the place of `update_state`. If a create stops
/// early, no state is saved.
pub(crate) trait Concludes: Converges {
    /// The units and files that a failed create leaves on the hosts. Completes the sentence "Stop and remove …".
    const CREATE_LEFTOVERS: &'static str;
    /// The sentence that tells the user which progress the Terraform state holds after a failed update.
    const PARTIAL_STATE_HINT: &'static str = "The changes made so far are saved in the state.";

    /// Returns true if the observed host holds any part of this resource.
    fn is_set_up(observation: &Self::HostObservation) -> bool;
    /// Copies the values that only the hosts know, such as the CA certificate, from the result of a run into `state`.
    fn update_state(_run_result: &ResultOf<Self>, _state: &mut Self::Model) {}
    /// Returns the private state to save after a run. `states` holds the new state and, if the run stopped early, the planned state as a
    /// second entry. Data about hosts that appear in neither must be dropped.
    fn private_state(
        run_result: &ResultOf<Self>,
        private: Self::Private,
        states: &[&Self::Model],
    ) -> Self::Private;
    /// Updates the hosts in `state` after an update that stopped early: adds the planned hosts that are already in service, and keeps
    /// each host that was to be removed until its removal is complete. `observed` is `None` if the final observation failed.
    fn update_hosts(
        state: &mut Self::Model,
        planned: &Self::Model,
        observed: Option<&Self::Observed>,
    );
    /// Returns true if the run stopped because hosts were unreachable, and no reachable host turned out to be a different machine than
    /// in `before`. See `differs_only_in_transport`.
    fn stopped_by_unreachable_hosts(_result: &ResultOf<Self>, _before: &Self::Model) -> bool {
        false
    }
    /// Returns the key of the host that already holds a resource of this name, if that is why a create was refused. The error then
    /// suggests an import from that host.
    fn existing_host(stopped: &Stopped) -> Option<&str>;
    /// Returns warnings about anything that a successful destroy left behind, such as files on unreachable hosts.
    fn destroy_warnings(_state: &Self::Model, _observed: Option<&Self::Observed>) -> Diagnostics {
        Diagnostics::new()
    }
}

/// Copies the state-only attributes from `from` into `to`.
pub(crate) fn with_recorded<M: Model>(from: &M, mut to: M) -> M {
    to.take(from, |rules| rules.change == Change::State);
    to
}

/// Returns true if the plan creates the resource or changes its configuration. A plan that only repairs drift does neither.
pub(crate) fn is_edited<M: Model>(prior: Option<&M>, planned: &M) -> bool {
    prior.is_none_or(|it| recorded_config::applied(it) != recorded_config::applied(planned))
}

/// Returns true if `one` and `other` differ only in state-only attributes and in how SSH reaches the same machines at the same cluster
/// addresses. `moved` must be a copy of `other` with the hosts and the drift of `one`, so that neither counts as a difference.
pub(crate) fn differs_only_in_transport<R: HostResource>(
    one: &R::Model,
    other: &R::Model,
    mut moved: R::Model,
) -> bool {
    let location = |it: HostConfig<'_>| (it.key.to_owned(), (it.host.clone(), it.address.clone()));
    let [before, now] =
        [one, other].map(|it| R::hosts(it).map(location).collect::<BTreeMap<_, _>>());
    let is_same = |(key, (host, address)): (&String, &(Value<HostModel>, Value<String>))| {
        before.get(key).is_some_and(|it| is_one_machine((&it.0, &it.1), (host, address)))
    };
    let mut one = one.clone();
    R::fill_computed(&mut one);
    R::fill_computed(&mut moved);
    now.iter().all(is_same)
        && new_machines::<R>(Some(other), &one).is_empty()
        && before.len() == now.len()
        && R::with_recorded(&one, moved) == one
}

/// The inputs of a run for the resource type `R`.
pub(crate) type InputsOf<R> =
    RunInputs<<R as Converges>::RunConfig, <R as Converges>::HostLayout, <R as Converges>::Extra>;

/// The result of a run for the resource type `R`.
pub(crate) type ResultOf<R> =
    RunResult<<R as Converges>::Observed, <R as Converges>::HostObservation>;

/// The arguments of [`Converges::converge`].
pub(crate) struct Job<'a, R: Converges> {
    pub(crate) client: &'a Client,
    pub(crate) run_config: R::RunConfig,
    pub(crate) layouts: BTreeMap<FleetKey, R::HostLayout>,
    pub(crate) extra: R::Extra,
    /// The state of the resource if the run is to destroy it. `None` for a create or an update.
    pub(crate) destroyed: Option<&'a R::Model>,
    /// The keys of the newly added hosts and of the replaced machines. They may still be booting, so the run waits for them.
    pub(crate) awaited: &'a BTreeSet<FleetKey>,
    pub(crate) run: &'a Run,
    pub(crate) trial: &'a mut Trial,
}

/// Approves steps of the given `kinds` on every host of `prior`.
pub(crate) fn approve_for_all_hosts<R: HostResource>(
    kinds: &[Kind],
    prior: Option<&R::Model>,
) -> ApprovedChanges {
    let all = prior.into_iter().flat_map(R::hosts);
    ApprovedChanges::each(kinds, all.map(|it| it.key))
}

/// The predicted steps of an apply, the destructive steps among them, and the planner's refusal if the prediction ended with one.
pub(crate) struct PlannedSteps<Step, Refusal, Observed = ()> {
    pub(crate) steps: Vec<Step>,
    pub(crate) approved: ApprovedChanges,
    pub(crate) refusal: Option<Refusal>,
    /// The assumed state of the hosts before the first step.
    pub(crate) observed: Observed,
}
