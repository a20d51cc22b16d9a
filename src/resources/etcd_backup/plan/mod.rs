//! Validation and plan of `ha_etcd_backup`, which contact no host.

pub(super) mod steps;

use planner::Kind;
use planner::backup::Step;
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::path::Path;

use super::model::{EtcdBackupModel, hosts};
use super::{EtcdBackup, cluster_change_error, spec, unfit_keys_error};
use crate::attributes::hosts::{check_connections, is_machine_known};
use crate::engine::plan_lines;
use crate::lifecycle::host_resource::forecast::expected_failure;
use crate::lifecycle::host_resource::forecast::spare_lost_hosts;
use crate::lifecycle::host_resource::{
    Describes as _, OnHosts, Plans, approve_for_all_hosts, check_create_timeout,
};
use crate::provider::{Client, Unresolved};

impl Plans for EtcdBackup {
    /// Skips the validation of the hosts, which the etcd cluster resource performs.
    fn validate(config: &EtcdBackupModel) -> Diagnostics {
        Self::check(config)
    }

    fn check(config: &EtcdBackupModel) -> Diagnostics {
        spec::check(config)
    }

    fn plan(client: &Client, change: &mut Planning<OnHosts<Self>>) -> Diagnostics {
        let planned = &change.planned;
        let at = Path::root("cluster").attribute("hosts");
        let mut found = spec::check(planned);
        found.extend(check_connections(&at, Self::hosts(planned), client));
        let prior = change.prior.as_ref().map(|it| &it.state);
        found.extend(cluster_change_error(prior, planned));
        found.extend(check_create_timeout::<Self>(prior, &planned.timeouts));
        if found.has_errors() {
            return found;
        }
        let store = planned.store.known();
        let store = store.map(|it| client.object_store(it, &Path::root("store")));
        match store {
            Some(Ok(store)) => found.extend(unfit_keys_error(&store)),
            Some(Err(Unresolved::Invalid(error))) => found.push(error),
            Some(Err(_)) | None => {}
        }
        if found.has_errors() {
            return found;
        }
        // The steps must not depend on the provider block, which may be unknown until the apply.
        let has_unknown = planned.cluster.known().is_none_or(|it| it.hosts.is_unknown())
            || hosts(planned).any(|(_, it)| !is_machine_known(&it.host));
        if has_unknown {
            change.private.common.approved = approve_for_all_hosts::<Self>(&[Kind::Remove], prior);
            return found;
        }
        let step_plan = steps::step_plan(prior, planned, &change.private.common.findings);
        found.extend(step_plan.refusal.iter().map(spec::explain));
        if let Some(prior) = prior.filter(|_| !found.has_errors()) {
            let refusal = steps::expected_refusal(prior, planned, &change.private);
            found.extend(expected_failure::<Self>(
                prior,
                planned,
                refusal.as_ref().map(spec::explain),
            ));
        }
        change.private.common.approved = step_plan.approved;
        change.steps = plan_lines(&step_plan.steps);
        let is_cleanup = |step: &Step| matches!(step, Step::Decommission { .. });
        spare_lost_hosts::<Self, _>(change, &step_plan.steps, is_cleanup);
        found
    }
}
