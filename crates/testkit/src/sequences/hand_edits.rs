//! Units that somebody edits and restarts by hand, before any step of a sequence.

use super::operator::Operator;
use super::step::Pick;
use super::{Resource, System};
use crate::Rng;

/// The value of each setting that is added by hand.
const VALUE: &str = "by-hand";

const UNITS: [(Resource, &str); 4] = [
    (Resource::Etcd, "etcd-prod.service"),
    (Resource::ControlPlane, "kube-apiserver-prod.service"),
    (Resource::ControlPlane, "kube-controller-manager-prod.service"),
    (Resource::ControlPlane, "kube-scheduler-prod.service"),
];

/// A flag or a variable that is added to one unit.
#[derive(Clone, Copy, Debug)]
pub(super) struct HandEdit {
    unit: (Resource, &'static str),
    host: Pick,
    setting: &'static str,
}

impl HandEdit {
    /// Draws an edit for one step in four.
    pub(super) fn random(rng: &mut Rng) -> Option<Self> {
        let (unit, host) = (UNITS[rng.below(UNITS.len())], Pick::random(rng));
        let setting = if rng.one_in(2) { "--log-file" } else { "GODEBUG" };
        rng.one_in(4).then_some(Self { unit, host, setting })
    }
}

impl<S: System> Operator<S> {
    /// Edits a unit and restarts its service. Returns false if the service does not run.
    pub(super) fn edit_by_hand(&mut self, edit: HandEdit) -> bool {
        let HandEdit { unit: (resource, unit), host, setting } = edit;
        let machine = host.among(self.config.hosts(resource).values().copied()).unwrap();
        let is_done = self.system.restart_with(machine, unit, setting, VALUE);
        self.log.extend(is_done.then(|| format!("  by hand: {setting} for {unit} on {machine:?}")));
        is_done
    }

    /// Fails if a service still runs with a setting that was added by hand. Resources that `target` leaves out are not checked.
    pub(super) fn check_hand_edits(&self, target: Option<Resource>) -> Result<(), String> {
        for (resource, unit) in UNITS.into_iter().filter(|it| it.0.is_included_in(target)) {
            for (key, machine) in self.config.hosts(resource) {
                if self.system.started_with(*machine, VALUE).iter().any(|it| it == unit) {
                    return Err(format!("{unit} on {key} still runs with an edit"));
                }
            }
        }
        Ok(())
    }
}
