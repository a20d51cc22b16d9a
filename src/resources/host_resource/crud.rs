//! How an object on hosts is created, changed, destroyed and found again, and what is kept of that.

use std::collections::BTreeSet;

use planner::health::Health;
use tfplugin::api::{
    Applied, Context, Created, Deleted, ImportKey, Imported, Object, Planning, Read, Resource,
    Wanted,
};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Value;

use super::refresh::{check_after_apply, has_failed_process, note, object, refresh};
use super::{End, HostResource, Job, Work, all_may_go, protects};
use crate::actions::health::{Layer, Repairs};
use crate::actions::random_id;
use crate::engine::{Run, Stopped, chain, converge};
use crate::resources::fleet::{Ready, RunResult, locked, new_members, record_only, recorded_only};
use crate::resources::health::{stays_down, still_down};
use crate::resources::import::{HostResourceIdentity, import_command};
use crate::resources::provider::{Client, Ha, Unresolved};
use crate::resources::{explain, run};

/// A type of objects on hosts, as the resource that it is in Terraform.
pub(in crate::resources) struct OnHosts<R>(pub(in crate::resources) R);

impl<R: HostResource> Resource for OnHosts<R> {
    const NAME: &'static str = R::NAME;
    type Provider = Ha;
    type Model = R::Model;
    type Identity = HostResourceIdentity;
    type Private = R::Private;

    fn validate(&self, config: &R::Model) -> Diagnostics {
        R::validate(config)
    }

    async fn plan(&self, client: &Client, change: &mut Planning<Self>, _: &Context) -> Diagnostics {
        R::plan(client, change)
    }

    fn protects(&self, object: &Object<Self>) -> Diagnostics {
        protects::<R>(&object.state)
    }

    async fn read(&self, client: &Client, object: Object<Self>, context: &Context) -> Read<Self> {
        refresh::<R>(client, object.state, object.private, context).await
    }

