//! The life of an object on hosts, which is the same for every type of one. What a type does differently it defines in [`HostResource`].

mod crud;
mod refresh;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::time::Duration;

use planner::Kind;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tfplugin::api::{ImportKey, Planning};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::{Model, Timeouts};
use tfplugin::path::Path;
use tfplugin::schema::{Change, Follows, Rules};
use tfplugin::value::{Datum, Value};

pub(super) use self::crud::OnHosts;
#[cfg(test)]
pub(super) use self::crud::alternative;
use super::fleet::{Ready, RunResult};
use super::health::Refreshed;
use super::host::HostModel;
use super::hosts::{self, HostConfig, is_one_machine};
use super::import::{HostResourceIdentity, ImportTarget};
use super::provider::{Client, Unresolved};
use super::recorded;
use crate::actions::OwnedResource;
use crate::actions::health::Layer;
use crate::engine::record::Record;
use crate::engine::{ApprovedChanges, Fleet, Run, Stopped};

/// A type of objects on hosts. [`OnHosts`] makes a resource of it.
pub(super) trait HostResource: Send + Sync + Sized + 'static {
    /// The full type name: `ha_etcd_cluster`.
    const NAME: &'static str;
    /// What records call its objects.
    const KIND: &'static str;
    /// What people call one of them: `etcd cluster`.
    const WHAT: &'static str;
    /// What people call its parts, each of which is on a host: `members`.
    const PARTS: &'static str = "nodes";
    /// What a creation leaves that is given up, as the object of "stop and remove".
    const REMAINS: &'static str;
    /// What is reported of the state after a change that came to no end.
    const SAVED: &'static str = "What was reached is in the state.";
    /// What happens to a host that is left.
    const LEAVING: Kind = Kind::Remove;
    /// What a destroy takes from others, where `deletion_protection` can be on.
    const LOSS: Option<&'static str> = None;
    /// Configuration and state.
    type Model: Model + PartialEq;
    /// Kept next to the state, never shown; no secret belongs here.
    type Private: Serialize + DeserializeOwned + Clone + Default + Send + Sync;
    /// What a run works with.
    type RunConfig: Send + Sync;
    /// One host of it.
    type HostLayout: Send + Sync;
    /// What else a run needs.
    type More: Send;
    /// What was seen of the whole.
    type Observed: Send + Sync;
    /// What was seen of a host.
    type HostObservation: Send + Sync;

    /// Its hosts, as far as they are known.
    fn hosts(model: &Self::Model) -> impl Iterator<Item = HostConfig<'_>>;
    /// What the hosts call it.
    fn name(model: &Self::Model) -> Value<String>;
    /// The attribute `id`.
    fn id(model: &mut Self::Model) -> &mut Value<String>;
    /// The attribute `drift`.
    fn drift(model: &mut Self::Model) -> &mut Value<Vec<String>>;
    /// The second with what is only recorded of the first, which nothing has to be done for.
    fn with_recorded(from: &Self::Model, of: Self::Model) -> Self::Model {
        with_recorded(from, of)
    }
    /// Sets everything computed that follows from what is configured and from what else is known.
    fn complete(_model: &mut Self::Model) {}
    /// Whether they differ at most in how hosts are reached, and in what is only recorded.
    fn differs_only_in_transport(_one: &Self::Model, _other: &Self::Model) -> bool {
        false
    }
    /// Why nothing must be done that the plan could not know.
    fn refusal(_prior: &Self::Model, _planned: &Self::Model) -> Option<Diagnostic> {
        None
    }

    /// The plan with the write-only values of the configuration, which no plan keeps.
    fn with_secrets(planned: &Self::Model, _config: &Self::Model) -> Self::Model {
        planned.clone()
    }

    /// [`Resource::validate`](tfplugin::api::Resource::validate).
    fn validate(config: &Self::Model) -> Diagnostics {
        let hosts: Vec<_> = Self::hosts(config).collect();
        let found = hosts::check(&Path::root(Self::PARTS), &hosts);
        if found.has_errors() { found } else { Self::check(config) }
    }
    /// What else is wrong with a configuration on its own, as far as it is known.
    fn check(config: &Self::Model) -> Diagnostics;
    /// [`Resource::plan`](tfplugin::api::Resource::plan).
    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics;
    /// Identifies the services to check. Returns `None` after an import, until a refresh has read the CA from the hosts.
    fn layer(client: &Client, state: &Self::Model) -> Option<Layer>;
    /// Updates the state from the files and records on the hosts. The health of the services is checked separately.
    fn observe(
        fleet: &Fleet,
        ready: Work<Self>,
        state: &mut Self::Model,
        private: &mut Self::Private,
    ) -> impl Future<Output = Refreshed> + Send;

    /// Everything for a run, from what is wanted and what was, if there was something.
    ///
    /// # Errors
    /// Something is not known, or cannot be.
    fn ready(
        client: &Client,
        wanted: &Self::Model,
        prior: Option<&Self::Model>,
        private: &Self::Private,
        id: &str,
    ) -> Result<Work<Self>, Unresolved>;
    /// Whose it is.
    fn own(run_config: &Self::RunConfig) -> &OwnedResource;
    /// The kinds of steps that may be taken: those that the plan has reported, and what needs no telling.
    fn approved(
        private: &Self::Private,
        prior: Option<&Self::Model>,
        planned: &Self::Model,
    ) -> ApprovedChanges;
    /// One run over hosts that are locked.
    ///
    /// # Errors
    /// It did not begin.
    fn work(
        fleet: &mut Fleet,
        job: Job<'_, Self>,
    ) -> impl Future<Output = Result<End<Self>, Stopped>> + Send;

    /// Puts into the state what only the hosts know.
    fn update_state(run_result: &End<Self>, state: &mut Self::Model);
    /// What is known of the hosts of these states, the first of which is the present one, and of no others.
    fn private_state(
        run_result: &End<Self>,
        private: Self::Private,
        states: &[&Self::Model],
    ) -> Self::Private;
    /// The hosts after a run that was stopped: those that serve are in, those that were to leave stay until they have.
    fn joined(state: &mut Self::Model, planned: &Self::Model, observed: Option<&Self::Observed>);
    /// Whether it was stopped for want of hosts, and none of those that answer has shown to be another machine than before.
    fn lacks_hosts(_result: &End<Self>, _before: &Self::Model) -> bool {
        false
    }
    /// The host that has it already, where a create was refused for that.
    fn found_on(stopped: &Stopped) -> Option<&str>;
    /// What a destroy has left behind.
    fn left(_state: &Self::Model, _observed: Option<&Self::Observed>) -> Diagnostics {
        Diagnostics::new()
    }

    /// What an import means.
    ///
    /// # Errors
    /// It has another form.
    fn import_target(key: ImportKey<HostResourceIdentity>) -> Result<ImportTarget, Diagnostic> {
        ImportTarget::new(Self::NAME, key)
    }
    /// What records call it.
    fn title(import_target: &ImportTarget) -> String {
        import_target.name().to_owned()
    }
    /// The state that the record of a host reports, but for what only an observation can determine.
    ///
    /// # Errors
    /// It makes none.
    fn restored(record: &Record, import_target: &ImportTarget) -> Result<Self::Model, Diagnostics> {
        let record = Record { name: import_target.name().to_owned(), ..record.clone() };
        let has_parts = |it: &Self::Model| Self::hosts(it).next().is_some();
        let mut state = recorded::restored(&record, Self::WHAT, Self::PARTS, has_parts)?;
        // An import leaves nothing unknown.
        let is_open = |it: &Rules| !it.is_configurable() && it.follows == Follows::Nothing;
        state.take(&Self::Model::default(), is_open);
        *Self::id(&mut state) = record.id.into();
        Self::complete(&mut state);
        Ok(state)
    }
}

