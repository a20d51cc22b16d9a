//! From what is written to what it means.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use planner::host::{Metrics, Placement};
use planner::kubernetes::{
    Arguments, Audit, Component, Desired, Encryption, Environment, Etcd, Extras, Refusal, Spec,
    Subject, TlsVersion, Word,
};
use planner::name::OnDestroy;
use planner::pki::Profile;
use planner::pki::rotation::CaSpecs;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::{AuditModel, ComponentModel, ControlPlaneModel, name, nodes};
use super::placeholders::with_placeholders;
use super::{authentication, rotations, serving, webhooks};
use crate::actions::kubernetes;
use crate::resources::certificates;
use crate::resources::host::HostModel;
use crate::resources::hosts::cluster_address;
use crate::resources::provider::Unresolved;
use crate::resources::refused;
use crate::resources::secrets::{WriteOnly, secrets};

pub(super) const WHAT: &str = "control plane";
/// Of what stops an apply, but no destroy.
const SUMMARY: &str = "The keys of the control plane need attention";

/// The spec. None while a part of it is not known, and nothing is wrong with the others.
pub(super) fn desired(model: &ControlPlaneModel) -> Option<Result<Desired, Diagnostics>> {
    let (with_placeholders, is_whole) = with_placeholders(model);
    let mut read = read(&with_placeholders)?;
    let errors = certificates::errors(&model.certificates);
    if !errors.is_empty() {
        let mut all = read.err().unwrap_or_default();
        all.extend(errors);
        read = Err(all);
    }
    (is_whole || read.is_err()).then_some(read)
}

/// None: a text is malformed, which the schema reports.
fn read(model: &ControlPlaneModel) -> Option<Result<Desired, Diagnostics>> {
    let mut errors = Diagnostics::new();
    let mut locations = BTreeMap::new();
    for (key, node) in nodes(model) {
        match placement(key, node.host.known()?, &node.address) {
            Ok(placement) => match name(key) {
                Some(name) => drop(locations.insert(name, placement)),
                None => errors.push(no_name(key)),
            },
            Err(Unresolved::Invalid(error)) => errors.push(error),
            Err(Unresolved::Unknown(_)) => return None,
        }
    }
    let etcd = model.etcd.known()?;
    let endpoints: Vec<_> =
        etcd.endpoints.known()?.iter().map(|it| it.known().cloned()).collect::<Option<_>>()?;
    let at = |name: &'static str| move |index: usize| Path::root(name).index(index);
    let all = |name: &'static str| move |_: usize| Path::root(name);
    let etcd_at = |index: usize| Path::root("etcd").attribute("endpoints").index(index);
    let endpoints = each(endpoints.iter(), etcd_at, &mut errors);
    let service_cidrs = each(model.service_cidrs.known()?, at("service_cidrs"), &mut errors);
    let pod_cidrs = each(model.pod_cidrs.known()?, at("pod_cidrs"), &mut errors);
    let suites = model.tls_cipher_suites.known();
    let suites = suites.map(|it| each(it, at("tls_cipher_suites"), &mut errors));
    let mut words = |names, attribute| each::<Word>(names, all(attribute), &mut errors);
    let enabled = words(model.enable_admission_plugins.known()?.iter(), "enable_admission_plugins");
    let disabled =
        words(model.disable_admission_plugins.known()?.iter(), "disable_admission_plugins");
    let anonymous_paths =
        each(model.anonymous_paths.known()?.iter(), all("anonymous_paths"), &mut errors);
    let jwt = authentication::issuers(&model.authentication, &mut errors);
    let serving_certificates = serving::certificates(model, &mut errors);
    let authorizers = webhooks::authorizers(&model.authorization, &mut errors);
    let admission = webhooks::admission(&model.admission, (enabled, disabled), &mut errors);
    let recipients = model.recovery_recipients.known()?;
    let recipients = each(recipients, at("recovery_recipients"), &mut errors);
    let mut feature_gates = BTreeMap::new();
    for (gate, is_on) in model.feature_gates.known()? {
        match gate.parse() {
            Ok(gate) => drop(feature_gates.insert(gate, *is_on)),
            Err(error) => errors.push(wrong(&error, Path::root("feature_gates").key(gate))),
        }
    }
    let api_server = extras(Component::ApiServer, &model.api_server, &mut errors)?;
    let controller_manager =
        extras(Component::ControllerManager, &model.controller_manager, &mut errors)?;
    let scheduler = extras(Component::Scheduler, &model.scheduler, &mut errors)?;
    if errors.has_errors() {
        return Some(Err(errors));
    }
    let spec = Spec {
        // All of these have passed their checks.
        name: model.name.known()?.parse().ok()?,
        version: model.version.known()?.parse().ok()?,
        endpoint: model.endpoint.known()?.parse().ok()?,
        etcd: Etcd { endpoints, generation: u64::try_from(*etcd.generation.known()?).ok()? },
        etcd_prefix: model.etcd_prefix.known()?.parse().ok()?,
        nodes: locations,
        port: *model.port.known()?,
        service_cidrs,
        pod_cidrs,
        cluster_domain: model.cluster_domain.known()?.parse().ok()?,
        issuer: match model.service_account_issuer.known() {
            Some(issuer) => Some(issuer.parse().ok()?),
            None => None,
        },
        api_server,
        controller_manager,
        scheduler,
        feature_gates,
        admission,
        audit: if *model.audit_log.known()? { Some(audit(model.audit.known()?)?) } else { None },
        encryption: match model.encryption_at_rest.known()?.as_str() {
            "none" => Encryption::None,
            "kms" => Encryption::Kms,
            _ => Encryption::Secretbox,
        },
        kms: rotations::kms(model),
        rotations: rotations::generations(model)?,
        manages_ca: model.cas().is_managed(),
        trusts_previous_account_key: model.trust_previous_service_account_key.known()
            != Some(&false),
        anonymous_paths: anonymous_paths.into_iter().collect(),
        jwt,
        authorizers,
        serving_certificates,
        tls_min_version: match model.tls_min_version.known()?.as_str() {
            "1.3" => TlsVersion::V13,
            _ => TlsVersion::V12,
        },
        tls_cipher_suites: suites,
        metrics: Metrics::named(model.metrics.known()),
        shutdown_delay: *model.shutdown_delay.known()?,
        recipients: recipients.into_iter().collect(),
        lost_hosts: model.lost_hosts.known()?.iter().filter_map(|it| name(it)).collect(),
        is_protected: *model.deletion_protection.known()?,
        on_destroy: match model.on_destroy.known()?.as_str() {
            "purge" => OnDestroy::Purge,
            _ => OnDestroy::Keep,
        },
    };
    Some(Desired::new(spec).map_err(|refusals| refusals.iter().map(explain).collect()))
}

