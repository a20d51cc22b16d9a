//! Which CAs an etcd cluster or a control plane has, and how that may change.

use planner::pki::Certificate;
use planner::pki::rotation::{CaSpec, CaSpecs, MAIN, Phase, Signer, issuers};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::checks::document_size;
use super::explain::refused;
use super::pem::{check_key, clean, signing_key};
use crate::actions::ca_rotation::UNFINISHED;

pub(super) const ROTATES: &str =
    "the new CA is trusted next to the previous one, for which services restart one at a time";
pub(super) const ENDS: &str =
    "`false` ends a rotation, for which services restart twice, one at a time";

/// Maximum number of certificates in `ca.certificate`. Ordering a chain takes quadratic time.
const MAX_CHAIN: usize = 100;

model! {
    /// A CA that is not made by the hosts.
    pub(crate) struct CaModel {
        /// Its certificate in PEM; for an intermediate CA, with those above it up to the root. Leave it out to get `ca_signing_request`.
        certificate: Value<String> = optional().check(document_size()),
        /// Its private key in PEM, not encrypted. It is not in the state. Leave it out for a certificate that was issued for
        /// `ca_signing_request`.
        private_key_wo: Value<String> = optional().write_only().check(document_size()),
        /// 1 or more, together with `private_key_wo`. The key is sent whenever `certificate` changes.
        private_key_wo_version: Value<i64> = optional().check(at_least(1)),
    }
}

/// What a resource has written about its CAs.
pub(super) struct Cas {
    /// What people call the resource.
    pub(super) what: &'static str,
    /// The name of each CA with its number in `rotations`, that for clients first.
    pub(super) generations: Vec<(&'static str, Value<i64>)>,
    pub(super) own: Value<CaModel>,
    pub(super) trusts_previous: Value<bool>,
}

/// What an apply does to them.
#[derive(Default)]
pub(super) struct CaPlan {
    pub(super) steps: Vec<String>,
    pub(super) errors: Diagnostics,
    /// `ca_certificate` and `ca_signing_request` may change.
    pub(super) changes_outputs: bool,
    /// What hosts keep may change.
    pub(super) changes_keys: bool,
}

/// A number of an object `rotations`, which may be left out or unknown itself.
pub(super) fn generation<M: Clone + Default>(
    rotations: &Value<M>,
    of: fn(M) -> Value<i64>,
) -> Value<i64> {
    match of(rotations.or_default()) {
        _ if rotations.is_unknown() => Value::Unknown,
        Value::Null => Value::Known(1),
        number => number,
    }
}

impl Cas {
    /// Whether the CA for clients is another than the first, or is to become one.
    pub(super) fn is_managed(&self) -> bool {
        !self.own.is_null()
            || self.generations.iter().any(|it| it.0 == MAIN && it.1 != Value::Known(1))
    }

    fn refused(&self, attribute: &str, why: &str) -> Diagnostic {
        refused(self.what, Some(Path::root("ca").attribute(attribute)), why)
    }

    /// What is wrong with a configuration, which alone has the key.
    pub(super) fn check(&self) -> Option<Diagnostic> {
        let it = self.own.or_default();
        if it.private_key_wo.is_null() != it.private_key_wo_version.is_null()
            && !it.private_key_wo.is_unknown()
            && !it.private_key_wo_version.is_unknown()
            || it.certificate.is_null() && it.private_key_wo.is_known()
        {
            return Some(self.refused("private_key_wo", "Set it together with `private_key_wo_version` and `certificate`, or leave out both key and version."));
        }
        self.signer().err()
    }

