//! How an object on hosts is created, changed, destroyed and found again, and what is kept of that.

use std::collections::BTreeSet;

use tfplugin::api::{
    Applied, Context, Created, Deleted, ImportKey, Imported, Object, Planning, Read, Resource,
    Wanted,
};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Value;

use super::{End, HostResource, Job, Work, all_may_go, protects};
use crate::actions::random_id;
use crate::engine::{Run, Stopped};
use crate::resources::fleet::{
    Ready, RunResult, fleet, locked, new_members, record_only, recorded_only,
};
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

    async fn read(&self, client: &Client, object: Object<Self>, _: &Context) -> Read<Self> {
        let Object { mut state, mut private, .. } = object;
        let id = R::id(&mut state).or_default();
        let diags = match R::ready(client, &state, None, &private, &id) {
            Ok(mut ready) => {
                let targets = std::mem::take(&mut ready.targets);
                let fleet = fleet(client, targets, R::own(&ready.run_config));
                R::observe(&fleet, ready, &mut state, &mut private).await
            }
            Err(Unresolved::Unknown(unknown)) => unknown.warning().into(),
            Err(Unresolved::Invalid(error)) => return Read::Failed(error.into()),
        };
        Read::Present(Applied { state, private, diags })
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
        if let Some(inventory) = &client.inventory {
            inventory.keep(R::NAME, &run_result.id, &state, &run_result.shown);
        }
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
        let mut diags = run_result.warnings.clone();
        let is_recorded = run_result.stopped.is_some()
            && R::differs_only_in_transport(&wanted.planned, &before)
            && R::lacks_hosts(&run_result, &before);
        if let Some(stopped) = &run_result.stopped {
            // Where something had to be repaired as well, that was not done.
            let is_well = is_recorded && R::drift(&before).known().is_some_and(Vec::is_empty);
            let summary = format!("The {} is not as planned", R::WHAT);
            diags.push(if is_well {
                recorded_only(stopped)
            } else {
                explain(&summary, stopped, R::SAVED)
            });
            if !is_recorded {
                let mut state = R::with_recorded(&wanted.planned, before);
                R::joined(&mut state, &wanted.planned, run_result.observed.as_ref());
                R::complete(&mut state);
                let private = R::private_state(&run_result, private, &[&state, &wanted.planned]);
                return Applied { state, private, diags };
            }
        }
        let mut state = wanted.planned;
        R::update_state(&run_result, &mut state);
        R::complete(&mut state);
        if let Some(inventory) = &client.inventory {
            inventory.keep(R::NAME, &id, &state, &run_result.shown);
        }
        let private = R::private_state(&run_result, wanted.private, &[&state]);
        if is_recorded {
            record::<R>(client, &state, &private, &id).await;
        }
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
        let run_result = go::<R>(client, ready, Some(&state), &BTreeSet::new(), &run).await;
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
    Ok(go::<R>(client, ready, None, &awaited, &run).await)
}

/// One run, over hosts that are locked as long as it takes.
async fn go<R: HostResource>(
    client: &Client,
    ready: Work<R>,
    leaves: Option<&R::Model>,
    awaited: &BTreeSet<String>,
    run: &Run,
) -> End<R> {
    let Ready { run_config, layouts, targets, locations, more } = ready;
    let id = R::own(&run_config).id.clone();
    let mut fleet = match locked(client, targets, R::own(&run_config), awaited, run).await {
        Ok(fleet) => fleet,
        Err(stopped) => return End::<R>::nothing(id, stopped),
    };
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
