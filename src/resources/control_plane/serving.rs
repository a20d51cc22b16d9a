//! Certificates of a public or company CA for the API.

use planner::kubernetes::{Domain, Endpoint, SecretFile, ServingCertificate};
use planner::pki::{Certificate, Usage};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::ControlPlaneModel;
use super::spec::WHAT;
use crate::resources::checks::document_size;
use crate::resources::pem::{check_key, clean};
use crate::resources::refused;

model! {
    /// A certificate of another CA.
    pub(crate) struct ServingCertificateModel {
        /// The certificate in PEM, followed by its intermediate CAs.
        certificate: Value<String> = required().check(document_size()),
        /// Its private key in PEM, not encrypted: RSA, ECDSA or Ed25519. It is not in the state. Needed.
        private_key_wo: Value<String> = optional().write_only().check(document_size()),
        /// 1 or more. Raise it to send another `private_key_wo`.
        private_key_wo_version: Value<i64> = required().check(at_least(1)),
        /// DNS names that it is shown for. Default: all that it has.
        names: Value<Vec<String>> = optional(),
    }
}

/// The attribute that is wrong, and why.
type Error = (&'static str, String);

/// What is written of them, all of which is known.
pub(super) fn certificates(
    model: &ControlPlaneModel,
    errors: &mut Diagnostics,
) -> Vec<ServingCertificate> {
    let endpoint = model.endpoint.known().and_then(|it| it.parse::<Endpoint>().ok());
    let service = format!("kubernetes.default.svc.{}", model.cluster_domain.or_default());
    let mut own = vec!["kubernetes", "kubernetes.default", "kubernetes.default.svc", &service];
    own.extend(endpoint.as_ref().map(Endpoint::host));
    let mut found = Vec::new();
    for (index, it) in model.serving_certificates.known().into_iter().flatten().enumerate() {
        match parse(it, &own) {
            Ok(it) => found.push(it),
            Err((name, why)) => errors.push(refused(WHAT, Some(path(index, name)), why)),
        }
    }
    found
}

/// Keys that are missing. Only a configuration has any.
pub(super) fn check(config: &ControlPlaneModel) -> Diagnostics {
    let all = config.serving_certificates.known().into_iter().flatten().enumerate();
    let why = "It is not set, and has a version: set it too.";
    let missing = all.filter(|it| it.1.private_key_wo.is_null());
    missing.map(|it| refused(WHAT, Some(path(it.0, "private_key_wo")), why)).collect()
}

fn path(index: usize, name: &str) -> Path {
    Path::root("serving_certificates").index(index).attribute(name)
}

fn covers(pattern: &str, name: &str) -> bool {
    let parent = name.split_once('.').map(|it| it.1);
    pattern == name || pattern.strip_prefix("*.").is_some_and(|it| Some(it) == parent)
}

/// `own` are the names at which clients expect the CA of the cluster.
fn parse(model: &ServingCertificateModel, own: &[&str]) -> Result<ServingCertificate, Error> {
    let wrong = |why: &str| ("certificate", why.to_owned());
    let chain = Certificate::parse_all(clean(&model.certificate.or_default()).as_bytes());
    let chain = chain.map_err(|it| wrong(&format!("It must be certificates in PEM, but {it}.")))?;
    let leaf = &chain[0];
    if chain.iter().any(|it| it != leaf && it.is_signed_by(leaf))
        || chain[1..].iter().any(|it| !it.is_ca)
    {
        return Err(wrong(
            "The chain is in the wrong order: put the certificate of the server first, then its CAs.",
        ));
    }
    if leaf.dns_names.is_empty()
        || !(leaf.usages.is_empty() || leaf.usages.contains(&Usage::Server))
    {
        return Err(wrong(
            "It is not for a server with a DNS name: request one with a subject alternative name and `serverAuth`.",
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
                    "{name:?} is not a DNS name of the certificate: list only those in `names`."
                ),
            ));
        }
        if let Some(own) = own.iter().find(|it| covers(name, it)) {
            let why = format!(
                "It would be shown for {own}, where kubeconfigs and kubelets expect the CA of the cluster. Give the API a second DNS name, and list only that in `names`."
            );
            return Err(("names", why));
        }
    }
    let content = model.private_key_wo.known().map(|it| clean(it));
    if let Some(key) = &content {
        check_key(key, leaf).map_err(|it| ("private_key_wo", it.to_owned()))?;
    }
    let key = SecretFile { version: model.private_key_wo_version.or_default(), content };
    Ok(ServingCertificate { chain: chain.iter().map(Certificate::pem).collect(), key, names })
}
