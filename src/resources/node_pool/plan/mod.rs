//! Validation and plan of `ha_node_pool`. Only its preview may contact a host.

mod edits;
pub(super) mod other_pools;
pub(super) mod steps;

use planner::artifacts::Project;
use planner::node_pool::Action;
use tfplugin::api::{Context, Planning};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;

use super::NodePool;
use super::model::{NodePoolModel, runtime};
use super::spec::checks;
use crate::attributes::hosts::check_connections;
use crate::attributes::programs::warn_of_unverified_download;
use crate::engine::{End, plan_lines};
use crate::lifecycle::host_resource::forecast::expected_failure;
use crate::lifecycle::host_resource::forecast::spare_lost_hosts;
use crate::lifecycle::host_resource::{Describes as _, OnHosts, Plans, check_create_timeout};
use crate::provider::Client;
use crate::reports::explain::refused;

impl Plans for NodePool {
    fn check(config: &NodePoolModel) -> Diagnostics {
        checks::check(config)
    }

    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let prior = change.prior.as_ref().map(|it| &it.state);
        if change.config.api_proxy.is_null() {
            change.planned.api_proxy = change.planned.default_api_proxy(prior);
        }
        if change.config.default_containerd_version.is_null() {
            change.planned.default_containerd_version =
                change.planned.plan_default_containerd(prior);
        }
        let planned = &change.planned;
        let mut errors = check_connections(&Path::root("nodes"), Self::hosts(planned), client);
        errors.extend(check_create_timeout::<Self>(prior, &planned.timeouts));
        let cluster = |it: &NodePoolModel| it.control_plane.or_default().name.into_known();
        if let Some((was, is)) =
            prior.and_then(cluster).zip(cluster(planned)).filter(|it| it.0 != it.1)
        {
            let why = format!(
                "The nodes belong to the control plane {was}, but `control_plane` now names {is}. Destroy the pool, and create it again."
            );
            let title = "A node pool cannot move to another control plane";
            errors.push(refused(title, Some(Path::root("control_plane")), why));
        }
        let [was, is] = [prior, Some(planned)]
            .map(|it| it.map(|it| it.container_runtime.or_default()).unwrap_or_default());
        errors.extend(runtime::check_new_mirrors(&was, &is));
        errors.extend(runtime::check_top_level_keys(&was, &is));
        errors.extend(checks::check_new_cloud_taint(prior, planned));
        let download = warn_of_unverified_download(
            client,
            Project::Containerd,
            Some(&was.version),
            &is.version,
        );
        errors
            .extend(download.map(|it| it.at(Path::root("container_runtime").attribute("version"))));
        let mut steps = Vec::new();
        if let Some(plan) = steps::step_plan(prior, planned, &change.private.needs) {
            change.steps = plan_lines(&plan.steps);
            if plan.end == End::TooLong {
                change.steps.push("continue in the same way with the remaining nodes".to_owned());
            }
            errors.extend(
                plan.end.refusal().map(|it| refused(it.title(), Some(Path::root("nodes")), &it)),
            );
            steps = plan.steps;
        }
        if let Some(prior) = prior.filter(|_| !errors.has_errors()) {
            let error = steps::expected_error(prior, planned, &change.private);
            errors.extend(expected_failure::<Self>(prior, planned, error));
        }
        spare_lost_hosts::<Self, _>(change, &steps, |step| step.action == Action::Clean);
        errors
    }

    async fn preview(
        client: &Client,
        change: &Planning<OnHosts<Self>>,
        context: &Context,
    ) -> Diagnostics {
        let (mut found, edits) = tokio::join!(
            Box::pin(other_pools::check(client, change, context)),
            Box::pin(edits::warnings(client, change))
        );
        found.extend(edits.into_iter().flatten());
        found
    }
}
