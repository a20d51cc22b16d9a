//! The run that puts the previous settings back after an update has made a host worse (ADR 0035).
#![expect(clippy::disallowed_methods, reason = "gives the undo its own time")]

use std::collections::BTreeSet;
use std::time::Duration;

use planner::name::List;
use planner::trial::{Failure, Mode, Regression, Unjudged};
use serde_json::{Map, Value as Json};
use tfplugin::api::{Context, Wanted};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model::{Model, configured};
use tfplugin::path::Path;
use tfplugin::plan::changes;
use tfplugin::value::Datum;
use tokio::time::Instant;

use super::runs::{cluster_lock, run_locked};
use super::{HostResource, OnHosts, ResultOf, is_edited};
use crate::drivers::trial::Trial;
use crate::engine::{ApprovedChanges, Run, Stopped, chain};
use crate::lifecycle::recorded_config::applied;
use crate::provider::Client;
use crate::reports::explain::run;

/// The time that an undo gets even if the update has used up its own.
const LEAST_TIME: Duration = Duration::from_mins(10);

/// The part of an edit that can be undone.
pub(super) struct Edit<R: HostResource> {
    /// The planned state with the previous settings.
    previous: R::Model,
    /// The settings that differ.
    settings: Vec<Path>,
    /// The other attributes that the edit changes. An undo leaves them as they are.
    lasting: Vec<Path>,
    /// The previous values of the settings whose change an earlier apply has postponed on some hosts.
    postponed: Option<Map<String, Json>>,
    pub(super) trial: Trial,
}

impl<R: HostResource> Edit<R> {
    pub(super) fn new(prior: &R::Model, wanted: &Wanted<OnHosts<R>>) -> Self {
        let planned = R::with_secrets(&wanted.planned, &wanted.config);
        let postponed = R::common(&mut wanted.private.clone()).previous_settings.take();
        let previous = R::with_previous_settings(
            &with_settings::<R>(prior.clone(), postponed.as_ref()),
            &planned,
        );
        let settings = differences(&previous, &planned);
        let lasting = differences(
            prior,
            &R::with_previous_settings(prior, &R::with_recorded(prior, planned.clone())),
        );
        let mode = if !settings.is_empty() {
            Mode::Reversible
        } else if postponed.is_some() || is_edited(Some(prior), &R::with_recorded(prior, planned)) {
            Mode::Lasting
        } else {
            Mode::Repair
        };
        Self { previous, settings, lasting, postponed, trial: Trial::new(mode) }
    }

    /// Returns the value of `previous_settings` in the private state after a successful run.
    pub(super) fn settings_to_keep(&self, state: &R::Model) -> Option<Map<String, Json>> {
        if !self.trial.has_postponed_work() || self.trial.state.mode() == Mode::Repair {
            return None;
        }
        let (mut previous, now) = (applied(&self.previous), applied(state));
        previous.retain(|name, value| now.get(name) != Some(value));
        Some(previous)
    }

    /// Returns the state to keep after a failed run. After an undo, it has the previous settings even if an earlier apply has stored
    /// the new ones.
    pub(super) fn state_after_failure(&self, before: R::Model) -> R::Model {
        if self.trial.is_undo() {
            with_settings::<R>(before, self.postponed.as_ref())
        } else {
            before
        }
    }

    /// Returns the warning about the hosts on which the edit could not be tried.
    pub(super) fn warning(&self) -> Option<Diagnostic> {
        Some(unjudged_warning(R::DISPLAY_NAME, self.trial.state.unjudged()?))
    }

    /// Adds the changed settings to the error of an update, which a planner's own rollback cannot name.
    pub(super) fn name_settings(&self, error: Diagnostic) -> Diagnostic {
        if self.settings.is_empty() { error } else { error.hint(&changed(&self.settings)) }
    }

    /// Puts the previous settings back if the run has made a host worse, and returns the error of the update. `result` then describes
    /// the hosts after the undo.
    pub(super) async fn undo(
        &mut self,
        client: &Client,
        prior: &R::Model,
        private: &R::Private,
        result: &mut ResultOf<R>,
        context: &Context,
    ) -> Option<Diagnostic> {
        let Some(Stopped::FailedTrial(failure)) = &result.stopped else { return None };
        let regression = match &**failure {
            Failure::Worse(regression) => regression,
            // No undo would reach that host, and a restart of others would reduce the redundancy further.
            Failure::Silent(host) => {
                let cause = result.unusable.get(host).map(|it| it.cause.as_str());
                return Some(self.name_settings(silence_error(R::DISPLAY_NAME, host, cause)));
            }
        };
        if self.settings.is_empty() {
            return Some(lasting_error(R::DISPLAY_NAME, regression));
        }
        tracing::warn!(%regression, "putting the previous settings back");
        let hosts = self.trial.undo();
        let failure = match R::resolve(client, &self.previous, Some(prior), private, &result.id) {
            Ok(inputs) => {
                let usual = run(context, ApprovedChanges::default());
                let by = usual.by.max(Instant::now() + LEAST_TIME);
                let run = Run { by, lock: cluster_lock::<R>(client, &inputs), ..usual };
                let undone = run_locked::<R>(
                    client,
                    inputs,
                    None,
                    None,
                    &BTreeSet::new(),
                    &run,
                    &mut self.trial,
                )
                .await;
                if undone.observed.is_some() {
                    (result.observed, result.observations, result.warnings) =
                        (undone.observed, undone.observations, undone.warnings);
                }
                undone.stopped.map(|stopped| chain(&stopped))
            }
            Err(unresolved) => Some(unresolved.into_error().detail().to_owned()),
        };
        let error = match failure {
            None => undone_error(R::DISPLAY_NAME, regression, &self.settings, &hosts),
            Some(failure) => {
                failed_undo_error(R::DISPLAY_NAME, regression, &self.settings, &failure)
            }
        };
        Some(with_lasting_part(error, &self.lasting))
    }
}