/// The second with those attributes of the first whose change is only recorded.
pub(super) fn with_recorded<M: Model>(from: &M, mut of: M) -> M {
    of.take(from, |rules| rules.change == Change::State);
    of
}

/// Returns true if the plan creates the object or changes its configuration. A plan that only repairs drift does neither.
pub(super) fn is_edited<M: Model>(prior: Option<&M>, planned: &M) -> bool {
    prior.is_none_or(|it| recorded::applied(it) != recorded::applied(planned))
}

/// Whether two objects differ at most in what is only recorded and in how hosts are reached: their machines and the addresses
/// that the object uses are meant to be the same. Drift is no edit. `moved` is the `other` with the hosts and the drift of `one`.
pub(super) fn differs_only_in_transport<R: HostResource>(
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
    R::complete(&mut one);
    R::complete(&mut moved);
    now.iter().all(is_same) && before.len() == now.len() && R::with_recorded(&one, moved) == one
}

/// Why an object is not destroyed: its users depend on it.
pub(super) fn protects<R: HostResource>(state: &R::Model) -> Diagnostics {
    let is_off = state.encode_object().get("deletion_protection") == Some(&Datum::Bool(false));
    let Some(loss) = R::LOSS.filter(|_| !is_off) else { return Diagnostics::new() };
    let detail = format!("`deletion_protection` is on: {loss}.");
    Diagnostic::error(format!("The {} is protected", R::WHAT), detail)
        .at(Path::root("deletion_protection"))
        .hint("Set it to `false`, apply, and destroy then.")
        .into()
}

/// Everything for a run.
pub(super) type Work<R> = Ready<
    <R as HostResource>::RunConfig,
    <R as HostResource>::HostLayout,
    <R as HostResource>::More,
>;

/// The end of a run.
pub(super) type End<R> =
    RunResult<<R as HostResource>::Observed, <R as HostResource>::HostObservation>;

/// What a run works with, and what it is to do.
pub(super) struct Job<'a, R: HostResource> {
    pub(super) client: &'a Client,
    pub(super) run_config: R::RunConfig,
    pub(super) layouts: BTreeMap<String, R::HostLayout>,
    pub(super) more: R::More,
    /// What is to be left, so that nothing of it is there in the end. None: all that is specified is to be.
    pub(super) leaves: Option<&'a R::Model>,
    /// The hosts that are waited for while they start.
    pub(super) awaited: &'a BTreeSet<String>,
    pub(super) run: &'a Run,
}

