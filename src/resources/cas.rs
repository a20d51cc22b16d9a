//! Which CAs an etcd cluster or a control plane has, and how that may change.

mod plan;

use planner::pki::Certificate;
use planner::pki::rotation::{CaSpec, CaSpecs, MAIN, Signer, issuers};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

pub(super) use self::plan::{CaPlan, Known};
use super::checks::document_size;
use super::explain::refused;
use super::pem::{check_key, clean, signing_key};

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
        /// The certificate of the previous CA reverses an open rotation, and needs no key.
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

    /// Returns the spec of each CA. All values must be known. `prior` is the state before an update.
    pub(super) fn specs(&self, prior: Option<&Self>) -> Result<CaSpecs, Diagnostic> {
        let own = self.signer()?;
        let removed = prior.filter(|_| own.is_none()).and_then(|it| it.signer().ok()?);
        let removed = removed.map(|it| it.certificate);
        let spec = |(name, generation): &(&'static str, Value<i64>)| {
            (
                *name,
                CaSpec {
                    generation: generation.or_default().try_into().unwrap_or(1),
                    own: own.clone().filter(|_| *name == MAIN),
                    removed: removed.clone().filter(|_| *name == MAIN),
                    wants_request: *name == MAIN
                        && self.own.known().is_some_and(|it| it.private_key_wo_version.is_null()),
                    trusts_previous: self.trusts_previous != Value::Known(false),
                },
            )
        };
        Ok(self.generations.iter().map(spec).collect())
    }
}

#[cfg(test)]
pub(super) mod tests;
