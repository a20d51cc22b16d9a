//! Conversion of the Terraform model into the planner's desired state.

pub(super) mod account_issuers;
pub(super) mod documents;
pub(super) mod options;
mod placeholders;
pub(super) mod ranges;
pub(super) mod shared_ca;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use formats::recovery::Recipient;
use planner::control_plane::{
    Arguments, Audit, Component, Desired, Encryption, Environment, Etcd, Extras, Issuer, Refusal,
    Route, Spec, Subject, TlsVersion, Word, parse_minor,
};
use planner::host::{Metrics, Placement};
use planner::name::OnDestroy;
use planner::pki::Profile;
use planner::pki::rotation::CaSpecs;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::Typed as _;
use tfplugin::path::Path;
use tfplugin::value::Value;

use self::placeholders::with_placeholders;
use super::model::{
    AuditModel, ComponentModel, ControlPlaneModel, authentication, name, nodes, rotations,
    service_endpoints, serving, webhooks,
};
use crate::attributes::certificates;
use crate::attributes::hosts::cluster_address;
use crate::attributes::recipient::parse_recipient;
use crate::attributes::secret_environment::{WriteOnly, secrets};
use crate::drivers::control_plane;
use crate::lifecycle::host_resource::instances::lost_hosts;
use crate::provider::Unresolved;
use crate::provider::host_model::HostModel;
use crate::reports::explain::refused;

/// Returns the desired state or the validation errors. Returns `None` if a value is unknown and the known values are valid.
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

/// Returns the spec as far as it concerns the keys, with placeholders for the other unknown values. Returns `None` while a setting of
/// the keys is unknown, or if the configuration is invalid.
pub(super) fn for_keys(model: &ControlPlaneModel) -> Option<Desired> {
    let settings = [
        model.name.encode(),
        model.rotations.encode(),
        model.trust_previous_service_account_key.encode(),
        model.encryption_at_rest.encode(),
        model.kms.encode(),
    ];
    let is_known = settings.iter().all(tfplugin::value::Datum::is_wholly_known);
    read(&with_placeholders(model).0)?.ok().filter(|_| is_known)
}

/// Like [`for_keys`], for the versions.
pub(super) fn for_versions(model: &ControlPlaneModel) -> Option<Desired> {
    let arguments = model.api_server.known().map(|it| it.extra_args.is_unknown());
    let is_known = model.version.is_known()
        && !model.emulated_version.is_unknown()
        && arguments == Some(false);
    read(&with_placeholders(model).0)?.ok().filter(|_| is_known)
}

/// Converts a model without unknown values. Returns `None` if a string is malformed, which the schema's checks report.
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
    let endpoints = each(endpoints.iter(), "Invalid etcd endpoint", etcd_at, &mut errors);
    let title = "Invalid address range";
    let service_cidrs = each(model.service_cidrs.known()?, title, at("service_cidrs"), &mut errors);
    let pod_cidrs = each(model.pod_cidrs.known()?, title, at("pod_cidrs"), &mut errors);
    let service_endpoints = service_endpoints::addresses(model, &service_cidrs, &mut errors);
    let suites = model.tls_cipher_suites.known();
    let suites =
        suites.map(|it| each(it, "Invalid TLS cipher suite", at("tls_cipher_suites"), &mut errors));
    let title = "Invalid admission plugin name";
    let mut words = |names, attribute| each::<Word>(names, title, all(attribute), &mut errors);
    let enabled = words(model.enable_admission_plugins.known()?.iter(), "enable_admission_plugins");
    let disabled =
        words(model.disable_admission_plugins.known()?.iter(), "disable_admission_plugins");
    let paths = model.anonymous_paths.known()?;
    let anonymous_paths =
        each(paths, "Invalid anonymous path", all("anonymous_paths"), &mut errors);
    let jwt = authentication::issuers(&model.authentication, &mut errors);
    let serving_certificates = serving::certificates(model, &mut errors);
    let authorizers = webhooks::authorizers(&model.authorization, &mut errors);
    let admission = webhooks::admission(&model.admission, (enabled, disabled), &mut errors);
    let recipients = recipients(&model.recovery_recipients.or_default(), &mut errors);
    let feature_gates = feature_gates(model.feature_gates.known()?, &mut errors);
    let api_server = extras(Component::ApiServer, &model.api_server, &mut errors)?;
    let controller_manager =
        extras(Component::ControllerManager, &model.controller_manager, &mut errors)?;
    let mut scheduler = extras(Component::Scheduler, &model.scheduler, &mut errors)?;
    scheduler.config = documents::scheduler_config(model, &scheduler.arguments, &mut errors);
    if errors.has_errors() {
        return Some(Err(errors));
    }
    let spec = Spec {
        // The schema has already validated these values.
        name: model.name.known()?.parse().ok()?,
        version: model.version.known()?.parse().ok()?,
        emulated: model.emulated_version.known().and_then(|it| parse_minor(it)),
        endpoint: model.endpoint.known()?.parse().ok()?,
        etcd: Etcd {
            endpoints,
            generation: u64::try_from(*etcd.generation.known()?).ok()?,
            clone: etcd.clone_number(),
            election_timeout: etcd.election_timeout.known().copied(),
        },
        route: Route::allowed_by(&etcd.ca_certificate.or_default(), &api_server.arguments),
        etcd_prefix: model.etcd_prefix.known()?.parse().ok()?,
        nodes: locations,
        port: *model.port.known()?,
        service_cidrs,
        pod_cidrs,
        cluster_domain: model.cluster_domain.known()?.parse().ok()?,
        issuer: model.service_account_issuer.known().map(|it| it.parse()).transpose().ok()?,
        additional_issuers: additional_issuers(model)?,
        api_server,
        controller_manager,
        scheduler,
        feature_gates,
        admission,
        audit: if *model.audit_log.known()? { Some(audit(model.audit.known()?)?) } else { None },
        encryption: encryption(model.encryption_at_rest.known()?),
        kms: rotations::kms(model),
        rotations: rotations::generations(model)?,
        manages_ca: model.cas().is_managed(),
        verifies_kubelets: model.verify_kubelet_certificates.known() != Some(&false),
        trusts_previous_account_key: model.trust_previous_service_account_key.known()
            != Some(&false),
        anonymous_paths: anonymous_paths.into_iter().collect(),
        jwt,
        authorizers,
        serving_certificates,
        tls_min_version: tls_version(model.tls_min_version.known()?),
        tls_cipher_suites: suites,
        metrics: Metrics::named(model.metrics.known()),
        shutdown_delay: *model.shutdown_delay.known()?,
        service_endpoints,
        restart_triggers: model.restart_triggers.or_default(),
        recipients,
        lost_hosts: model.lost_hosts.known()?.iter().filter_map(|it| name(it)).collect(),
        is_protected: *model.deletion_protection.known()?,
        on_destroy: match model.on_destroy.known()?.as_str() {
            "purge" => OnDestroy::Purge,
            _ => OnDestroy::Keep,
        },
    };
    Some(Desired::new(spec).map_err(|refusals| refusals.iter().map(explain).collect()))
}