/// All hosts of it may have to go, each in these ways.
pub(super) fn all_may_go<R: HostResource>(
    kinds: &[Kind],
    prior: Option<&R::Model>,
) -> ApprovedChanges {
    let all = prior.into_iter().flat_map(R::hosts);
    ApprovedChanges::each(kinds, all.map(|it| it.key))
}

/// What a plan reports an apply: its steps, what of them is announced, and why there are no more.
pub(super) struct PlannedSteps<Step, Refusal, Observed = ()> {
    pub(super) steps: Vec<Step>,
    pub(super) approved: ApprovedChanges,
    pub(super) refusal: Option<Refusal>,
    /// What the steps begin with.
    pub(super) observed: Observed,
}

/// Keys behind which the machine may be another, or one on which an earlier run had begun: what was behind them may have to go.
pub(super) fn may_be_others<R: HostResource>(
    prior: Option<&R::Model>,
    planned: &R::Model,
) -> BTreeSet<String> {
    let Some(prior) = prior else { return BTreeSet::new() };
    let before: BTreeMap<_, _> = R::hosts(prior).map(|it| (it.key, it.host)).collect();
    let is_other = |it: &HostConfig<'_>| {
        let was = before.get(it.key).and_then(|it| it.known());
        was.zip(it.host.known()).is_none_or(|(was, is)| {
            was.address != is.address || (was.host_key != is.host_key && !is.host_key.is_null())
        })
    };
    R::hosts(planned).filter(is_other).map(|it| it.key.to_owned()).collect()
}

/// The spec, where a run needs to know all of it.
///
/// # Errors
/// It is not known yet, or is wrong.
pub(super) fn known<R: HostResource, D>(
    desired: Option<Result<D, Diagnostics>>,
) -> Result<D, Unresolved> {
    let desired = desired.ok_or_else(unknown::<R>)?;
    desired
        .map_err(|errors| errors.into_iter().next().map_or_else(unknown::<R>, Unresolved::Invalid))
}

/// Something that a run needs is not known.
pub(super) fn unknown<R: HostResource>() -> Unresolved {
    let detail = format!("A value of the {} is known only after apply.", R::WHAT);
    let error = Diagnostic::error(format!("The {} cannot be changed yet", R::WHAT), detail);
    Unresolved::Invalid(error.hint("Apply what it depends on first, with `-target`."))
}

/// What a destroy could not clean, since its host is lost.
pub(super) fn left_behind<R: HostResource>(
    lost: impl Iterator<Item = impl fmt::Display>,
) -> impl Iterator<Item = Diagnostic> {
    lost.map(|it| {
        let summary = format!("A lost host of the {} was not cleaned", R::WHAT);
        Diagnostic::warning(summary, format!("{it}."))
            .hint("If that machine returns, wipe it before it is used again.")
    })
}

/// A limit in which nothing is ever made on a host. It is of no interest once there is something.
pub(super) fn too_short<R: HostResource>(
    prior: Option<&R::Model>,
    timeouts: &Value<Timeouts>,
) -> Option<Diagnostic> {
    let create = timeouts.known()?.create.known().filter(|_| prior.is_none())?;
    if Duration::from_secs(1) <= *create {
        return None;
    }
    let detail = format!("It is {create:?}, and no {} is created within a second.", R::WHAT);
    let error = Diagnostic::error("The time limit of the create is too short", detail);
    let path = Path::root("timeouts").attribute("create");
    Some(error.at(path).hint("Write minutes as `30m`; `ms` are milliseconds."))
}

/// Whether it was stopped for want of hosts, and none of those that answer has shown to be another machine than before.
pub(super) fn lacks_hosts<R: HostResource, Refusal: Error + 'static>(
    run_result: &End<R>,
    before: &R::Model,
    is_want: impl Fn(&Refusal) -> bool,
    is_blank: impl Fn(&R::HostObservation) -> bool,
) -> bool {
    let is_want = run_result.stopped.as_ref().and_then(Stopped::refusal).is_some_and(is_want);
    let was_there = |key: &String| R::hosts(before).any(|it| it.key == key);
    let is_other = |(key, observation): (&String, &R::HostObservation)| {
        was_there(key) && is_blank(observation)
    };
    is_want && !run_result.observations.iter().any(is_other)
}

/// The parts of an object after a run that was stopped: those that serve are in, those that were to leave stay as long as they
/// remain.
pub(super) fn join<Part: Clone>(
    parts: &mut Value<BTreeMap<String, Part>>,
    planned: &Value<BTreeMap<String, Part>>,
    serves: impl Fn(&String) -> bool,
    remains: impl Fn(&String) -> bool,
) {
    let (mut now, planned) = (parts.or_default(), planned.or_default());
    now.retain(|key, _| planned.contains_key(key) || remains(key));
    for (key, part) in planned {
        if !now.contains_key(&key) && serves(&key) {
            now.insert(key, part);
        }
    }
    *parts = Value::Known(now);
}
