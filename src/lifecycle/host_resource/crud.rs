//! The Terraform operations of a resource on hosts: create, read, update, delete and import.

use std::collections::BTreeMap;

use planner::health::Health;
use tfplugin::api::{
    Applied, Context, Created, Deleted, ImportKey, Imported, Object, Planning, Read, Resource,
    Wanted,
};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Value;

use super::destroy::{REMAINS_IN_STATE, destroy};
use super::forecast::{self, has_drift, needs_no_run};
use super::private::{forget_refresh, repair_steps};
use super::refresh::{
    check_after_apply, display_name, has_failed_process, refresh, update_inventory,
};
use super::runs::apply_plan;
use super::undo::Edit;
use super::{
    HostResource, ResultOf, is_edited, protects, records, relocation, replacement, unfinished,
};
use crate::drivers::random_id;
use crate::drivers::trial::Trial;
use crate::engine::FleetKey;
use crate::engine::Stopped;
use crate::lifecycle::fleet::{untested_connection_warning, update_host_records};
use crate::lifecycle::import::{HostResourceIdentity, import_command};
use crate::lifecycle::migrations;
use crate::provider::host_key_pins::Locations;
use crate::provider::{Client, Ha};
use crate::reports::explain::explain;
use crate::reports::health::{excuse_disks, stays_down, still_down, without_effect};
use crate::reports::unusable_hosts::{UnusableHosts, skipped, with_causes};

/// The adapter that implements Terraform's [`Resource`] for a [`HostResource`].
pub(crate) struct OnHosts<R>(pub(crate) R);

impl<R: HostResource> Resource for OnHosts<R> {
    const NAME: &'static str = R::NAME;
    const LISTS_RESTARTS: bool = true;
    type Provider = Ha;
    type Model = R::Model;
    type Identity = HostResourceIdentity;
    type Private = R::Private;

    fn title(model: &R::Model) -> Option<String> {
        Some(format!("{:?}", R::full_name(model).known()?))
    }

    fn validate(&self, config: &R::Model) -> Diagnostics {
        R::validate(config)
    }

    async fn plan(
        &self,
        client: &Client,
        change: &mut Planning<Self>,
        context: &Context,
    ) -> Diagnostics {
        let relocated = relocation::assume(change);
        let drift = change.prior.as_mut().map(|it| R::drift(&mut it.state).or_default());
        let common = R::common(&mut change.private);
        common.findings = migrations::findings(&common.findings, &drift.unwrap_or_default());
        let findings = common.findings.clone();
        if let Some(prior) = &change.prior {
            // An apply treats a suspended host as unreachable, unless it removes or replaces that host.
            let staying =
                forecast::unchanged_hosts::<R>(&prior.state, &change.planned, &common.suspended);
            common.unreachable.extend(staying);
        }

        let mut found = R::plan(client, change);
        found.extend(super::record_size::check(&change.planned));
        if let Some(doubtful) = relocated {
            doubtful.approve::<R>(&mut change.private);
        }
        if !found.has_errors() {
            found.extend(R::preview(client, change, context).await);
        }
        let prior = change.prior.as_ref().map(|it| &it.state);
        let zones = forecast::of_zones::<R>(&change.planned);
        if zones != prior.and_then(forecast::of_zones::<R>) {
            found.extend(zones);
        }
        if prior.is_none() {
            R::common(&mut change.private).needed_hosts =
                replacement::needed_hosts::<R>(&change.planned);
            let protected = forecast::of_protected_object::<R>(client, &change.planned);
            let existing = || {
                forecast::of_existing_object::<R>(client, &change.planned)
                    .filter(|_| !context.is_replacement())
            };
            found.extend(protected.or_else(existing));
        }
        if context.is_replacement() && !found.has_errors() {
            found.extend(Box::pin(replacement::check_plan::<R>(client, &change.planned)).await);
        }
        let Some(prior) = prior.filter(|it| **it != change.planned) else { return found };
        found.extend(forecast::of_obstacles::<R>(prior, &change.planned, &findings));
        if needs_no_run::<R>(prior, &change.planned) {
            // An update of state-only attributes starts no run, whatever the last refresh found.
            change.steps.clear();
        } else if change.steps.is_empty() && !is_edited(Some(prior), &change.planned) {
            change.steps = repair_steps::<R>(prior, &findings);
        }
        found
    }

    fn protects(&self, object: &Object<Self>) -> Diagnostics {
        let mut found = protects::<R>(&object.state);
        found.extend(forecast::of_destroy::<R>(
            &object.state,
            R::common(&mut object.private.clone()),
        ));
        found
    }

    async fn read(&self, client: &Client, object: Object<Self>, context: &Context) -> Read<Self> {
        refresh::<R>(client, object.state, object.private, context).await
    }

