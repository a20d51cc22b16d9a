//! Warnings about an apply that will stop, as far as the last refresh shows.
//!
//! A plan predicts the steps twice. With all hosts answering, a refusal follows from the configuration and is an error. With the hosts
//! as the refresh found them, it is a warning: a host may only be rebooting, and an earlier resource of the apply may remove the cause.

use std::collections::BTreeSet;

use planner::Step;
use planner::health::{About, Findings};
use planner::name::List;
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostic;

use super::diagnostics::IF_RENAMED;
use super::instances::lost_hosts;
use super::refresh::display_name;
use super::{CommonPrivate, HostResource, OnHosts, protects};
use crate::provider::Client;
use crate::provider::host_key_pins::location_of;
use crate::provider::inventory::Known;
use crate::provider::protected_objects::Placement;
use crate::provider::reported_facts::Fact;
use crate::reports::zones;

/// The end of the title of each warning.
pub(crate) const EXPECTED_FAILURE: &str = "the apply is expected to fail";

/// Returns true if `planned` differs from `prior` at most in state-only attributes.
pub(super) fn needs_no_run<R: HostResource>(prior: &R::Model, planned: &R::Model) -> bool {
    R::with_recorded(planned, prior.clone()) == *planned
}

pub(super) fn has_drift<R: HostResource>(state: &R::Model) -> bool {
    R::drift(&mut state.clone()).known().is_none_or(|it| !it.is_empty())
}

/// Returns the keys in `planned` of the hosts that have these `keys` in `prior`. A host whose settings change is left out, because what
/// the refresh found there may no longer hold: it may answer with the new settings, or be another machine.
pub(crate) fn unchanged_hosts<R: HostResource>(
    prior: &R::Model,
    planned: &R::Model,
    keys: &BTreeSet<String>,
) -> BTreeSet<String> {
    let hosts: Vec<_> =
        R::hosts(prior).filter(|it| keys.contains(it.key)).map(|it| it.host).collect();
    R::hosts(planned).filter(|it| hosts.contains(&it.host)).map(|it| it.key.to_owned()).collect()
}

/// Turns the error with which an update would stop into a warning. Returns `None` if the update needs no host.
pub(crate) fn expected_failure<R: HostResource>(
    prior: &R::Model,
    planned: &R::Model,
    error: Option<Diagnostic>,
) -> Option<Diagnostic> {
    let only_saves = || R::differs_only_in_transport(planned, prior) && !has_drift::<R>(prior);
    let error = error.filter(|_| !needs_no_run::<R>(prior, planned) && !only_saves())?;
    Some(failure_warning(&display_name::<R>(prior), &error))
}

pub(crate) fn failure_warning(object: &str, error: &Diagnostic) -> Diagnostic {
    let detail = format!("{}: {}", error.summary(), error.detail());
    Diagnostic::warning(format!("{object}: {EXPECTED_FAILURE}"), detail)
        .at(error.path().clone())
        .hint("This follows from what the refresh has found. The apply checks again, and continues if the cause is gone by then, as after a reboot.")
}

/// Returns the warning for the findings that bar an update, on hosts that the plan keeps.
pub(super) fn of_obstacles<R: HostResource>(
    prior: &R::Model,
    planned: &R::Model,
    findings: &Findings,
) -> Option<Diagnostic> {
    let is_kept =
        |key: &String| !unchanged_hosts::<R>(prior, planned, &[key.clone()].into()).is_empty();
    let obstacles = findings
        .0
        .iter()
        .filter(|it| it.about == About::Obstacle && it.host.as_ref().is_some_and(is_kept));
    let obstacles: Vec<_> = obstacles.map(ToString::to_string).collect();
    expected_failure::<R>(
        prior,
        planned,
        (!obstacles.is_empty()).then(|| obstacles_error(&obstacles)),
    )
}

pub(crate) fn obstacles_error(obstacles: &[String]) -> Diagnostic {
    let detail = format!(
        "{}. Correct that, or take the host out of the configuration.",
        obstacles.join("; ")
    );
    Diagnostic::error("A host cannot be changed", detail)
}

/// Returns the warning for hosts that are placed so that the loss of one zone is fatal.
pub(super) fn of_zones<R: HostResource>(planned: &R::Model) -> Option<Diagnostic> {
    let zones = zones::zones(R::hosts(planned).map(|entry| (entry.key, entry.host)));
    Some(zones::warning(&display_name::<R>(planned), &zones.risk(R::asset(planned)?)?))
}