fn encryption(text: &str) -> Encryption {
    match text {
        "none" => Encryption::None,
        "kms" => Encryption::Kms,
        _ => Encryption::Secretbox,
    }
}

fn tls_version(text: &str) -> TlsVersion {
    if text == "1.3" { TlsVersion::V13 } else { TlsVersion::V12 }
}

fn additional_issuers(model: &ControlPlaneModel) -> Option<BTreeSet<Issuer>> {
    let written = model.additional_service_account_issuers.known().into_iter().flatten();
    written.map(|it| it.parse().ok()).collect()
}

/// Returns the valid elements of `recovery_recipients`, and adds an error for each invalid one.
fn recipients(texts: &[String], errors: &mut Diagnostics) -> BTreeSet<Recipient> {
    let parse = |(index, text): (usize, &String)| {
        let at = Path::root("recovery_recipients").index(index);
        parse_recipient(text, at).map_err(|it| errors.push(it)).ok()
    };
    texts.iter().enumerate().filter_map(parse).collect()
}

/// Parses each string. Returns the valid values, and adds an error with this `title` for each invalid one.
fn each<'a, T>(
    texts: impl IntoIterator<Item = &'a String>,
    title: &str,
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
            Err(error) => {
                errors.push(refused(title, Some(at(index)), format!("{text:?}: {error}.")));
            }
        }
    }
    found
}

/// Returns the feature gates with valid names, and adds an error for each invalid name.
fn feature_gates(gates: &BTreeMap<String, bool>, errors: &mut Diagnostics) -> BTreeMap<Word, bool> {
    let mut found = BTreeMap::new();
    for (gate, is_on) in gates {
        match gate.parse::<Word>() {
            Ok(gate) => drop(found.insert(gate, *is_on)),
            Err(error) => {
                let at = Path::root("feature_gates").key(gate);
                errors.push(refused("Invalid feature gate name", Some(at), format!("{error}.")));
            }
        }
    }
    found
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
    Some(Extras { arguments, environment, secrets, config: None })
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

/// Returns the placement of the node `key`.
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
    let detail = "A node name must have 1 to 63 characters: letters, digits, `-`, `_` and `.`.";
    Diagnostic::error(summary, detail).at(Path::root("nodes").key(key))
}

/// Converts a refusal into an error at the attribute that causes it.
pub(super) fn explain(refusal: &Refusal) -> Diagnostic {
    refused(refusal.title(), path(&refusal.subject()), refusal)
}

/// Like [`desired`], but the machines that Terraform destroys count as lost hosts too.
pub(super) fn for_run(
    prior: Option<&ControlPlaneModel>,
    wanted: &ControlPlaneModel,
) -> Option<Result<Desired, Diagnostics>> {
    let lost_hosts = lost_hosts::<super::ControlPlane>(prior, wanted).into();
    desired(&ControlPlaneModel { lost_hosts, ..wanted.clone() })
}

/// Converts a refusal into a diagnostic for a plan.
///
/// Terraform makes a normal plan before it plans a destroy, so an error would block the destroy. Lost keys are therefore only a warning,
/// and so are unmanaged encryption keys unless `deletion_protection` prevents a destroy anyway.
pub(super) fn explain_early(refusal: &Refusal, is_protected: bool) -> Diagnostic {
    let hint = "An apply changes nothing until this is fixed. A destroy still works and removes the remaining services.";
    match refusal {
        Refusal::KeysLost => Diagnostic::warning(refusal.title(), refusal).hint(hint),
        Refusal::UnmanagedEncryption { .. } if !is_protected => {
            Diagnostic::warning(refusal.title(), refusal).hint(hint)
        }
        refusal => explain(refusal),
    }
}

/// Returns the path of the attribute that a refusal is about.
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

/// Lists the certificates that the CA has to sign. The list is empty while they are unknown.
pub(super) fn profiles(model: &ControlPlaneModel) -> Vec<Profile> {
    let certificates = certificates::certificate_spec(
        &super::model::endpoints::certificates(model),
        CaSpecs::new(),
    );
    let known = desired(model).and_then(Result::ok).zip(certificates);
    known.map(|it| control_plane::profiles(&it.0, &it.1)).unwrap_or_default()
}