/// Lists the stored attributes of the configuration that differ.
fn differences<M: Model>(before: &M, after: &M) -> Vec<Path> {
    let attributes = M::attributes();
    let [before, after] = [before, after].map(|model| Datum::Map(model.encode_object()));
    let found = changes(&attributes, &before, &after).into_iter();
    found
        .filter(|it| it.rules.is_configurable() && !it.rules.write_only)
        .map(|it| it.path)
        .collect()
}

/// Adds the part of an edit that an undo does not cover to its error.
pub(crate) fn with_lasting_part(error: Diagnostic, lasting: &[Path]) -> Diagnostic {
    if lasting.is_empty() {
        return error;
    }
    error.hint(&format!(
        "Keep the change of {}: it was not undone, and the hosts may have begun it.",
        quoted(lasting)
    ))
}

/// Returns the state with these values of some of its attributes. Values that this version does not accept leave the state as it is.
fn with_settings<R: HostResource>(
    mut state: R::Model,
    settings: Option<&Map<String, Json>>,
) -> R::Model {
    let Some(settings) = settings else { return state };
    let mut config = applied(&state);
    config.insert("name".to_owned(), R::name(&state).or_default().into());
    config.extend(settings.clone());
    if let Ok(config) = configured::<R::Model>(&config.into()) {
        state = R::with_previous_settings(&config, &state);
    }
    state
}

fn quoted(attributes: &[Path]) -> String {
    let names: Vec<_> = attributes.iter().map(|path| format!("`{path}`")).collect();
    List(&names).to_string()
}

fn changed(settings: &[Path]) -> String {
    format!("The edit changes {}.", quoted(settings))
}

fn observation(regression: &Regression) -> String {
    format!("The host {}.", regression.to_string().trim_end().trim_end_matches('.'))
}

pub(crate) fn undone_error(
    resource: &str,
    regression: &Regression,
    settings: &[Path],
    hosts: &[String],
) -> Diagnostic {
    let error = Diagnostic::error(format!("The change of the {resource} was undone"), observation(regression)).hint(&format!(
        "{} The previous settings are back on {}, where the checks pass again, and the state keeps them. Correct or revert that change, and apply again.",
        changed(settings), List(hosts)
    ));
    match settings {
        [only] => error.at(only.clone()),
        _ => error,
    }
}

pub(crate) fn failed_undo_error(
    resource: &str,
    regression: &Regression,
    settings: &[Path],
    failure: &str,
) -> Diagnostic {
    Diagnostic::error(format!("The change of the {resource} failed, and so did its undo"), observation(regression))
        .hint(&format!("{} The return to the previous settings ended with: {}.", changed(settings), failure.trim_end_matches('.')))
        .hint("The state keeps the previous settings. Look at `terraform-provider-ha status`, revert that change, and apply again.")
}

pub(crate) fn lasting_error(resource: &str, regression: &Regression) -> Diagnostic {
    Diagnostic::error(format!("The change of the {resource} has made a host worse"), observation(regression)).hint(
        "No further working host was changed. The provider does not undo versions, hosts, keys or write-only values by itself. Repair the host or revert the edit, and apply again.",
    )
}

pub(crate) fn silence_error(resource: &str, host: &str, cause: Option<&str>) -> Diagnostic {
    let cause = cause.map(|it| format!(": {}", it.trim_end_matches('.'))).unwrap_or_default();
    let detail = format!("The host {}{cause}.", Failure::Silent(host.to_owned()));
    Diagnostic::error(format!("A changed host of the {resource} does not answer"), detail).hint(&format!(
        "The change goes to no further working host until {host} has passed its checks. Apply again once it answers. Otherwise revert the edit, or replace that host."
    ))
}

pub(crate) fn unjudged_warning(resource: &str, unjudged: &Unjudged) -> Diagnostic {
    let Unjudged { hosts, check, cause } = unjudged;
    let detail = format!(
        "No host passed the check that {check} before the change. It still fails on {}: {}.",
        List(&Vec::from_iter(hosts)),
        cause.trim_end_matches('.')
    );
    Diagnostic::warning(format!("The change of the {resource} could not be tried"), detail)
}
