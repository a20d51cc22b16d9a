//! The effects of steps on the simulated fleet, and the invariants that steps must not violate.

use super::world::{Conf, World, key_of};
use crate::control_plane::*;
use crate::host::{Certificates, Owner};
use crate::name::Name;

/// The extent to which a step takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The step completed.
    Whole,
    /// The step affected only its first host, or stopped a process without starting it again.
    Half,
    /// Nothing happened.
    Nothing,
}

impl World {
    /// Performs the step to the extent of `outcome`. Returns an error if the step would violate an invariant.
    pub(super) fn perform(&mut self, step: &Step, outcome: Outcome) -> Result<(), String> {
        self.judge(step).map_err(|fault| format!("{fault}, by: {step}"))?;
        // The run remembers a rollback whether or not it succeeds.
        if let Step::Rollback { host, .. } = step {
            self.failed.insert(key_of(host));
        }
        if outcome == Outcome::Nothing {
            return Ok(());
        }
        let is_whole = outcome == Outcome::Whole;
        let hosts = |world: &Self, hosts: &[Name]| -> Vec<usize> {
            let count = if is_whole { hosts.len() } else { 1 };
            let ats = hosts.iter().take(count).map(|it| world.at(it));
            ats.filter(|it| world.is_visible(*it)).collect()
        };
        match step {
            Step::TakeOwnership { hosts: names } => {
                for at in hosts(self, names) {
                    self.machines[at].facts.owner = Owner::Unfinished;
                }
            }
            Step::CleanUp { hosts: names } | Step::Reset { hosts: names } => {
                for at in hosts(self, names) {
                    self.clean(at);
                }
            }
            Step::ShareKeyring { .. } | Step::RotateKeys { .. } => unreachable!("no spec rotates"),
            Step::FollowRestore { .. } | Step::UpdateEtcdBundle { .. } => unreachable!("no etcd"),
            Step::UpdateProxy { .. } => unreachable!("every spec has the direct route"),
            Step::Recover { .. }
            | Step::RecordMinor { .. }
            | Step::StoreBundle { .. }
            | Step::ForgetBundle { .. } => self.keep(step, hosts),
            Step::IssueCertificates { hosts: names } => {
                let keys = self.keys();
                for at in hosts(self, names) {
                    let facts = &mut self.machines[at].facts;
                    facts.certificates = Certificates::Good;
                    facts.keys.get_or_insert_with(|| keys.clone());
                }
            }
            Step::InstallRelease { hosts: names, version } => {
                for at in hosts(self, names) {
                    self.machines[at].facts.installed.insert(*version);
                }
            }
            Step::Prepare { hosts: names, version } => {
                for at in hosts(self, names) {
                    self.put(at, Component::ALL, *version);
                }
            }
            Step::Rewrite { hosts: names } => {
                for at in hosts(self, names) {
                    self.put(at, Component::ALL, self.version);
                }
            }
            Step::Begin { hosts: names } => {
                for at in hosts(self, names) {
                    self.note_start(at);
                    self.start(at, Component::ApiServer);
                }
            }
            Step::Join { hosts: names } => {
                for at in hosts(self, names) {
                    self.note_start(at);
                    if is_whole {
                        self.start(at, Component::ApiServer);
                    }
                }
            }
            Step::BindAdmins { .. } => self.has_admins = true,
            Step::Start { hosts: names, components } => {
                for at in hosts(self, names) {
                    for component in components {
                        // A running process is not restarted.
                        if self.machines[at].processes[*component as usize].running.is_none() {
                            self.start(at, *component);
                        }
                    }
                }
            }
            Step::Confirm { hosts: names, .. } => {
                for at in hosts(self, names) {
                    self.machines[at].before = None;
                }
            }
            Step::Record { hosts: names } => {
                for at in hosts(self, names) {
                    self.machines[at].facts.owner = Owner::Ours { is_current: true };
                }
            }
            Step::Restart { .. } | Step::Reconfigure { .. } | Step::Rollback { .. } => {
                self.restart(step, is_whole);
            }
            Step::Decommission { host, .. } => {
                let at = self.former_at(key_of(host));
                if self.is_visible(at) {
                    self.clean(at);
                }
            }
            Step::Destroy { .. } => return Err("no user asked to destroy".to_owned()),
        }
        Ok(())
    }

    fn note_start(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let minors = &mut machine.facts.minors;
        minors.recorded = minors.recorded.max(machine.processes[0].on_disk.map(|it| it.minor));
        machine.facts.is_begun = true;
    }

    fn put(&mut self, at: usize, components: &[Component], version: Version) {
        for component in components {
            let conf = self.conf(*component, version);
            let process = &mut self.machines[at].processes[*component as usize];
            (process.on_disk, process.has_unit) = (Some(conf), true);
        }
    }

