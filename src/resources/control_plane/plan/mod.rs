//! Validation and plan of `ha_control_plane`. Only its preview may contact a host.

pub(super) mod ca_users;
pub(super) mod forecast;
pub(super) mod key_advice;
pub(super) mod postponement;
pub(super) mod recovery;
mod replacement;
mod steps;
pub(super) mod upgrade;

use planner::Kind;
use planner::artifacts::Project;
use planner::control_plane::{Refusal, postponed, warnings};
use planner::control_plane::{Step, Warning};
use tfplugin::api::{Context, Planning};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::{
    ControlPlaneModel, authentication, complete, load_balancer, migration, service_endpoints,
    serving, webhooks,
};
use super::spec::{documents, options, shared_ca};
use super::{ControlPlane, check_change, spec};
use crate::attributes::ca_settings::Known;
use crate::attributes::hosts::check_connections;
use crate::attributes::programs::warn_of_unverified_download;
use crate::lifecycle::fleet::combined_warning;
use crate::lifecycle::host_resource::forecast::spare_lost_hosts;
use crate::lifecycle::host_resource::forecast::{expected_failure, unchanged_hosts};
use crate::lifecycle::host_resource::{
    Describes as _, OnHosts, Plans, approve_for_all_hosts, check_create_timeout, is_edited,
};
use crate::provider::Client;

impl Plans for ControlPlane {
    fn check(config: &ControlPlaneModel) -> Diagnostics {
        let mut found = options::check(config);
        found.extend(documents::unknown_fields(config));
        found.extend(webhooks::check(config));
        found.extend(serving::check(config));
        found.extend(service_endpoints::check(config));
        found.extend(migration::check(config));
        found.extend(config.cas().check());
        found.extend(spec::desired(config).and_then(Result::err).unwrap_or_default());
        found
    }

    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let prior = change.prior.as_ref().map(|it| &it.state);
        let is_route_open = change.config.service_endpoints.is_null()
            && service_endpoints::plan_default(prior, &mut change.planned);
        let found = Self::plan_with_route(client, change);
        // The steps are the same with either route.
        if is_route_open {
            change.planned.service_endpoints = Value::Unknown;
        }
        found
    }

    async fn preview(
        client: &Client,
        change: &Planning<OnHosts<Self>>,
        _: &Context,
    ) -> Diagnostics {
        let mut found = Box::pin(upgrade::preview(client, change)).await;
        found.extend(migration::preview(client, change).await);
        found.extend(Box::pin(ca_users::preview(client, change)).await);
        found.extend(Box::pin(load_balancer::preview(client, change)).await);
        found
    }
}

