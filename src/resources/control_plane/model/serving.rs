//! Certificates of a public or company CA for the API.

use planner::control_plane::{Domain, Endpoint, SecretFile, ServingCertificate};
use planner::pki::{Certificate, Usage, standard_pem};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::ControlPlaneModel;
use crate::reports::explain::refused;
use crate::validation::checks::document_size;
use crate::validation::pem::check_key;

model! {
    /// A serving certificate from an external CA.
    pub(crate) struct ServingCertificateModel {
        /// The certificate in PEM, followed by its intermediate CAs.
        certificate: Value<String> = required().check(document_size()),
        /// Unencrypted private key of the certificate, in PEM: RSA, ECDSA or Ed25519. It is not stored in the state. Required.
        private_key_wo: Value<String> = optional().write_only().check(document_size()),
        /// Version of `private_key_wo`, 1 or higher. Raise it to send a new key.
        private_key_wo_version: Value<i64> = required().check(at_least(1)),
        /// DNS names for which the API servers present the certificate. Default: all DNS names in the certificate.
        names: Value<Vec<String>> = optional(),
    }
}

/// The name of the invalid attribute, and the detail of the error.
type Error = (&'static str, String);

/// Converts the configured serving certificates, and adds their errors to `errors`. All values must be known.
pub(crate) fn certificates(
    model: &ControlPlaneModel,
    errors: &mut Diagnostics,
) -> Vec<ServingCertificate> {
    let endpoints = super::endpoints::all(model);
    let service = format!("kubernetes.default.svc.{}", model.cluster_domain.or_default());
    let mut own = vec!["kubernetes", "kubernetes.default", "kubernetes.default.svc", &service];
    own.extend(endpoints.iter().map(Endpoint::host));
    let mut found = Vec::new();
    for (index, it) in model.serving_certificates.known().into_iter().flatten().enumerate() {
        match parse(it, &own) {
            Ok(it) => found.push(it),
            Err((name, why)) => {
                errors.push(refused("Invalid serving certificate", Some(path(index, name)), why));
            }
        }
    }
    found
}

/// Reports each missing `private_key_wo`. Takes the configuration, because plans and states have no write-only values.
pub(crate) fn check(config: &ControlPlaneModel) -> Diagnostics {
    let all = config.serving_certificates.known().into_iter().flatten().enumerate();
    let title = "Missing private key of a serving certificate";
    let why =
        "`private_key_wo_version` is set, but `private_key_wo` is not. Set `private_key_wo` too.";
    let missing = all.filter(|it| it.1.private_key_wo.is_null());
    missing.map(|it| refused(title, Some(path(it.0, "private_key_wo")), why)).collect()
}

fn path(index: usize, name: &str) -> Path {
    Path::root("serving_certificates").index(index).attribute(name)
}

fn covers(pattern: &str, name: &str) -> bool {
    let parent = name.split_once('.').map(|it| it.1);
    pattern == name || pattern.strip_prefix("*.").is_some_and(|it| Some(it) == parent)
}

/// Validates one serving certificate. `own` are the names for which clients expect a certificate from the cluster's CA.
fn parse(model: &ServingCertificateModel, own: &[&str]) -> Result<ServingCertificate, Error> {
    let wrong = |why: &str| ("certificate", why.to_owned());
    let chain = Certificate::parse_all(model.certificate.or_default().as_bytes());
    let chain = chain.map_err(|it| wrong(&format!("`certificate` must be PEM, but {it}.")))?;
    let leaf = &chain[0];
    if chain.iter().any(|it| it != leaf && it.is_signed_by(leaf))
        || chain[1..].iter().any(|it| !it.is_ca)
    {
        return Err(wrong(
            "The chain is in the wrong order: put the server certificate first, then its CAs.",
        ));
    }
    if leaf.dns_names.is_empty()
        || !(leaf.usages.is_empty() || leaf.usages.contains(&Usage::Server))
    {
        return Err(wrong(
            "The certificate is not for a server with a DNS name. Request one with a DNS subject alternative name and the usage `serverAuth`.",
        ));
    }
    let names: Vec<_> = match model.names.known().filter(|it| !it.is_empty()) {
        Some(names) => names.iter().map(|it| it.trim_end_matches('.').to_lowercase()).collect(),
        None => leaf.dns_names.iter().cloned().collect(),
    };
    for name in &names {
        let is_name = name.trim_start_matches("*.").parse::<Domain>().is_ok();
        if !is_name || !leaf.dns_names.iter().any(|it| covers(it, name)) {
            return Err((
                "names",
                format!(
                    "{name:?} is not a DNS name of the certificate. In `names`, list only names that the certificate covers."
                ),
            ));
        }
        if let Some(own) = own.iter().find(|it| covers(name, it)) {
            let why = format!(
                "The certificate would be presented for {own}, for which kubeconfigs and kubelets expect the cluster's CA. Give the API a second DNS name, and list only that name in `names`."
            );
            return Err(("names", why));
        }
    }
    let content = model.private_key_wo.known().map(|it| standard_pem(it));
    if let Some(key) = &content {
        check_key(key, leaf).map_err(|it| ("private_key_wo", it.to_owned()))?;
    }
    let key = SecretFile { version: model.private_key_wo_version.or_default(), content };
    Ok(ServingCertificate { chain: chain.iter().map(Certificate::pem).collect(), key, names })
}