    fn restart(&mut self, step: &Step, is_whole: bool) {
        let (host, components) = match step {
            Step::Restart { host, component } => (host, vec![*component]),
            Step::Reconfigure { host, components, .. } => (host, components.clone()),
            Step::Rollback { host, .. } => (host, Component::ALL.to_vec()),
            _ => return,
        };
        let at = self.at(host);
        if !self.is_visible(at) {
            return;
        }
        if let Step::Reconfigure { version, .. } = step {
            let machine = &mut self.machines[at];
            let on_disk = machine.processes.map(|it| it.on_disk);
            machine.before = machine.before.or(Some(on_disk));
            self.put(at, &components, *version);
        }
        let before = self.machines[at].before;
        for component in components {
            self.stop(at, component);
            if let (Step::Rollback { .. }, Some(before)) = (step, before) {
                let process = &mut self.machines[at].processes[component as usize];
                process.on_disk = before[component as usize];
            }
            if is_whole {
                self.start(at, component);
            }
        }
        if matches!(step, Step::Rollback { .. }) && is_whole {
            self.machines[at].before = None;
        }
    }

    /// Checks that the step is safe now, even at its worst moment.
    fn judge(&self, step: &Step) -> Result<(), String> {
        let ensure =
            |is_fine: bool, fault: &str| if is_fine { Ok(()) } else { Err(fault.to_owned()) };
        match step {
            Step::Begin { hosts } => {
                let all = self.locations.values().all(|at| self.is_visible(*at));
                ensure(all, "starts for the first time while a host is unreachable")?;
                let is_first = !self.is_known || self.recovery.is_some() && !self.has_keys();
                ensure(is_first, "starts for the first time twice")?;
                let is_theirs =
                    |at: usize| self.data.is_some() && self.data != self.machines[at].facts.keys;
                ensure(!hosts.iter().any(|it| is_theirs(self.at(it))), "takes foreign data over")
            }
            Step::IssueCertificates { .. } => {
                let visible = |at: &usize| self.is_visible(*at) && self.is_ours(*at);
                let all = || 0..self.machines.len();
                let has = |at: &usize| self.machines[*at].facts.keys.is_some();
                let is_begun = |at: &usize| has(at) && self.machines[*at].facts.is_begun;
                let is_new = !all().any(|at| visible(&at) && has(&at));
                ensure(!is_new || !all().any(|at| is_begun(&at)), "makes keys next to others")
            }
            Step::Reset { hosts } => {
                let has_keys = |it: &Name| self.machines[self.at(it)].facts.keys.is_some();
                ensure(!hosts.iter().any(has_keys), "moves keys aside")
            }
            Step::Recover { .. } => ensure(!self.has_keys(), "recovers next to keys"),
            Step::CleanUp { hosts } => {
                let is_begun = |it: &Name| self.machines[self.at(it)].facts.is_begun;
                ensure(!hosts.iter().any(is_begun), "discards what was started")
            }
            Step::Restart { host, component } => self.may_stop(self.at(host), &[*component]),
            Step::Reconfigure { host, components, version } => {
                let at = self.at(host);
                let machine = &self.machines[at];
                ensure(machine.facts.installed.contains(version), "has no program")?;
                self.may_stop(at, components)?;
                self.fits(at, components, *version)?;
                if components.contains(&Component::ApiServer) && self.is_whole() {
                    self.may_serve_as(self.desired.minor_of(*version), at)?;
                    let is_ahead = |it: &Component| {
                        let running = machine.processes[*it as usize].running;
                        !components.contains(it) && running.is_some_and(|it| *version < it.version)
                    };
                    ensure(
                        !Component::ALL.iter().any(is_ahead),
                        "goes back before its controllers",
                    )?;
                }
                Ok(())
            }
            Step::Rollback { host, version } => {
                let at = self.at(host);
                let before = self.machines[at].before.and_then(|it| it[0]);
                ensure(before.is_some_and(|it| it.version == *version), "puts back to nothing")?;
                self.may_stop(at, &[Component::ApiServer])?;
                self.fits(at, Component::ALL, *version)
            }
            Step::Rewrite { hosts } => {
                let is_updated = |at: usize, component: Component| {
                    let running = self.machines[at].processes[component as usize].running;
                    let wanted = self.conf(component, self.version);
                    running.is_none_or(|it| Conf { members: wanted.members, ..it } == wanted)
                };
                let is_safe = |it| Component::ALL.iter().all(|c| is_updated(self.at(it), *c));
                ensure(hosts.iter().all(is_safe), "writes settings that cannot be rolled back")
            }
            Step::Join { .. } => {
                let mut others = self.locations.values();
                let is_away = |it: &usize| {
                    self.is_visible(*it)
                        && self.machines[*it].facts.is_begun
                        && !self.serves(*it, Component::ApiServer)
                };
                ensure(!others.any(is_away), "joins while another is away")
            }
            Step::Decommission { host, .. } => {
                let at = self.former_at(key_of(host));
                ensure(!self.is_wanted(at), "stops a node that is wanted")?;
                ensure(!self.restarts_alone(), "leaves the only server to restart alone")?;
                let has_keys = |at: &usize| self.machines[*at].facts.keys == self.data;
                ensure(self.locations.values().any(has_keys), "wipes the last keys")?;
                self.may_stop(at, Component::ALL)
            }
            _ => Ok(()),
        }
    }

