//! The plan of a CA rotation, from the configuration, the state and the status that the last refresh found on the hosts.

use std::collections::BTreeSet;

use planner::pki::rotation::{ANOTHER_CA, MAIN, Phase, RotationError};
use planner::pki::transition::{CaStatuses, Transition};
use planner::pki::{Profile, chain};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::Cas;
use crate::actions::ca_rotation::{UNFINISHED, approve_removal};
use crate::engine::ApprovedChanges;
use crate::resources::explain::refused;

/// The knowledge that a plan has of the CAs on the hosts.
#[derive(Clone, Copy)]
pub(in crate::resources) enum Known<'a> {
    /// The statuses of the last observation. They are empty if no host has reported any.
    Observed(&'a CaStatuses),
    /// The CAs will come from a recovery bundle, which may have an open rotation.
    Recovered,
}

/// The changes that an apply makes to the CAs of a resource.
#[derive(Default)]
pub(in crate::resources) struct CaPlan {
    transitions: BTreeSet<Transition>,
    /// The CAs whose predecessor loses trust.
    removals: BTreeSet<&'static str>,
    /// The apply makes hosts depend on `ca.certificate`, so the plan refuses a CA that fails verification.
    relies_on_own: bool,
    pub(in crate::resources) errors: Diagnostics,
    /// `ca_certificate` and `ca_signing_request` may change.
    pub(in crate::resources) changes_outputs: bool,
    /// The keys on the hosts may change.
    pub(in crate::resources) changes_keys: bool,
}

impl CaPlan {
    /// Lists the phases for the plan.
    pub(in crate::resources) fn steps(&self) -> impl Iterator<Item = String> {
        self.transitions.iter().map(ToString::to_string)
    }

    /// Approves the phases that remove trust.
    pub(in crate::resources) fn approve(&self, approved: &mut ApprovedChanges) {
        for ca in &self.removals {
            approve_removal(approved, ca);
        }
    }

    fn add(&mut self, ca: &'static str, transitions: &[Transition]) {
        self.transitions.extend(transitions);
        if transitions.iter().any(|it| it.removes_trust()) {
            self.removals.insert(ca);
        }
    }
}

impl Cas {
    fn ends(&self) -> bool {
        self.trusts_previous == Value::Known(false)
    }

    fn has_rotated(&self) -> bool {
        self.is_managed() || self.generations.iter().any(|it| it.1 != Value::Known(1))
    }

    fn is_known(&self) -> bool {
        let own = self.own.or_default();
        let is_open = self.own.is_unknown()
            || own.certificate.is_unknown()
            || own.private_key_wo_version.is_unknown()
            || self.trusts_previous.is_unknown();
        !is_open && self.generations.iter().all(|it| it.1.is_known())
    }

    fn error(&self, at: &str, why: &str) -> Diagnostic {
        refused(self.what, Some(Path::root(at)), why)
    }

    /// Plans the change from `prior`, the state with its `drift`. `None` is a create.
    pub(in crate::resources) fn plan(
        &self,
        prior: Option<(&Self, &[String])>,
        known: Known<'_>,
    ) -> CaPlan {
        let mut plan = CaPlan::default();
        let observed = match known {
            Known::Observed(statuses) => statuses,
            Known::Recovered => &CaStatuses::new(),
        };
        let is_recovered = matches!(known, Known::Recovered);
        if is_recovered && self.ends() && self.has_rotated() {
            for (name, _) in &self.generations {
                plan.add(name, &[Transition::Switch, Transition::Drop]);
            }
        }
        let Some((prior, drift)) = prior else {
            plan.relies_on_own = !is_recovered;
            // No client has the CA of a creation that was interrupted.
            plan.removals.extend(self.generations.iter().map(|it| it.0).filter(|_| self.ends()));
            return plan;
        };
        let begins = self.compare(prior, &mut plan);
        let stops_trusting = self.ends() || self.trusts_previous.is_unknown();
        let may_end = stops_trusting && prior.has_rotated() && !prior.ends();
        if self.is_known() && !observed.is_empty() {
            if !plan.errors.has_errors() {
                self.predict(prior, observed, &mut plan);
            }
        } else {
            let phases = [
                (begins, [Transition::Trust, Transition::Publish]),
                (may_end, [Transition::Switch, Transition::Drop]),
            ];
            for (_, transitions) in phases.iter().filter(|it| it.0) {
                for (name, _) in &self.generations {
                    plan.add(name, transitions);
                }
            }
        }
        let is_new_for_clients =
            |it: &Transition| matches!(it, Transition::Publish | Transition::Reverse);
        if self.ends() && (begins || plan.transitions.iter().any(is_new_for_clients)) {
            plan.errors.push(self.error(
                "trust_previous_ca",
                "It is false while a new CA comes, so all clients would be refused at once. Set it to true for this apply, and to false when they have the new `ca_certificate`.",
            ));
        }
        plan.changes_outputs = may_end
            || stops_trusting && observed.values().any(|it| it.previous.is_some())
            || self.own != prior.own
            || self.generations.first() != prior.generations.first()
            || drift.iter().any(|it| it.ends_with(UNFINISHED));
        plan.changes_keys = plan.changes_outputs || self.generations != prior.generations;
        plan
    }

