//! The drift of one node: the differences from the desired state that its observation shows.

use planner::control_plane::{Component, Phase, StoredBundle};
use planner::health::{About, Finding};
use planner::host::Owner;

use crate::drivers::ca_rotation::unfinished;
use crate::drivers::control_plane::observe::host_facts::FileDifference;
use crate::drivers::control_plane::{HostLayout, HostObservation, RunConfig};

impl HostObservation {
    /// Returns the findings of this host, except those for certificates.
    pub(crate) fn drift(&self, layout: &HostLayout, run_config: &RunConfig) -> Vec<Finding> {
        let name = &layout.name;
        if !self.facts.owner.is_us() {
            return vec![Finding::not_owned(name, &self.facts.owner, "the control plane")];
        }
        let mut found: Vec<_> =
            self.unmanaged().map(|it| Finding::on(name, it)).into_iter().collect();
        for component in Component::ALL.iter().copied() {
            let (part, unit) = (self.facts.part(component), layout.unit(component));
            let (wanted, difference) =
                (run_config.desired.version, self.differences.get(&component));
            if let Some((runs, called)) = self.mislabeled.get(&component) {
                found.push(Finding::on(
                    name,
                    format!("{unit} runs version {runs} instead of {called}"),
                ));
            } else if let Some(newer) = part.on_disk.map(|it| it.version).filter(|it| wanted < *it)
            {
                found.push(Finding::on(
                    name,
                    format!("{unit} has version {newer} instead of {wanted}"),
                ));
            } else if let Some(deviation) = self.launched[&component].deviation() {
                found.push(Finding::on(name, deviation.finding(&unit)));
            } else if difference == Some(&FileDifference::UnfinishedApply) {
                found.push(Finding::on(
                    name,
                    format!("{unit} has settings from an unfinished apply"),
                ));
            } else if difference == Some(&FileDifference::Edit) {
                found.push(Finding::on(name, format!("{unit} or a file that it reads was edited")));
            } else if part.running.is_some_and(|it| !it.is_current) {
                found.push(Finding::on(name, format!("{unit} runs with outdated settings")));
            } else if component == Component::ApiServer
                && self.facts.lacks_members(&run_config.desired, name)
            {
                found.push(Finding::on(
                    name,
                    format!("{unit} runs with too few of etcd's current members"),
                ));
            } else if component == Component::ApiServer && self.proxy.is_unit_due {
                found
                    .push(Finding::on(name, format!("{unit} is not set up to use the etcd proxy")));
            } else if difference.is_some() {
                found.push(Finding::on(
                    name,
                    format!("{unit} was written by an earlier provider version"),
                ));
            }
        }
        found.extend(self.pin_drift.iter().map(|it| Finding::on(name, it)));
        if self.facts.keys.is_none() {
            found.push(Finding::on(name, "keys of the control plane are missing"));
        }
        if self.facts.stores_plaintext {
            found.push(Finding::on(name, format!("{} stores Secrets unencrypted; an apply reverts the file, restarts the API server and re-encrypts all Secrets",
                layout.encryption())));
        }
        let of_keys = |text| Finding::on(name, text).about(About::Bundle);
        match self.facts.rotation.next(&run_config.desired) {
            Some(Phase::Rewrite) => found.push(of_keys("Secrets must be encrypted again")),
            Some(_) => found.push(of_keys("a rotation of keys is not finished")),
            None => {}
        }
        let is_sealed = match self.facts.bundle {
            StoredBundle::Absent => run_config.desired.recipients.is_empty(),
            StoredBundle::Stale | StoredBundle::Earlier(_) => false,
            StoredBundle::Current(_) => true,
        };
        // A bundle cannot be sealed while keys are missing.
        if !is_sealed && self.facts.keys.is_some() {
            found.push(of_keys("its recovery bundle is not up to date"));
        }
        found.extend((!self.ca_rotation.is_finished).then(|| unfinished(name)));
        found.extend(self.proxy.drift(layout).map(|it| Finding::on(name, it)));
        found.extend(self.renewal.drift().map(|it| Finding::on(name, it)));
        if !matches!(self.facts.owner, Owner::Ours { is_current: true }) {
            found.push(Finding::on(name, "the provider's record on the host is outdated"));
        }
        found
    }
}
