//! The plan of a CA rotation, from the configuration, the state and the status that the last refresh found on the hosts.

use std::collections::BTreeSet;

use planner::health::{About, Findings};
use planner::pki::rotation::{ANOTHER_CA, MAIN, Phase, RotationError};
use planner::pki::transition::{CaStatuses, Transition};
use planner::pki::{Profile, chain};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::CaSettings;
use crate::drivers::ca_rotation::approve_removal;
use crate::engine::ApprovedChanges;
use crate::reports::explain::refused;

/// The information that a plan has about the CAs on the hosts.
#[derive(Clone, Copy)]
pub(crate) enum Known<'a> {
    /// The statuses from the last observation. The map is empty if no host has reported any.
    Observed(&'a CaStatuses),
    /// The CAs will come from a recovery bundle, which may contain an unfinished rotation.
    Recovered,
}

/// The changes that an apply makes to the CAs of a resource.
#[derive(Default)]
pub(crate) struct CaPlan {
    transitions: BTreeSet<Transition>,
    /// The CAs whose predecessor loses trust.
    removals: BTreeSet<&'static str>,
    /// True if the apply makes hosts depend on `ca.certificate`. The plan then refuses a CA that fails verification.
    relies_on_own: bool,
    pub(crate) errors: Diagnostics,
    /// True if `ca_certificate` and `ca_signing_request` may change.
    pub(crate) changes_outputs: bool,
    /// True if the keys on the hosts may change.
    pub(crate) changes_keys: bool,
}

impl CaPlan {
    /// Lists the phases for the plan.
    pub(crate) fn steps(&self) -> impl Iterator<Item = String> {
        self.transitions.iter().map(ToString::to_string)
    }

    /// Returns the error of an apply that has phases to perform while these hosts do not answer.
    pub(crate) fn blocked_by(&self, unreachable: &BTreeSet<String>) -> Option<Diagnostic> {
        let error = RotationError::Unreachable(unreachable.first()?.clone());
        (!self.transitions.is_empty()).then(|| refused(error.title(), None, &error))
    }

    /// Approves the phases that remove trust.
    pub(crate) fn approve(&self, approved: &mut ApprovedChanges) {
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

impl CaSettings {
    fn ends(&self) -> bool {
        self.trusts_previous == Value::Known(false)
    }

    fn has_rotated(&self) -> bool {
        self.is_managed() || self.generations.iter().any(|it| it.1 != Value::Known(1))
    }

    fn is_known(&self) -> bool {
        let own = self.own.or_default();
        let has_unknown = self.own.is_unknown()
            || own.certificate.is_unknown()
            || own.private_key_wo_version.is_unknown()
            || self.trusts_previous.is_unknown();
        !has_unknown && self.generations.iter().all(|it| it.1.is_known())
    }

    /// Plans the change from `prior`, which is the prior state with its findings, or `None` for a create.
    pub(crate) fn plan(&self, prior: Option<(&Self, &Findings)>, known: Known<'_>) -> CaPlan {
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
        let Some((prior, findings)) = prior else {
            plan.relies_on_own = !is_recovered;
            // An interrupted create may have left a CA behind. No client has that CA, so it may be removed.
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
            plan.errors.push(refused(
                "Changing the CA would lock out all clients",
                Some(Path::root("trust_previous_ca")),
                "`trust_previous_ca` is false while this apply changes the CA, so all clients would be rejected at once. Set it to true for this apply, and to false once all clients have the new `ca_certificate`.",
            ));
        }
        plan.changes_outputs = may_end
            || stops_trusting && observed.values().any(|it| it.previous.is_some())
            || self.own != prior.own
            || self.generations.first() != prior.generations.first()
            || findings.has(About::CaRotation);
        plan.changes_keys = plan.changes_outputs || self.generations != prior.generations;
        plan
    }

    /// Reports the errors that a comparison with the prior state reveals. Returns true if the configuration asks for a new CA.
    fn compare(&self, prior: &Self, plan: &mut CaPlan) -> bool {
        let [before, after] = [prior, self].map(|it| it.signer().ok().flatten());
        let [was, is] = [&before, &after].map(|signer| signer.as_ref().map(|it| &it.certificate));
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
                plan.errors.push(refused(
                    "`rotations` cannot replace a CA that you provide",
                    Some(Path::root("rotations")),
                    "The CA's rotation number was raised, but the CA comes from `ca.certificate`. Replace that certificate instead, or remove `ca`.",
                ));
            }
        }
        begins
    }

    /// Adds the transitions that follow from the observed statuses. Unlike the state, these reflect an interrupted apply.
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
                // Do not fail the plan, because a destroy needs one. The refresh warns of the expiry, and an apply refuses to begin.
                Err(RotationError::Expired(_)) => {}
                Err(error) => plan.errors.push(self.explain(&error)),
            }
        }
    }

    fn explain(&self, error: &RotationError) -> Diagnostic {
        let is_number = matches!(error, RotationError::Lower { .. }) || self.own.is_null();
        refused(error.title(), Some(Path::root(if is_number { "rotations" } else { "ca" })), error)
    }

    /// Checks that clients would accept certificates signed by `ca.certificate`. `profiles` are the certificates that the plan needs,
    /// and `before` are those of the prior state. A flaw that already affects the cluster is only a warning.
    pub(crate) fn verify(
        &self,
        plan: &CaPlan,
        profiles: &[Profile],
        before: &[Profile],
    ) -> Option<Diagnostic> {
        let signer = self.signer().ok()??;
        let why = chain::check(&signer, profiles).err()?;
        let at = Path::root("ca").attribute("certificate");
        Some(if plan.relies_on_own {
            refused("The new CA fails verification", Some(at), &why).hint(&format!("{ANOTHER_CA}."))
        } else if chain::check(&signer, before).is_ok() {
            refused("The CA does not permit a certificate name", Some(at), &why)
                .hint("Remove that name or address, or first rotate to a CA that permits it.")
        } else {
            Diagnostic::warning("The CA fails verification", &why)
                .at(at)
                .hint(&format!("{ANOTHER_CA}."))
        })
    }
}
