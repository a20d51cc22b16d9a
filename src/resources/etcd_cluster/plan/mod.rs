//! Validation and plan of `ha_etcd_cluster`. Only its preview may contact a host.

pub(super) mod clients;
pub(super) mod consistency;
pub(crate) mod doomed;
pub(super) mod forecast;
pub(super) mod moves;
mod purge;
pub(super) mod quota;
pub(super) mod replacement;
pub(super) mod step_text;
pub(super) mod steps;

use planner::Kind;
use planner::artifacts::Project;
use planner::etcd::Warning;
use planner::etcd::warnings;
use tfplugin::api::{Context, Planning};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::{EtcdClusterModel, complete};
use super::{EtcdCluster, restore, spec};
use crate::attributes::ca_settings::Known;
use crate::attributes::hosts::check_connections;
use crate::attributes::programs::warn_of_unverified_download;
use crate::lifecycle::fleet::combined_warning;
use crate::lifecycle::host_resource::forecast::{expected_failure, unchanged_hosts};
use crate::lifecycle::host_resource::{
    Describes as _, OnHosts, Plans, approve_for_all_hosts, check_create_timeout, is_edited,
};
use crate::provider::Client;

impl Plans for EtcdCluster {
    fn check(config: &EtcdClusterModel) -> Diagnostics {
        let mut found = restore::check(config);
        found.extend(config.cas().check());
        found.extend(spec::desired(config).and_then(Result::err).unwrap_or_default());
        found
    }

    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let planned = &mut change.planned;
        let before = change.prior.as_ref().map(|it| &it.state);
        let adopted = restore::adopt(before, planned, &change.private);
        if adopted.is_some() || restore::raises_generation(before, planned) != Some(false) {
            (planned.cluster_id, planned.ca_certificate) = (Value::Unknown, Value::Unknown);
        }
        let mut cas = planned.plan_cas(
            before,
            &change.private.common.findings,
            Known::Observed(&change.private.cas),
        );
        complete(planned);
        let mut found = check_connections(&Path::root("members"), Self::hosts(planned), client);
        found.extend(std::mem::take(&mut cas.errors));
        found.extend(planned.verify_ca(before, &cas));
        found.extend(check_create_timeout::<Self>(before, &planned.timeouts));
        found.extend(replacement::check(before, planned, &change.private));
        found.extend(restore::check_generation(before, planned, &change.private));
        let version = before.map(|it| &it.version);
        found.extend(warn_of_unverified_download(client, Project::Etcd, version, &planned.version));
        let desired = match spec::desired(planned) {
            None => {
                change.private.common.approved =
                    approve_for_all_hosts::<Self>(&[Kind::Remove, Kind::MoveAside], before);
                found.extend(steps::early_refusal(before, planned).iter().map(spec::explain));
                if restore::raises_generation(before, planned) != Some(true) {
                    found.extend(purge::warn_of_unlisted(before, planned, &[]));
                }
                return found;
            }
            Some(Err(errors)) => {
                found.extend(errors);
                return found;
            }
            Some(Ok(desired)) => desired,
        };
        let prior = change.prior.as_ref().map(|it| &it.state);
        if let Some((steps, errors)) =
            restore::plan(client, prior, planned, &desired, &mut change.private)
        {
            found.extend(errors);
            cas.approve(&mut change.private.common.approved);
            change.steps = steps.into_iter().chain(cas.steps()).collect();
            return found;
        }
        let expected = replacement::expected(prior, planned, &change.private);
        let step_plan = steps::step_plan(prior, planned, &desired, &expected);
        // Report no refusal if the plan changes nothing.
        if prior != Some(&*planned) {
            found.extend(step_plan.refusal.iter().map(spec::explain));
        }
        if is_edited(prior, planned) {
            let size_before = prior.map_or(0, |it| Self::hosts(it).count());
            found.extend(combined_warning(
                "Reduced fault tolerance of the etcd cluster",
                warnings(&desired, &step_plan.observed)
                    .into_iter()
                    .filter(|it| *it != Warning::EvenSize(size_before)),
            ));
        }
        if let Some(prior) = prior.filter(|_| !found.has_errors()) {
            let refusal =
                forecast::refusal((prior, planned), &desired, &expected, step_plan.observed);
            let unreachable = unchanged_hosts::<Self>(prior, planned, &expected.common.unreachable);
            let error =
                refusal.as_ref().map(spec::explain).or_else(|| cas.blocked_by(&unreachable));
            found.extend(expected_failure::<Self>(prior, planned, error));
        }
        found.extend(purge::warn_of_unlisted(prior, planned, &step_plan.steps));
        change.private.common.approved = step_plan.approved;
        cas.approve(&mut change.private.common.approved);
        let steps =
            step_text::describe(&step_plan.steps, prior, planned, &desired, &change.private);
        change.steps = adopted.into_iter().chain(steps).chain(cas.steps()).collect();
        if !change.private.consistency.evidence.dispute.is_empty() {
            change.steps =
                vec!["stop before any change: the members have different data".to_owned()];
        }
        found
    }

    async fn preview(
        client: &Client,
        change: &Planning<OnHosts<Self>>,
        _: &Context,
    ) -> Diagnostics {
        let mut found = restore::preview(client, change).await;
        if !found.has_errors() {
            found.extend(Box::pin(consistency::preview(client, change)).await);
        }
        if !found.has_errors() {
            found.extend(Box::pin(clients::preview(client, change)).await);
            found.extend(Box::pin(quota::preview(client, change)).await);
        }
        found
    }
}