    async fn create(
        &self,
        client: &Client,
        mut wanted: Wanted<Self>,
        context: &Context,
    ) -> Created<Self> {
        R::common(&mut wanted.private).needed_hosts.clear();
        let summary = format!("The {} was not created", R::DISPLAY_NAME);
        let id = match random_id() {
            Ok(id) => id,
            Err(reason) => return Created::Nothing(Diagnostic::error(summary, reason).into()),
        };
        let run_result =
            match apply_plan(client, None, &wanted, &id, &mut Trial::default(), context).await {
                Ok(run_result) => run_result,
                Err(unresolved) => return Created::Nothing(unresolved.into_error().into()),
            };
        if let Some(stopped) = &run_result.stopped {
            let saved = alternative::<R>(stopped, &wanted.planned)
                .unwrap_or_else(|| leftovers::<R>(client, &run_result));
            let error = explain(&summary, stopped, &run_result.unusable, &saved);
            // The warnings would name the same hosts again, as if they had a part of the resource.
            let is_repeated = is_untouched::<R>(&run_result) && !run_result.unusable.is_empty();
            let mut diags = if is_repeated { Diagnostics::new() } else { run_result.warnings };
            diags.push(error);
            return Created::Nothing(diags);
        }
        let mut state = wanted.planned;
        // A create that resumes an interrupted one keeps the ID that is already on the hosts.
        *R::id(&mut state) = Value::Known(run_result.id.clone());
        R::update_state(&run_result, &mut state);
        R::fill_computed(&mut state);
        update_inventory::<R>(client, &run_result.id, &state, &run_result.shown);
        let private = R::private_state(&run_result, wanted.private, &[&state]);
        let mut diags = run_result.warnings;
        diags.extend(skipped(
            &display_name::<R>(&state),
            &run_result.unusable,
            former(&run_result.locations),
            &client.reported,
        ));
        Created::Made(Applied { state, private, diags })
    }

    async fn update(
        &self,
        client: &Client,
        prior: Object<Self>,
        mut wanted: Wanted<Self>,
        context: &Context,
    ) -> Applied<Self> {
        let Object { state: mut before, private, .. } = prior;
        let id = R::id(&mut before).or_default();
        let start = match Box::pin(relocation::verify(client, &before, &mut wanted, &id)).await {
            Ok(start) => start,
            Err(error) => return Applied { state: before, private, diags: error.into() },
        };
        if needs_no_run::<R>(&before, &wanted.planned) {
            let (state, private) = (wanted.planned, wanted.private);
            update_records::<R>(client, &state, &private, &id).await;
            update_inventory::<R>(client, &id, &state, &BTreeMap::new());
            return Applied { state, private, diags: Diagnostics::new() };
        }
        let mut edit = Edit::<R>::new(&start, &wanted);
        let mut run_result =
            match apply_plan(client, Some(&start), &wanted, &id, &mut edit.trial, context).await {
                Ok(run_result) => run_result,
                Err(unresolved) => {
                    return Applied {
                        state: before,
                        private,
                        diags: unresolved.into_error().into(),
                    };
                }
            };
        let undone =
            Box::pin(edit.undo(client, &start, &wanted.private, &mut run_result, context)).await;
        let had_drift = has_drift::<R>(&before);
        let is_recorded = run_result.stopped.is_some()
            && R::differs_only_in_transport(&wanted.planned, &before)
            && R::stopped_by_unreachable_hosts(&run_result, &before);
        let (state, private) = if run_result.stopped.is_some() && !is_recorded {
            let mut state = R::with_recorded(&wanted.planned, edit.state_after_failure(before));
            R::update_hosts(&mut state, &wanted.planned, run_result.observed.as_ref());
            R::fill_computed(&mut state);
            run_result.keep_pins_of(R::hosts(&state));
            let private = R::private_state(&run_result, private, &[&state, &wanted.planned]);
            (state, private)
        } else {
            let mut state = wanted.planned;
            R::update_state(&run_result, &mut state);
            R::fill_computed(&mut state);
            update_inventory::<R>(client, &id, &state, &run_result.shown);
            let mut private = R::private_state(&run_result, wanted.private, &[&state]);
            forget_refresh::<R>(&mut private, &state, &run_result);
            if run_result.stopped.is_none() {
                R::common(&mut private).previous_settings = edit.settings_to_keep(&state);
            }
            (state, private)
        };
        if is_recorded {
            update_records::<R>(client, &state, &private, &id).await;
        }

        if let Some(error) = undone {
            run_result.warnings.push(error);
            return Applied { state, private, diags: run_result.warnings };
        }

        // A planner is done once it has started a service. Only a check shows whether the service stays up.
        let needs_check = match &run_result.stopped {
            None | Some(Stopped::Refused(_) | Stopped::Host { .. }) => had_drift,
            Some(Stopped::NoEffect { .. } | Stopped::TimedOut { .. }) => true,
            Some(_) => false,
        };
        let mut health = if needs_check {
            check_after_apply::<R>(client, &state, &private, &id).await
        } else {
            Health::default()
        };
        // A host with a full disk can be checked, but not changed. Its services fail the apply no more than those of a dead host.
        health.problems.retain(|problem| !run_result.unusable.contains_key(&problem.host));
        let (mut diags, unusable) = (run_result.warnings, &run_result.unusable);
        if run_result.stopped.is_none() {
            diags.extend(skipped(
                &display_name::<R>(&state),
                unusable,
                former(&run_result.locations),
                &client.reported,
            ));
            diags.extend(edit.warning());
            diags.extend(excuse_disks(&display_name::<R>(&state), &mut health));
        }
        diags.extend(match &run_result.stopped {
            // With drift, the update must fail instead, because the drift was not repaired.
            Some(stopped) if is_recorded && !had_drift => {
                Some(untested_connection_warning(stopped, unusable))
            }
            stopped => update_error(&edit, &state, stopped.as_ref(), unusable, &health),
        });
        Applied { state, private, diags }
    }