/// Remembers a refreshed object if it is protected from deletion.
pub(super) fn note_protection<R: HostResource>(client: &Client, state: &R::Model) {
    if protects::<R>(state).has_errors() {
        client.protected.add(placements::<R>(state));
    }
}

/// Returns the warning for the creation of an object that exists and is protected, as when it is tainted.
pub(super) fn of_protected_object<R: HostResource>(
    client: &Client,
    planned: &R::Model,
) -> Option<Diagnostic> {
    let is_replaced = client.protected.has_any(&placements::<R>(planned));
    is_replaced.then(|| protected_object_warning(&display_name::<R>(planned)))
}

pub(crate) fn protected_object_warning(object: &str) -> Diagnostic {
    let detail = "This plan creates a resource that exists and has `deletion_protection`. The provider will refuse to destroy the \
        existing one.";
    Diagnostic::warning(format!("{object}: {EXPECTED_FAILURE}"), detail).hint(IF_RENAMED).hint(
        "If it is tainted, run `terraform untaint`. If you do want to replace it, then set `deletion_protection = false`, apply, and \
        replace it in another apply.",
    )
}

/// Returns the warning for the creation of an etcd cluster or a control plane that this machine knows on the same hosts.
pub(super) fn of_existing_object<R: HostResource>(
    client: &Client,
    planned: &R::Model,
) -> Option<Diagnostic> {
    R::DESTROY_CONSEQUENCE?;
    let name = R::name(planned).into_known()?;
    let addresses: Vec<_> =
        R::hosts(planned).filter_map(|it| it.host.known()?.address.known()).collect();
    let is_same = |known: &Known| {
        let shares_host =
            known.hosts().any(|(_, address)| addresses.iter().any(|it| *it == address));
        known.resource == R::NAME && known.name() == name && shares_host
    };
    let exists = client.inventory.as_ref()?.all().ok()?.iter().any(is_same);
    (exists && client.reported.is_new(Fact::Exists(name)))
        .then(|| existing_object_warning(&display_name::<R>(planned)))
}

pub(crate) fn existing_object_warning(object: &str) -> Diagnostic {
    let detail =
        "This plan creates the cluster, but this machine has seen one of that name on these hosts.";
    Diagnostic::warning(format!("{object} may exist already"), detail)
        .hint(IF_RENAMED)
        .hint("If the state is lost, import the cluster. If it no longer exists, `terraform-provider-ha forget` ends this warning.")
}

/// Changes the plan's steps for the hosts in `lost_hosts` that did not answer the refresh: they are only dropped. `is_cleanup` selects
/// the steps that would have to run on such a host.
pub(crate) fn spare_lost_hosts<R: HostResource, S: Step>(
    change: &mut Planning<OnHosts<R>>,
    steps: &[S],
    is_cleanup: impl Fn(&S) -> bool,
) {
    let prior = change.prior.as_ref().map(|it| &it.state);
    let lost =
        &lost_hosts::<R>(prior, &change.planned) & &R::common(&mut change.private).unreachable;
    let mut dropped = BTreeSet::new();
    for step in steps
        .iter()
        .filter(|it| is_cleanup(it) && it.hosts().iter().all(|host| lost.contains(*host)))
    {
        let Some(position) = change.steps.iter().position(|line| *line == step.to_string()) else {
            continue;
        };
        if dropped.insert(step.hosts()) {
            change.steps[position] =
                format!("drop {} without a clean-up: the machine is lost", List(&step.hosts()));
        } else {
            change.steps.remove(position);
        }
    }
}

fn placements<R: HostResource>(model: &R::Model) -> BTreeSet<Placement> {
    let hosts = R::hosts(model).filter_map(|it| it.host.known());
    let placement =
        |host| Placement { object: display_name::<R>(model), location: location_of(host) };
    hosts.map(placement).collect()
}

/// Returns the warning for a destroy that will stop at hosts which do not answer.
pub(super) fn of_destroy<R: HostResource>(
    state: &R::Model,
    common: &CommonPrivate,
) -> Option<Diagnostic> {
    let awaited = Vec::from_iter(&common.unreachable - &lost_hosts::<R>(None, state));
    (!awaited.is_empty())
        .then(|| failure_warning(&display_name::<R>(state), &destroy_error(&awaited)))
}

pub(crate) fn destroy_error(hosts: &[String]) -> Diagnostic {
    let detail = format!(
        "{} cannot be checked. Restore the connection. If a machine is gone for good, add its name to `lost_hosts`, apply, and then destroy.",
        List(hosts)
    );
    Diagnostic::error("Unreachable hosts block the destroy", detail)
}