    /// Returns true if only one node remains and its API server still has to restart with the desired settings.
    fn restarts_alone(&self) -> bool {
        let lags = |at: &usize| self.is_visible(*at) && self.lags(*at, Component::ApiServer);
        self.locations.len() == 1 && self.is_whole() && self.locations.values().any(lags)
    }

    /// Returns true if any fully created node has keys, even an unreachable one.
    fn has_keys(&self) -> bool {
        let has = |it: &(u8, usize)| {
            let facts = &self.machines[it.1].facts;
            matches!(facts.owner, Owner::Ours { .. }) && facts.keys.is_some()
        };
        self.past.iter().any(has)
    }

    /// Checks that these components may stop: another API server must be ready, no other may be down, and the leases must be held.
    /// With three or more nodes, two others must serve behind the load balancers.
    fn may_stop(&self, at: usize, components: &[Component]) -> Result<(), String> {
        // No client uses the control plane before its creation has finished.
        let is_alone = self.locations.len() == 1 && self.is_wanted(at);
        if is_alone || !self.is_whole() {
            return Ok(());
        }
        let mut others = self.locations.values().filter(|it| **it != at);
        let server = Component::ApiServer;
        if components.contains(&server) && self.serves(at, server) {
            if !others.clone().any(|it| self.serves(*it, server)) {
                return Err("stops the last API server".to_owned());
            }
            let is_away = |it: &usize| {
                self.is_visible(*it)
                    && self.machines[*it].facts.is_begun
                    && !self.serves(*it, server)
            };
            if others.any(is_away) {
                return Err("stops a second API server".to_owned());
            }
            let remaining = self.behind_balancers().filter(|it| *it != at).count();
            if 3 <= self.locations.len() && remaining < 2 {
                return Err("leaves fewer than two servers behind the load balancers".to_owned());
            }
        }
        for (which, component) in
            [Component::ControllerManager, Component::Scheduler].into_iter().enumerate()
        {
            let is_active = components.contains(&component) && self.serves(at, component);
            if is_active && self.leaders[which].is_none() {
                return Err(format!("stops a {component} while no component leads"));
            }
        }
        Ok(())
    }

    /// Returns true if the state or a record shows that the creation has finished, and no recovery is pending.
    fn is_whole(&self) -> bool {
        if self.recovery.is_some() && !self.has_keys() {
            return false;
        }
        let is_done = |at: usize| matches!(self.machines[at].facts.owner, Owner::Ours { .. });
        self.is_known || (0..self.machines.len()).any(is_done)
    }

    /// Checks that the API server on a machine may act as this minor version: it must not go back, and the other nodes must know.
    fn may_serve_as(&self, minor: u16, at: usize) -> Result<(), String> {
        if self.machines[at].processes[0].running.is_some_and(|it| minor < it.minor) {
            return Err("acts as an earlier minor version".to_owned());
        }
        let nodes = self.locations.values().filter(|it| self.is_visible(**it));
        let mut recorded = nodes.filter_map(|it| self.machines[*it].facts.minors.recorded);
        if recorded.any(|it| it < minor) {
            return Err("acts as a minor version that a node has not recorded".to_owned());
        }
        Ok(())
    }

    /// Checks the version skew that would result from the step.
    fn fits(&self, at: usize, components: &[Component], version: Version) -> Result<(), String> {
        if !self.is_whole() {
            return Ok(());
        }
        let server = |at: usize| self.machines[at].processes[0].running.map(|it| it.version);
        let own =
            if components.contains(&Component::ApiServer) { Some(version) } else { server(at) };
        let others =
            self.locations.values().filter(|it| **it != at && self.machines[**it].has_power);
        let mut minors: Vec<_> = others.filter_map(|it| server(*it)).collect();
        minors.extend(own);
        let minors: Vec<_> = minors.iter().map(|it| it.minor).collect();
        if let (Some(low), Some(high)) = (minors.iter().min(), minors.iter().max())
            && low + 1 < *high
        {
            return Err("runs API servers that are two minors apart".to_owned());
        }
        let is_later = own.is_some_and(|it| it < version);
        let is_controller = components.iter().any(|it| *it != Component::ApiServer);
        if is_later && is_controller {
            return Err("runs a controller that is later than its API server".to_owned());
        }
        Ok(())
    }
}