/// What can be read of these texts; the others are reported.
fn each<'a, T>(
    texts: impl IntoIterator<Item = &'a String>,
    at: impl Fn(usize) -> Path,
    errors: &mut Diagnostics,
) -> Vec<T>
where
    T: FromStr<Err: Display>,
{
    let mut found = Vec::new();
    for (index, text) in texts.into_iter().enumerate() {
        match text.parse() {
            Ok(it) => found.push(it),
            Err(error) => errors.push(wrong(&format!("{text:?}: {error}"), at(index))),
        }
    }
    found
}

fn wrong(error: &dyn Display, at: Path) -> Diagnostic {
    refused(WHAT, Some(at), format!("{error}."))
}

fn extras(
    component: Component,
    model: &Value<ComponentModel>,
    errors: &mut Diagnostics,
) -> Option<Extras> {
    let ComponentModel { extra_args, environment, environment_wo, environment_wo_version } =
        model.known()?;
    let write_only = WriteOnly {
        values: environment_wo,
        version: environment_wo_version,
        plain: environment.known()?,
    };
    let mut refused = |subject, error| {
        errors.push(explain(&Refusal::Argument { subject, error }));
    };
    let arguments = Arguments::new(component, extra_args.known()?.clone());
    let arguments = arguments.unwrap_or_else(|found| {
        for (at, error) in found {
            refused(Subject::ExtraArgs(component, at), error);
        }
        Arguments::default()
    });
    let environment = Environment::new(environment.known()?.clone());
    let environment = environment.unwrap_or_else(|found| {
        for (key, error) in found {
            refused(Subject::Environment(component, key), error);
        }
        Environment::default()
    });
    let at = |it: &str| Path::root(component.attribute()).attribute(it);
    let check = |it| Environment::new(it).err().unwrap_or_default();
    let secrets = secrets(&write_only, at, check, errors);
    Some(Extras { arguments, environment, secrets })
}