    async fn create(
        &self,
        client: &Client,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Created<Self> {
        let summary = format!("The {} was not created", R::WHAT);
        let id = match random_id() {
            Ok(id) => id,
            Err(reason) => return Created::Nothing(Diagnostic::error(summary, reason).into()),
        };
        let run_result = match reach(client, None, &wanted, &id, context).await {
            Ok(run_result) => run_result,
            Err(unresolved) => return Created::Nothing(unresolved.into_error().into()),
        };
        if let Some(stopped) = &run_result.stopped {
            let saved = alternative::<R>(stopped, &wanted.planned).unwrap_or_else(|| {
                format!(
                    "Nothing is in the state; what was done is noted on the hosts, and an apply continues from there. To give it up instead, stop and remove {}.",
                    R::REMAINS
                )
            });
            return Created::Nothing(explain(&summary, stopped, &saved).into());
        }
        let mut state = wanted.planned;
        // A creation that was begun before continues under its own id.
        *R::id(&mut state) = Value::Known(run_result.id.clone());
        R::update_state(&run_result, &mut state);
        R::complete(&mut state);
        note::<R>(client, &run_result.id, &state, &run_result.shown);
        let private = R::private_state(&run_result, wanted.private, &[&state]);
        Created::Made(Applied { state, private, diags: run_result.warnings })
    }

    async fn update(
        &self,
        client: &Client,
        prior: Object<Self>,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Applied<Self> {
        let Object { state: mut before, private, .. } = prior;
        let id = R::id(&mut before).or_default();
        if R::with_recorded(&wanted.planned, before.clone()) == wanted.planned {
            let (state, private) = (wanted.planned, wanted.private);
            record::<R>(client, &state, &private, &id).await;
            return Applied { state, private, diags: Diagnostics::new() };
        }
        if let Some(error) = R::refusal(&before, &wanted.planned) {
            return Applied { state: before, private, diags: error.into() };
        }
        let run_result = match reach(client, Some(&before), &wanted, &id, context).await {
            Ok(run_result) => run_result,
            Err(unresolved) => {
                return Applied { state: before, private, diags: unresolved.into_error().into() };
            }
        };
        let had_drift = has_drift::<R>(&before);
        let is_recorded = run_result.stopped.is_some()
            && R::differs_only_in_transport(&wanted.planned, &before)
            && R::lacks_hosts(&run_result, &before);
        let (state, private) = if run_result.stopped.is_some() && !is_recorded {
            let mut state = R::with_recorded(&wanted.planned, before);
            R::joined(&mut state, &wanted.planned, run_result.observed.as_ref());
            R::complete(&mut state);
            let private = R::private_state(&run_result, private, &[&state, &wanted.planned]);
            (state, private)
        } else {
            let mut state = wanted.planned;
            R::update_state(&run_result, &mut state);
            R::complete(&mut state);
            note::<R>(client, &id, &state, &run_result.shown);
            let private = R::private_state(&run_result, wanted.private, &[&state]);
            (state, private)
        };
        if is_recorded {
            record::<R>(client, &state, &private, &id).await;
        }

        // A planner is done once it has started a service. Only a check shows whether the service stays up.
        let needs_check = match &run_result.stopped {
            None | Some(Stopped::Refused(_) | Stopped::Host { .. }) => had_drift,
            Some(Stopped::NoEffect { .. } | Stopped::TimedOut { .. }) => true,
            Some(_) => false,
        };
        let health = if needs_check {
            check_after_apply::<R>(client, &state, &private, &id).await
        } else {
            Health::default()
        };
        let summary = format!("The {} is not as planned", R::WHAT);
        let mut diags = run_result.warnings;
        diags.extend(match (&run_result.stopped, still_down(&health)) {
            // Where something had to be repaired as well, that was not done.
            (Some(stopped), _) if is_recorded && !had_drift => Some(recorded_only(stopped)),
            (None | Some(Stopped::NoEffect { .. }), Some(down)) if has_failed_process(&health) => {
                Some(stays_down(&object::<R>(&state), down))
            }
            (Some(stopped), None) => Some(explain(&summary, stopped, R::SAVED)),
            (Some(stopped), Some(down)) => Some(explain(&summary, stopped, R::SAVED).hint(&down)),
            (None, _) => None,
        });
        Applied { state, private, diags }
    }

    async fn delete(
        &self,
        client: &Client,
        object: Object<Self>,
        context: &Context,
    ) -> Deleted<Self> {
        let Object { mut state, private, .. } = object;
        let remains = |state, private, diags| Deleted::Remains(Applied { state, private, diags });
        let id = R::id(&mut state).or_default();
        let ready = match R::ready(client, &state, None, &private, &id) {
            Ok(ready) => ready,
            Err(unresolved) => return remains(state, private, unresolved.into_error().into()),
        };
        let approved = all_may_go::<R>(&[R::LEAVING], Some(&state));
        let run = run(context, approved);
        let run_result = go::<R>(client, ready, Some(&state), None, &BTreeSet::new(), &run).await;
        if let Some(stopped) = &run_result.stopped {
            let summary = format!("The {} was not destroyed", R::WHAT);
            let diag = explain(&summary, stopped, "The state keeps it; destroy again.");
            return remains(state, private, diag.into());
        }
        if let Some(inventory) = &client.inventory {
            inventory.forget(R::NAME, &id);
        }
        Deleted::Gone(R::left(&state, run_result.observed.as_ref()))
    }

    fn identify(
        &self,
        state: &R::Model,
        known: Option<&HostResourceIdentity>,
    ) -> Option<HostResourceIdentity> {
        let hosts = R::hosts(state).filter_map(|it| it.host.known());
        HostResourceIdentity::of(&R::name(state), hosts, known)
    }

    async fn import(
        &self,
        client: &Client,
        key: ImportKey<HostResourceIdentity>,
        _: &Context,
    ) -> Result<Imported<Self>, Diagnostics> {
        let import_target = R::import_target(key)?;
        let record = import_target.record(R::KIND, &R::title(&import_target), client).await?;
        let state = R::restored(&record, &import_target)?;
        let (private, identity) = (R::Private::default(), Some(import_target.identity()));
        let object = Object { state, private, identity };
        Ok(Imported { object, diags: Diagnostics::new() })
    }
}

async fn reach<R: HostResource>(
    client: &Client,
    prior: Option<&R::Model>,
    wanted: &Wanted<OnHosts<R>>,
    id: &str,
    context: &Context,
) -> Result<End<R>, Unresolved> {
    let Wanted { planned, private, config } = wanted;
    let ready = R::ready(client, &R::with_secrets(planned, config), prior, private, id)?;
    let keys = |it| R::hosts(it).map(|it| it.key);
    let awaited = new_members(prior.into_iter().flat_map(keys), keys(planned));
    let run = run(context, R::approved(private, prior, planned));
    let repairs = prior.filter(|it| has_drift::<R>(it)).and_then(|it| R::layer(client, it));
    Ok(go::<R>(client, ready, None, repairs, &awaited, &run).await)
}

fn has_drift<R: HostResource>(state: &R::Model) -> bool {
    R::drift(&mut state.clone()).known().is_none_or(|it| !it.is_empty())
}

/// Locks the hosts and performs one run. The frozen and disabled services of `repairs` are repaired first.
async fn go<R: HostResource>(
    client: &Client,
    ready: Work<R>,
    leaves: Option<&R::Model>,
    repairs: Option<Layer>,
    awaited: &BTreeSet<String>,
    run: &Run,
) -> End<R> {
    let Ready { run_config, layouts, targets, locations, more } = ready;
    let id = R::own(&run_config).id.clone();
    let mut fleet = match locked(client, targets, R::own(&run_config), awaited, run).await {
        Ok(fleet) => fleet,
        Err(stopped) => return End::<R>::nothing(id, stopped),
    };
    if let Some(layer) = repairs {
        let mut repairs = Repairs::new(&mut fleet, &R::own(&run_config).claim, &layer);
        // The planner of the resource may still repair the service, for example by rewriting its unit.
        if let Some(stopped) = converge(&mut repairs, run).await.stopped {
            tracing::warn!(reason = %chain(&stopped), "a service was not resumed or enabled");
        }
    }
    let job = Job { client, run_config, layouts, more, leaves, awaited, run };
    let done = R::work(&mut fleet, job).await;
    let shown = fleet.host_keys();
    fleet.release().await;
    match done {
        Ok(run_result) => RunResult { locations, shown, ..run_result },
        Err(stopped) => End::<R>::nothing(id, stopped),
    }
}

/// Writes what is only recorded to the hosts.
async fn record<R: HostResource>(
    client: &Client,
    state: &R::Model,
    private: &R::Private,
    id: &str,
) {
    if let Ok(ready) = R::ready(client, state, None, private, id) {
        record_only(client, ready.targets, R::own(&ready.run_config)).await;
    }
}

/// The way out when a create finds the object complete on its hosts.
pub(in crate::resources) fn alternative<R: HostResource>(
    stopped: &Stopped,
    planned: &R::Model,
) -> Option<String> {
    let found = R::found_on(stopped)?;
    let host = R::hosts(planned).find(|it| it.key == found)?.host;
    let command = import_command(R::NAME, R::name(planned).known()?, host.known()?);
    let what = R::WHAT;
    Some(format!("If it is this {what} and the state has lost it, import it with {command}."))
}