    /// Refuses what the state alone shows to be wrong. Returns true if the configuration names a new CA.
    fn compare(&self, prior: &Self, plan: &mut CaPlan) -> bool {
        let [before, after] = [prior, self].map(|it| it.signer().ok().flatten());
        let [was, is] = [&before, &after].map(|it| it.as_ref().map(|it| &it.certificate));
        plan.relies_on_own = before != after;
        let mut begins = is.is_some() && was != is;
        for ((name, before), (_, after)) in
            prior.generations.iter().zip(&self.generations).filter(|it| it.1.1.is_known())
        {
            begins |= before < after;
            if after < before {
                let (attribute, number) = (name.replace('-', "_"), before.or_default());
                let generation = number.try_into().unwrap_or(u32::MAX);
                plan.errors.push(self.explain(&RotationError::Lower { attribute, generation }));
            } else if before < after && *name == MAIN && is.is_some() && was == is {
                plan.errors.push(self.error(
                    "rotations",
                    "The CA is that of `ca.certificate`. Replace that certificate instead, or remove `ca`.",
                ));
            }
        }
        begins
    }

    /// Adds the transitions from the observed statuses. The state does not have those of an interrupted apply.
    fn predict(&self, prior: &Self, observed: &CaStatuses, plan: &mut CaPlan) {
        for (name, spec) in self.specs(Some(prior)).unwrap_or_default() {
            let Some(status) = observed.get(name) else { continue };
            match status.predict(name, &spec) {
                Ok(transitions) => {
                    plan.add(name, &transitions);
                    if name != MAIN {
                        continue;
                    }
                    if transitions.contains(&Transition::Reverse) {
                        plan.relies_on_own = false;
                    } else if status.phase != Phase::Reversed {
                        let relies = |it: &Transition| it.needs_trial() || it.removes_trust();
                        plan.relies_on_own |= transitions.iter().any(relies);
                    }
                }
                // A destroy needs a plan that succeeds. The refresh warns of the expiry, and an apply refuses to begin.
                Err(RotationError::Expired(_)) => {}
                Err(error) => plan.errors.push(self.explain(&error)),
            }
        }
    }

    fn explain(&self, error: &RotationError) -> Diagnostic {
        let is_number = matches!(error, RotationError::Lower { .. }) || self.own.is_null();
        refused(self.what, Some(Path::root(if is_number { "rotations" } else { "ca" })), error)
    }

    /// Checks that clients would accept the certificates of `ca.certificate`. `profiles` are the certificates that the plan needs, and
    /// `before` those of the state. A flaw that the cluster already lives with is a warning.
    pub(in crate::resources) fn verify(
        &self,
        plan: &CaPlan,
        profiles: &[Profile],
        before: &[Profile],
    ) -> Option<Diagnostic> {
        let signer = self.signer().ok()??;
        let why = chain::check(&signer, profiles).err()?;
        let at = Path::root("ca").attribute("certificate");
        Some(if plan.relies_on_own {
            refused(self.what, Some(at), &why).hint(&format!("{ANOTHER_CA}."))
        } else if chain::check(&signer, before).is_ok() {
            refused(self.what, Some(at), &why)
                .hint("Leave that name or address out, or first rotate to a CA that permits it.")
        } else {
            Diagnostic::warning("The CA fails verification", &why)
                .at(at)
                .hint(&format!("{ANOTHER_CA}."))
        })
    }
}