    async fn delete(
        &self,
        client: &Client,
        mut object: Object<Self>,
        context: &Context,
    ) -> Deleted<Self> {
        let needed = std::mem::take(&mut R::common(&mut object.private).needed_hosts);
        if let Some(error) =
            Box::pin(replacement::check_delete::<R>(client, &object.state, &needed)).await
        {
            let Object { state, private, .. } = object;
            return Deleted::Remains(Applied { state, private, diags: error.into() });
        }
        let warnings = if protects::<R>(&object.state).has_errors() {
            Diagnostics::new()
        } else {
            Box::pin(R::before_destroy(client, &object, context)).await
        };
        let mut deleted = destroy::<R>(client, object, REMAINS_IN_STATE, context).await;
        let (Deleted::Gone(diags) | Deleted::Remains(Applied { diags, .. })) = &mut deleted;
        diags.extend(warnings);
        deleted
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
        let record = import_target.record(R::KIND, &import_target.record_name(), client).await?;
        let state = R::state_from_record(&record)?;
        let (private, identity) = (R::Private::default(), Some(import_target.identity()));
        let object = Object { state, private, identity };
        let diags = records::compare_with_others::<R>(client, &object, &record).await;
        Ok(Imported { object, diags })
    }
}

/// Lists the hosts of a run that are no longer configured.
fn former(locations: &Locations) -> impl Iterator<Item = &FleetKey> {
    locations.keys().filter(|key| key.is_former())
}

/// Returns the error of an update that has stopped early, or whose services do not stay up.
fn update_error<R: HostResource>(
    edit: &Edit<R>,
    state: &R::Model,
    stopped: Option<&Stopped>,
    unusable: &UnusableHosts,
    health: &Health,
) -> Option<Diagnostic> {
    let summary = format!("The update of the {} did not complete", R::DISPLAY_NAME);
    let incomplete = |stopped| explain(&summary, stopped, unusable, R::PARTIAL_STATE_HINT);
    match (stopped, still_down(health)) {
        (None, Some(down)) if has_failed_process(health) => {
            Some(stays_down(&display_name::<R>(state), down))
        }
        // The step may concern a new host, which the check does not cover yet.
        (Some(Stopped::NoEffect { step, .. }), Some(down)) if has_failed_process(health) => {
            Some(without_effect(
                with_causes(stays_down(&display_name::<R>(state), down), None, unusable),
                step,
            ))
        }
        (Some(stopped), None) => Some(edit.name_settings(incomplete(stopped))),
        (Some(stopped), Some(down)) => Some(incomplete(stopped).hint(&down)),
        (None, _) => None,
    }
}

/// Writes changes of state-only attributes to the records on the hosts. Failures are ignored.
async fn update_records<R: HostResource>(
    client: &Client,
    state: &R::Model,
    private: &R::Private,
    id: &str,
) {
    if let Ok(inputs) = R::resolve(client, state, None, private, id) {
        update_host_records(client, inputs.targets, R::owner(&inputs.run_config)).await;
    }
}

/// Returns true if the run has performed no step, and has found no files or services of the resource on any host.
fn is_untouched<R: HostResource>(run_result: &ResultOf<R>) -> bool {
    !run_result.has_acted && !run_result.observations.values().any(R::is_set_up)
}

/// Tells the user what a create that stopped early has left on the hosts.
fn leftovers<R: HostResource>(client: &Client, run_result: &ResultOf<R>) -> String {
    if is_untouched::<R>(run_result) {
        return "This apply has not set up anything on the hosts.".to_owned();
    }
    format!(
        "The resource is not in the Terraform state. Its progress is recorded on the hosts, and the next apply continues from there. {}",
        unfinished::how_to_abandon::<R>(client, &run_result.id)
    )
}

/// Returns a hint with the import command, if a create stopped because the resource already exists on a host.
pub(crate) fn alternative<R: HostResource>(
    stopped: &Stopped,
    planned: &R::Model,
) -> Option<String> {
    let found = R::existing_host(stopped)?;
    let host = R::hosts(planned).find(|it| it.key == found)?.host;
    let command = import_command(R::NAME, R::name(planned).known()?, host.known()?);
    let what = R::DISPLAY_NAME;
    Some(format!(
        "If this is the same {what} and it is only missing from the Terraform state, import it with {command}."
    ))
}