fn audit(model: &AuditModel) -> Option<Audit> {
    let number = |it: &Value<i64>| u32::try_from(*it.known()?).ok();
    Some(Audit {
        policy: match model.policy.known() {
            Some(policy) => Some(policy.parse().ok()?),
            None => None,
        },
        max_age: number(&model.max_age)?,
        max_backups: number(&model.max_backups)?,
        max_size: number(&model.max_size)?,
        webhook: webhooks::of_audit(&model.webhook),
    })
}

/// Where the node of this key is to be.
pub(super) fn placement(
    key: &str,
    host: &HostModel,
    address: &Value<String>,
) -> Result<Placement, Unresolved> {
    let at = Path::root("nodes").key(key);
    let address = cluster_address(host, address, &at)?;
    Ok(Placement { address, is_local: host.is_local() == Some(true) })
}

fn no_name(key: &str) -> Diagnostic {
    let summary = format!("{key:?} is not a valid node name");
    let detail = "A node is named with 1 to 63 letters, digits, `-`, `_` and `.`.";
    Diagnostic::error(summary, detail).at(Path::root("nodes").key(key))
}

/// A refusal as an error at what is at fault.
pub(super) fn explain(refusal: &Refusal) -> Diagnostic {
    refused(WHAT, path(&refusal.subject()), refusal)
}

/// A refusal in a plan. Without keys nothing can be done but to destroy what is left; and before an engine plans that, it makes
/// a plan of the configuration, in which an error would stop it. What is protected is not destroyed, so there it may be one.
pub(super) fn explain_early(refusal: &Refusal, is_protected: bool) -> Diagnostic {
    let hint = "An apply changes nothing before; a destroy continues with what is left.";
    match refusal {
        Refusal::KeysLost => Diagnostic::warning(SUMMARY, refusal).hint(hint),
        Refusal::UnmanagedEncryption { .. } if !is_protected => {
            Diagnostic::warning(SUMMARY, refusal).hint(hint)
        }
        refusal => explain(refusal),
    }
}

/// Where the subject of a refusal is written.
fn path(subject: &Subject) -> Option<Path> {
    let node = |name: &planner::name::Name| Path::root("nodes").key(name.as_str());
    let component = |it: Component| Path::root(it.attribute());
    Some(match subject {
        Subject::Cluster => return None,
        Subject::Version => Path::root("version"),
        Subject::Etcd => Path::root("etcd"),
        Subject::EtcdPrefix => Path::root("etcd_prefix"),
        Subject::Nodes => Path::root("nodes"),
        Subject::Node(name) => node(name),
        Subject::Address(name) => node(name).attribute("address"),
        Subject::Port => Path::root("port"),
        Subject::ServiceCidrs => Path::root("service_cidrs"),
        Subject::PodCidrs => Path::root("pod_cidrs"),
        Subject::ExtraArgs(of, at) => component(*of).attribute("extra_args").index(*at),
        Subject::Environment(of, name) => component(*of).attribute("environment").key(name),
        Subject::EnabledPlugins => Path::root("enable_admission_plugins"),
        Subject::DisabledPlugins => Path::root("disable_admission_plugins"),
        Subject::Audit => Path::root("audit"),
        Subject::Suites => Path::root("tls_cipher_suites"),
        Subject::ShutdownDelay => Path::root("shutdown_delay"),
        Subject::Attribute(name) => Path::root(name),
        Subject::LostHosts => Path::root("lost_hosts"),
        Subject::DeletionProtection => Path::root("deletion_protection"),
    })
}

/// Lists the certificates that the CA has to sign. Returns none while they are not known.
pub(super) fn profiles(model: &ControlPlaneModel) -> Vec<Profile> {
    let certificates = certificates::certificate_spec(&model.certificates, CaSpecs::new());
    let known = desired(model).and_then(Result::ok).zip(certificates);
    known.map(|it| kubernetes::profiles(&it.0, &it.1)).unwrap_or_default()
}