impl ControlPlane {
    fn plan_with_route(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let common = &change.private.common;
        change.private.unreachable.extend(&common.suspended & &common.unreachable);
        let planned = &mut change.planned;
        let prior = change.prior.as_ref().map(|it| &it.state);
        let is_lost =
            prior.is_some_and(|it| recovery::is_lost(client, it, planned, &change.private));
        let recovers = recovery::is_expected(client, prior, planned, is_lost);
        recovery::plan_cas(planned, is_lost && recovers);
        let known = if recovers { Known::Recovered } else { Known::Observed(&change.private.cas) };
        let findings = &change.private.common.findings;
        let mut cas = planned.plan_cas(prior, findings, known);
        recovery::plan_bundle(prior, planned, is_lost || cas.changes_keys, findings);
        complete(planned);
        upgrade::plan(prior, planned);
        super::model::cluster::plan(prior, planned, is_lost);
        let mut found = check_connections(&Path::root("nodes"), Self::hosts(planned), client);
        found.extend(key_advice::require_recipients(&change.config, prior.is_some()));
        found
            .extend(prior.map(|it| check_change(it, planned, &change.private)).unwrap_or_default());
        found.extend(replacement::check(client, prior, planned, &change.private));
        found.extend(
            super::spec::ranges::check_new(planned).filter(|_| prior.is_none() && !recovers),
        );
        found.extend(std::mem::take(&mut cas.errors));
        found.extend(planned.verify_ca(prior, &cas));
        found.extend(check_create_timeout::<Self>(prior, &planned.timeouts));
        found.extend(check_settings(client, prior, planned, is_lost));
        if let Some(error) = upgrade::Change::of(prior, planned).and_then(|it| it.error()) {
            found.push(spec::explain(&Refusal::Version(error)));
            return found;
        }
        change.private.departing = postponement::departing(prior, planned);
        let desired = match spec::desired(planned) {
            None => {
                change.private.common.approved =
                    approve_for_all_hosts::<Self>(&[Kind::Remove], prior);
                return found;
            }
            Some(Err(errors)) => {
                found.extend(errors);
                return found;
            }
            Some(Ok(desired)) => desired,
        };
        found.extend(super::spec::ranges::check_masks(&desired));
        if prior.is_none() || is_lost {
            found.extend(recovery::check(client, planned, prior, &desired));
        }
        found.extend(postponement::check_departures(planned, &change.private));
        let step_plan =
            steps::step_plan(prior, planned, &desired, (is_lost, recovers), &change.private);
        let is_protected = planned.deletion_protection.known() != Some(&false);
        let refusal = step_plan.refusal.iter();
        found.extend(refusal.map(|it| spec::explain_early(it, is_protected)));
        if is_edited(prior, planned) {
            let keeps_paths = prior.is_some_and(|it| it.anonymous_paths == planned.anonymous_paths);
            found.extend(combined_warning(
                "Reduced fault tolerance of the control plane",
                warnings(&desired, &step_plan.observed)
                    .into_iter()
                    .filter(|it| *it != Warning::NoReadyz || !keeps_paths),
            ));
        }
        if let Some(prior) = prior.filter(|_| !found.has_errors() && step_plan.refusal.is_none()) {
            let refusal =
                forecast::refusal(prior, planned, &change.private, step_plan.observed.clone());
            let unreachable = unchanged_hosts::<Self>(prior, planned, &change.private.unreachable);
            let error =
                refusal.as_ref().map(spec::explain).or_else(|| cas.blocked_by(&unreachable));
            found.extend(expected_failure::<Self>(prior, planned, error));
        }
        change.private.common.approved = step_plan.approved;
        cas.approve(&mut change.private.common.approved);
        change.steps =
            steps::describe(prior, planned, &desired, &step_plan.observed, &step_plan.steps);
        let end = postponement::after(&desired, &step_plan.observed, &step_plan.steps);
        let mut left = postponed(&desired, &end);
        if left.is_none() && cas.steps().next().is_some() {
            change.steps.extend(cas.steps());
            left = postponement::of_ca_phase(&desired, end).filter(|_| prior.is_some() && !is_lost);
        }
        // A restore leaves etcd's CA unknown, and with it the need for restarts. The apply warns if it does postpone them.
        let is_certain = !planned.etcd.or_default().ca_certificate.is_unknown()
            || prior.is_none_or(|it| {
                it.etcd.or_default().generation == planned.etcd.or_default().generation
            });
        match left {
            Some(left) if !is_certain && left.removals.is_empty() => {}
            Some(left) => found.push(postponement::warning(&left)),
            None => change.steps.extend(steps::retired_cas(prior, planned, &change.private)),
        }
        let changes_cas = cas.steps().next().is_some();
        let snapshot = steps::snapshot(&desired, &step_plan.steps, changes_cas, &change.private);
        change.steps.extend(snapshot.filter(|_| prior.is_some()));
        spare_lost_hosts::<Self, _>(change, &step_plan.steps, |step| {
            matches!(step, Step::Decommission { .. })
        });
        found
    }
}

/// Returns the errors and the advice about single settings.
fn check_settings(
    client: &Client,
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
    is_lost: bool,
) -> Diagnostics {
    let mut found = Diagnostics::new();
    let version = prior.map(|it| &it.version);
    found.extend(warn_of_unverified_download(
        client,
        Project::Kubernetes,
        version,
        &planned.version,
    ));
    found.extend(options::check(planned));
    found.extend(shared_ca::check(prior, planned, is_lost));
    found.extend(authentication::check_admin_group(&planned.authentication));
    found.extend(without_renewal(prior, planned));
    found.extend(prior.and_then(|prior| key_advice::after_rotation(prior, planned)));
    found.extend(upgrade::warnings(prior, planned));
    found
}

/// Warns if the plan switches the renewal service off, because that service also hands over the controllers' leases.
pub(super) fn without_renewal(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
) -> Option<Diagnostic> {
    let is_off = |model: &ControlPlaneModel| {
        model.certificates.known().and_then(|it| it.auto_renew.known()) == Some(&false)
    };
    (is_off(planned) && !prior.is_some_and(is_off)).then(|| {
        let summary = "`auto_renew = false` also ends the handover of the controllers' leases";
        let detail = "The service that renews the certificates also frees the leases of the controller manager and the scheduler when they exit, when their API server fails, and when their host shuts down. Without it, the controllers then pause until their leases expire, for about 17 s.";
        Diagnostic::warning(summary, detail)
            .at(Path::root("certificates").attribute("auto_renew"))
            .hint("To keep the handover, remove `auto_renew = false`.")
    })
}
