//! Schema and validation of the CA settings of an etcd cluster or a control plane.

mod plan;

use planner::pki::rotation::{CaSpec, CaSpecs, MAIN, Signer, issuers};
use planner::pki::{Certificate, standard_pem};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

pub(crate) use self::plan::{CaPlan, Known};
use crate::reports::explain::refused;
use crate::validation::checks::document_size;
use crate::validation::pem::{check_key, signing_key};

pub(crate) const STARTS_ROTATION: &str =
    "services restart one at a time to trust the new CA in addition to the previous one";
pub(crate) const FINISHES_ROTATION: &str =
    "`false` finishes a rotation, which restarts services twice, one at a time";

/// Maximum number of certificates in `ca.certificate`. Ordering a chain takes quadratic time.
const MAX_CHAIN_LENGTH: usize = 100;

model! {
    /// A CA that you provide, instead of one that the hosts generate.
    pub(crate) struct CaModel {
        /// The CA certificate in PEM. For an intermediate CA, include its chain up to the root. Omit it to get `ca_signing_request`.
        /// Setting it to the previous CA's certificate reverses an unfinished rotation, and needs no key.
        certificate: Value<String> = optional().check(document_size()),
        /// The CA's unencrypted private key in PEM. It is not stored in the state. Omit it if the certificate was issued for
        /// `ca_signing_request`.
        private_key_wo: Value<String> = optional().write_only().check(document_size()),
        /// A number from 1 up, required together with `private_key_wo`. The key is sent whenever `certificate` changes.
        private_key_wo_version: Value<i64> = optional().check(at_least(1)),
    }
}

/// The CA attributes of a resource.
pub(crate) struct CaSettings {
    /// Name of the resource type in messages, such as "etcd cluster".
    pub(crate) what: &'static str,
    /// The name of each CA with its number in `rotations`. The main CA comes first.
    pub(crate) generations: Vec<(&'static str, Value<i64>)>,
    pub(crate) own: Value<CaModel>,
    pub(crate) trusts_previous: Value<bool>,
}

/// Returns one number from `rotations`. It defaults to 1, and is unknown if the whole object is unknown.
pub(crate) fn generation<M: Clone + Default>(
    rotations: &Value<M>,
    of: fn(M) -> Value<i64>,
) -> Value<i64> {
    match of(rotations.or_default()) {
        _ if rotations.is_unknown() => Value::Unknown,
        Value::Null => Value::Known(1),
        number => number,
    }
}

impl CaSettings {
    /// Returns true if `ca` is set or the main CA's rotation number is not 1.
    pub(crate) fn is_managed(&self) -> bool {
        !self.own.is_null()
            || self.generations.iter().any(|it| it.0 == MAIN && it.1 != Value::Known(1))
    }

    fn refused(&self, attribute: &str, why: &str) -> Diagnostic {
        let title = format!("Invalid `ca.{attribute}` for the {}", self.what);
        refused(&title, Some(Path::root("ca").attribute(attribute)), why)
    }

    /// Validates `ca`. It needs the configuration, because plans and states do not contain the private key.
    pub(crate) fn check(&self) -> Option<Diagnostic> {
        let it = self.own.or_default();
        if it.private_key_wo.is_null() != it.private_key_wo_version.is_null()
            && !it.private_key_wo.is_unknown()
            && !it.private_key_wo_version.is_unknown()
            || it.certificate.is_null() && it.private_key_wo.is_known()
        {
            return Some(self.refused("private_key_wo", "Set `private_key_wo` together with `private_key_wo_version` and `certificate`, or omit both the key and its version."));
        }
        self.signer().err()
    }

    /// Parses and validates `ca`. The certificates of the chain may be in any order.
    fn signer(&self) -> Result<Option<Signer>, Diagnostic> {
        let it = self.own.or_default();
        let Some(text) = it.certificate.known() else { return Ok(None) };
        let wrong = |why: &str| self.refused("certificate", why);
        let mut all = Certificate::parse_all(text.as_bytes()).map_err(|it| {
            wrong(&format!("The value must consist of PEM certificates, but {it}."))
        })?;
        if MAX_CHAIN_LENGTH < all.len() {
            return Err(wrong(&format!(
                "The value has {} certificates, and the limit is {MAX_CHAIN_LENGTH}. Keep only the CA and its issuers.",
                all.len()
            )));
        }
        let lacks_issuer = |it: &&Certificate| !all.iter().any(|above| it.is_signed_by(above));
        let mut unverified = all.iter().filter(lacks_issuer);
        if unverified.any(|it| all.iter().any(|above| it.has_unknown_signature_of(above))) {
            return Err(wrong(
                "The provider cannot verify a signature in the chain. It supports RSA, Ed25519, and ECDSA with P-256, P-384 or P-521. Use a CA below a root with such a key.",
            ));
        }
        let [own] = &issuers(text)[..] else {
            return Err(wrong(
                "The certificates are not in one chain. Keep only the CA and its issuers.",
            ));
        };
        if let Some(why) = own.cannot_sign() {
            return Err(wrong(&format!(
                "The certificate cannot serve as this cluster's CA: {why}. Request another certificate."
            )));
        }
        if !all.iter().all(|it| all.iter().any(|above| it.is_signed_by(above))) {
            return Err(wrong(
                "The chain does not reach its root, which HAProxy and curl need. Append the certificates of the issuing CAs.",
            ));
        }
        let mut key = String::new();
        if let Some(text) = it.private_key_wo.known().map(|it| standard_pem(it)) {
            check_key(&text, own).map_err(|why| self.refused("private_key_wo", why))?;
            let why = "The key type is not supported. Use a CA with an ECDSA P-256 or P-384 key, or an RSA key of 2048, 3072 or 4096 bits.";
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
    pub(crate) fn specs(&self, prior: Option<&Self>) -> Result<CaSpecs, Diagnostic> {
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
pub(crate) mod tests;
