//! The plan's check that a resource survives the machines that Terraform destroys before the provider runs.

use std::collections::BTreeSet;

use planner::name::List;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use super::HostResource;
use super::instances::{doomed_machines, leaving_machines};

/// The number of hosts that a resource can lose, and the hosts that had failed at the last refresh.
#[derive(Default)]
pub(crate) struct Tolerance {
    pub(crate) failures: usize,
    /// The hosts that were observed to hold nothing that the resource needs.
    pub(crate) empty: BTreeSet<String>,
    pub(crate) unreachable: BTreeSet<String>,
    pub(crate) unhealthy: BTreeSet<String>,
    /// The attribute `lost_hosts`. It counts only for hosts that are unreachable.
    pub(crate) lost_hosts: BTreeSet<String>,
    /// The hosts that a killed apply has added without saving them in the state, and whose machines are assumed to be gone.
    pub(crate) unrecorded: BTreeSet<String>,
}

impl Tolerance {
    /// The advice for a refused plan that does not really destroy the machines.
    pub(crate) const HINT: &str = "If the old machines are already gone, name them in `lost_hosts`. If they keep running, remove only `instance_id` from their entries and apply, then make this change. If they keep running and have no `instance_id`, set `deletion_protection = false` together with this change, and remove that line after the apply.";

    /// Returns a sentence that names the failing hosts, if the plan lets Terraform destroy more machines than the resource tolerates.
    ///
    /// The result depends only on the last refresh and on [`doomed_machines`], so the plan during the apply accepts whatever the first
    /// plan has accepted.
    pub(crate) fn excess<R: HostResource>(
        &self,
        prior: &R::Model,
        planned: &R::Model,
    ) -> Option<String> {
        let gone = &doomed_machines::<R>(prior, planned) | &self.unrecorded;
        let at_risk: Vec<_> = gone.iter().filter(|it| !self.is_lost(it)).collect();
        // After an interrupted apply, the new machine has a known ID, and the refresh rejects its host key.
        let is_replaced_already = |key: &&String| {
            let host = R::hosts(planned).find(|it| it.key == *key).and_then(|it| it.host.known());
            self.unreachable.contains(*key) && host.is_some_and(|it| it.instance_id.is_known())
        };
        // A refusal would save nothing, and would block the repair of the other hosts.
        if at_risk.len() <= self.failures && at_risk.iter().all(is_replaced_already) {
            return None;
        }
        let others = self.other_failed::<R>(prior, &gone);
        if gone.len() + others.len() <= self.failures {
            return None;
        }
        let also = if others.is_empty() {
            String::new()
        } else {
            format!(" The last refresh also found {} unhealthy or unreachable.", List(&others))
        };
        Some(format!(
            "Terraform may destroy the machines of {} before the provider runs, because their entries are removed, their `host.instance_id` changes, or their ID or address is not known yet.{also}",
            List(&gone.iter().collect::<Vec<_>>())
        ))
    }

    /// Warns of the leaving machines that have no `instance_id`, if the resource would not survive their destruction. `harm` names
    /// the consequence: "etcd loses its quorum".
    pub(crate) fn warn_of_leaving<R: HostResource>(
        &self,
        prior: &R::Model,
        planned: &R::Model,
        harm: &str,
    ) -> Option<Diagnostic> {
        let doomed = doomed_machines::<R>(prior, planned);
        let leaving = &leaving_machines::<R>(prior, planned) - &doomed;
        let needed: Vec<_> = leaving.iter().filter(|it| !self.is_lost(it)).collect();
        let all = &doomed | &leaving;
        if needed.is_empty()
            || all.len() + self.other_failed::<R>(prior, &all).len() <= self.failures
        {
            return None;
        }
        let summary = format!("Machines that leave the {} must keep running", R::DISPLAY_NAME);
        let detail = format!(
            "The current machines of {} must keep running until this apply has finished. Otherwise {harm}.",
            List(&needed)
        );
        Some(Diagnostic::warning(summary, detail).at(Path::root(R::HOSTS_ATTRIBUTE)).hint(
            "If this plan also destroys these machines, do not apply it: Terraform destroys them first. Set `host.instance_id`, so that a plan can check this.",
        ))
    }

    /// Returns true if the host is known to hold nothing. A host that is merely off may still have the last copy of the data.
    fn is_lost(&self, key: &str) -> bool {
        self.empty.contains(key) || self.unreachable.contains(key) && self.lost_hosts.contains(key)
    }

    /// Returns the hosts outside `counted` that had failed at the last refresh.
    fn other_failed<R: HostResource>(
        &self,
        prior: &R::Model,
        counted: &BTreeSet<String>,
    ) -> Vec<String> {
        let failed = [&self.empty, &self.unreachable, &self.unhealthy];
        R::hosts(prior)
            .map(|it| it.key.to_owned())
            .filter(|key| !counted.contains(key) && failed.iter().any(|it| it.contains(key)))
            .collect()
    }
}