    /// The order of a chain does not matter.
    fn signer(&self) -> Result<Option<Signer>, Diagnostic> {
        let it = self.own.or_default();
        let Some(text) = it.certificate.known().map(|it| clean(it)) else { return Ok(None) };
        let wrong = |why: &str| self.refused("certificate", why);
        let mut all = Certificate::parse_all(text.as_bytes())
            .map_err(|it| wrong(&format!("It must be certificates in PEM, but {it}.")))?;
        if MAX_CHAIN < all.len() {
            return Err(wrong(&format!(
                "It has {} certificates, and the limit is {MAX_CHAIN}. Keep the CA and those above it.",
                all.len()
            )));
        }
        let [own] = &issuers(&text)[..] else {
            return Err(wrong(
                "It has certificates that are not in one chain. Keep the CA and those above it.",
            ));
        };
        if let Some(why) = own.cannot_sign() {
            return Err(wrong(&format!(
                "It cannot sign for this cluster: {why}. Request another certificate."
            )));
        }
        if !all.iter().all(|it| all.iter().any(|above| it.is_signed_by(above))) {
            return Err(wrong(
                "The chain does not reach its root, which HAProxy and curl need. Append the CAs above it.",
            ));
        }
        let mut key = String::new();
        if let Some(text) = it.private_key_wo.known().map(|it| clean(it)) {
            check_key(&text, own).map_err(|why| self.refused("private_key_wo", why))?;
            let why = "Hosts sign with ECDSA P-256 or P-384, or RSA of 2048, 3072 or 4096 bits. Use a CA with such a key.";
            key = signing_key(&text).ok_or_else(|| self.refused("private_key_wo", why))?;
        }
        all.retain(|it| it != own);
        all.sort_by_key(|it| it.fingerprint);
        Ok(Some(Signer {
            key,
            certificate: own.pem(),
            chain: all.iter().map(Certificate::pem).collect(),
        }))
    }

    /// For a run, where all is known.
    pub(super) fn specs(&self) -> Result<CaSpecs, Diagnostic> {
        let own = self.signer()?;
        let spec = |(name, generation): &(&'static str, Value<i64>)| {
            (
                *name,
                CaSpec {
                    generation: generation.or_default().try_into().unwrap_or(1),
                    own: own.clone().filter(|_| *name == MAIN),
                    wants_request: *name == MAIN
                        && self.own.known().is_some_and(|it| it.private_key_wo_version.is_null()),
                    trusts_previous: self.trusts_previous != Value::Known(false),
                },
            )
        };
        Ok(self.generations.iter().map(spec).collect())
    }

    /// From those of the state, and its `drift`.
    pub(super) fn plan(&self, prior: &Self, drift: &[String]) -> CaPlan {
        let mut plan = CaPlan::default();
        let mut refuse =
            |at: &str, why: &str| plan.errors.push(refused(self.what, Some(Path::root(at)), why));
        let [was, is] = [prior, self].map(|it| Some(it.signer().ok()??.certificate));
        let mut begins = is.is_some() && was != is;
        for ((name, before), (_, after)) in
            prior.generations.iter().zip(&self.generations).filter(|it| it.1.1.is_known())
        {
            begins |= before < after;
            if after < before {
                refuse(
                    "rotations",
                    &format!(
                        "An earlier CA cannot come back. Set `{}` to {} or more.",
                        name.replace('-', "_"),
                        before.or_default()
                    ),
                );
            } else if before < after && *name == MAIN && is.is_some() && was == is {
                refuse(
                    "rotations",
                    "The CA is that of `ca.certificate`. Replace that certificate instead, or remove `ca`.",
                );
            }
        }
        let ends = self.trusts_previous == Value::Known(false);
        if begins && ends {
            refuse(
                "trust_previous_ca",
                "It is false while a new CA comes, so all clients would be refused at once. Set it to true for this apply, and to false when they have the new `ca_certificate`.",
            );
        }
        let has_rotated =
            prior.is_managed() || prior.generations.iter().any(|it| it.1 != Value::Known(1));
        let may_end = has_rotated
            && prior.trusts_previous != Value::Known(false)
            && (ends || self.trusts_previous.is_unknown());
        let phases =
            [(begins, [Phase::Trust, Phase::Publish]), (may_end, [Phase::Switch, Phase::Drop])];
        plan.steps =
            phases.iter().filter(|it| it.0).flat_map(|it| it.1.map(|it| it.to_string())).collect();
        plan.changes_outputs = may_end
            || self.own != prior.own
            || self.generations.first() != prior.generations.first()
            || drift.iter().any(|it| it.ends_with(UNFINISHED));
        plan.changes_keys = plan.changes_outputs || self.generations != prior.generations;
        plan
    }
}

#[cfg(test)]
mod tests;
