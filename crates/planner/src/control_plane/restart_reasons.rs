//! The reasons for the restarts in a plan. They are derived from the predicted steps, and never influence the planner's decisions.

use std::collections::BTreeMap;
use std::slice::from_ref;

use super::arguments::Component;
use super::authentication::read_at_start;
use super::desired::{Desired, Spec};
use super::files::files;
use super::keyring::Keyring;
use super::layout::Layout;
use super::observed::{Facts, Observed};
use super::predict::predict;
use super::rotation::{KmsUse, Rotation};
use super::steps::Step;
use super::unit::service;
use super::version::Version;
use crate::Step as _;
use crate::name::{List, Name};

const ETCD_MEMBERS: &str = "etcd endpoints changed";
const ENCRYPTION_KEYS: &str = "encryption keys changed";
const ACCOUNT_KEYS: &str = "service account keys changed";

/// A function that copies one setting from the second spec into the first.
type CopySetting = fn(&mut Spec, &Spec);

/// The settings that can require a restart, each with its reason. `nodes` must come first, because a node may have been renamed.
const SETTINGS: &[(&str, CopySetting)] = &[
    ("the node's address changed", |to, from| to.nodes.clone_from(&from.nodes)),
    ("etcd data was replaced", |to, from| to.etcd.generation = from.etcd.generation),
    ("`emulated_version` changed", |to, from| to.emulated = from.emulated),
    ("`service_cidrs` changed", |to, from| to.service_cidrs.clone_from(&from.service_cidrs)),
    ("`pod_cidrs` changed", |to, from| to.pod_cidrs.clone_from(&from.pod_cidrs)),
    ("service account issuers changed", |to, from| {
        to.issuer.clone_from(&from.issuer);
        to.additional_issuers.clone_from(&from.additional_issuers);
    }),
    ("`api_server` changed", |to, from| to.api_server.clone_from(&from.api_server)),
    ("`controller_manager` changed", |to, from| {
        to.controller_manager.clone_from(&from.controller_manager);
    }),
    ("`scheduler` changed", |to, from| to.scheduler.clone_from(&from.scheduler)),
    ("`feature_gates` changed", |to, from| to.feature_gates.clone_from(&from.feature_gates)),
    ("`enable_admission_plugins` changed", |to, from| {
        to.admission.enabled.clone_from(&from.admission.enabled);
    }),
    ("`disable_admission_plugins` changed", |to, from| {
        to.admission.disabled.clone_from(&from.admission.disabled);
    }),
    ("`admission` changed", |to, from| to.admission.clone_from(&from.admission)),
    ("`audit_log` changed", |to, from| {
        if to.audit.is_some() != from.audit.is_some() {
            to.audit.clone_from(&from.audit);
        }
    }),
    ("`audit` changed", |to, from| to.audit.clone_from(&from.audit)),
    ("`kms` changed", |to, from| to.kms.clone_from(&from.kms)),
    // Only the generation of the service account key affects flags and file names.
    (ACCOUNT_KEYS, |to, from| to.rotations = from.rotations),
    ("CA settings changed", |to, from| to.manages_ca = from.manages_ca),
    ("`verify_kubelet_certificates` changed", |to, from| {
        to.verifies_kubelets = from.verifies_kubelets;
    }),
    ("`anonymous_paths` changed", |to, from| to.anonymous_paths.clone_from(&from.anonymous_paths)),
    ("`authentication` changed", |to, from| to.jwt.clone_from(&from.jwt)),
    ("`authorization` changed", |to, from| to.authorizers.clone_from(&from.authorizers)),
    ("`serving_certificates` changed", |to, from| {
        to.serving_certificates.clone_from(&from.serving_certificates);
    }),
    ("`tls_min_version` changed", |to, from| to.tls_min_version = from.tls_min_version),
    ("`tls_cipher_suites` changed", |to, from| {
        to.tls_cipher_suites.clone_from(&from.tls_cipher_suites);
    }),
    ("`shutdown_delay` changed", |to, from| to.shutdown_delay = from.shutdown_delay),
    ("`metrics` changed", |to, from| to.metrics = from.metrics),
    ("`service_endpoints` changed", |to, from| {
        to.service_endpoints.clone_from(&from.service_endpoints);
    }),
    ("`restart_triggers` changed", |to, from| {
        to.restart_triggers.clone_from(&from.restart_triggers);
    }),
];

/// Returns true if two pairs of spec and node render the same unit and files for a component, apart from the version.
///
/// `relevant_part` receives a file's path and content, and returns the part to compare.
pub fn renders_same(
    component: Component,
    before: (&Desired, &Name),
    now: (&Desired, &Name),
    relevant_part: for<'a> fn(&str, &'a [u8]) -> &'a [u8],
) -> bool {
    let rendered = |(desired, key): (&Desired, &Name)| {
        // The host's root directory is the same for both specs.
        let at = Layout::new(&desired.name, "").ok()?;
        let placement = *desired.nodes.get(key)?;
        let unit = service(desired, component, placement, before.0.version, &at);
        let files =
            files(desired, component, placement, &at, &Keyring::default()).into_iter().map(|it| {
                let content = relevant_part(&it.path, it.content.as_bytes()).to_vec();
                (it.path, content)
            });
        // The KMS settings are in the encryption configuration, which cannot be rendered without the nodes' keys.
        let kms = desired.kms.clone().filter(|_| desired.needs_key(component));
        Some((unit, files.collect::<Vec<_>>(), kms))
    };
    match (rendered(before), rendered(now)) {
        (Some(before), Some(now)) => before == now,
        _ => false,
    }
}

/// Returns a reason for each changed setting that requires a restart of the component on this node.
///
/// Applies the changes one at a time and compares the rendered results, so settings that the component ignores or reloads are omitted.
/// So are etcd's members, for which [`describe_steps`] looks at the running API server.
pub fn changed_settings(
    component: Component,
    before: (&Desired, &Name),
    now: (&Desired, &Name),
) -> Vec<&'static str> {
    let target: &Spec = now.0;
    let (mut current, mut key) = (before.0.with_members(&target.etcd.endpoints), before.1);
    let mut reasons = Vec::new();
    for (reason, copy) in SETTINGS {
        let edited = current.edited(|spec| copy(spec, target));
        if !renders_same(component, (&current, key), (&edited, now.1), read_at_start) {
            reasons.push(*reason);
        }
        current = edited;
        key = now.1;
    }
    reasons
}

/// Returns the lines of a plan: all steps except bookkeeping, with the specific reasons for each restart.
///
/// `steps` were predicted from `observed`. `changed` returns the reasons that follow from the configuration, such as those of
/// [`changed_settings`]; they apply until the component's first start in the plan. A restart without a known reason keeps the step's
/// general text.
pub fn describe_steps(
    desired: &Desired,
    observed: &Observed,
    steps: &[Step],
    changed: impl Fn(&Name, Component) -> Vec<&'static str>,
) -> Vec<String> {
    let mut simulated = observed.clone();
    // The keyring of each component at its latest start in this plan.
    let mut started: BTreeMap<(&Name, Component), Rotation> = BTreeMap::new();
    let mut lines = Vec::new();
    for step in steps {
        if let Step::Reconfigure { host, components, version } = step {
            let mut reasons: Vec<String> = Vec::new();
            for &component in components {
                let running = facts(&simulated, host).and_then(|it| it.part(component).running);
                let before =
                    running.or(facts(&simulated, host).and_then(|it| it.part(component).on_disk));
                if let Some(before) = before.filter(|it| it.version != *version) {
                    add_once(&mut reasons, version_change(desired, before.version, *version));
                }
                if component == Component::ApiServer
                    && facts(&simulated, host).is_some_and(|it| it.lacks_members(desired, host))
                {
                    add_once(&mut reasons, ETCD_MEMBERS.to_owned());
                }
                let (mut found, before) = match started.get(&(host, component)) {
                    Some(keyring) => (Vec::new(), *keyring),
                    None => (changed(host, component), rotation(observed, host)),
                };
                found.extend(changed_keys(component, desired, before, rotation(&simulated, host)));
                for reason in found {
                    add_once(&mut reasons, reason.to_owned());
                }
            }
            lines.push(if reasons.is_empty() {
                step.to_string()
            } else {
                format!("restart {} on {host}: {}", List(components), reasons.join(", "))
            });
        } else if !step.is_bookkeeping() {
            lines.push(step.to_string());
        }
        predict(desired, &mut simulated, step);
        let (hosts, components) = started_by(step);
        for host in hosts {
            for &component in components {
                started.insert((host, component), rotation(&simulated, host));
            }
        }
    }
    lines
}

fn version_change(desired: &Desired, from: Version, to: Version) -> String {
    let change = if from < to { "upgrade" } else { "downgrade" };
    match desired.minor_of(to) {
        minor if minor < to.minor => format!("{change} to {to} that emulates 1.{minor}"),
        _ => format!("{change} to {to}"),
    }
}

fn add_once(reasons: &mut Vec<String>, reason: String) {
    if !reasons.contains(&reason) {
        reasons.push(reason);
    }
}

fn facts<'a>(observed: &'a Observed, host: &Name) -> Option<&'a Facts> {
    observed.nodes.get(host)?.seen()
}

fn rotation(observed: &Observed, host: &Name) -> Rotation {
    facts(observed, host).map(|it| it.rotation).unwrap_or_default()
}

/// Returns the hosts and the components that a step starts with the desired settings.
fn started_by(step: &Step) -> (&[Name], &[Component]) {
    const API_SERVER: &[Component] = &[Component::ApiServer];
    match step {
        Step::Begin { hosts } | Step::Join { hosts } => (hosts.as_slice(), API_SERVER),
        Step::Start { hosts, components } => (hosts.as_slice(), components.as_slice()),
        Step::Reconfigure { host, components, .. } => (from_ref(host), components.as_slice()),
        _ => Default::default(),
    }
}

/// Returns a reason for each kind of key that the component reads and that differs between two states of the keyring.
fn changed_keys(
    component: Component,
    desired: &Desired,
    before: Rotation,
    now: Rotation,
) -> Vec<&'static str> {
    let encryption = |it: Rotation| {
        let has_older_keys = 1 < it.newest.encryption_key && it.needs_rewrite(desired);
        (
            it.newest.encryption_key,
            it.active.encryption_key,
            it.kms == KmsUse::Writes,
            has_older_keys,
        )
    };
    let trusted = |it: Rotation| (it.newest.service_account_key, it.trusts_previous);
    let has_new_signer = before.active.service_account_key != now.active.service_account_key;
    let (is_encryption_changed, is_account_changed) = match component {
        Component::ApiServer => (
            encryption(before) != encryption(now),
            has_new_signer || trusted(before) != trusted(now),
        ),
        Component::ControllerManager => (false, has_new_signer),
        Component::Scheduler => (false, false),
    };
    let all = [(is_encryption_changed, ENCRYPTION_KEYS), (is_account_changed, ACCOUNT_KEYS)];
    all.into_iter().filter_map(|(is_changed, reason)| is_changed.then_some(reason)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Next;
    use crate::control_plane::next;
    use crate::control_plane::notation::{jwt, observe, spec, want};
    use crate::host::Metrics;

    fn edited_spec(edit: impl Fn(&mut Spec)) -> Desired {
        let mut spec = spec("a", "1.34");
        edit(&mut spec);
        Desired::new(spec).unwrap()
    }

    /// Plans from the observation `have`, and returns the restart lines. `changed` is the reason from the configuration, if any.
    fn restarts(desired: &Desired, have: &str, changed: &[&'static str]) -> Vec<String> {
        let observed = observe(desired, have).unwrap();
        let (mut simulated, mut steps) = (observed.clone(), Vec::new());
        while let Next::Act(step) = next(desired, &simulated) {
            predict(desired, &mut simulated, &step);
            steps.push(step);
            assert!(steps.len() < 100, "{steps:?}");
        }
        let mut lines = describe_steps(desired, &observed, &steps, |_, _| changed.to_vec());
        assert_eq!(lines.len(), steps.iter().filter(|it| !it.is_bookkeeping()).count());
        lines.retain(|it| it.starts_with("restart "));
        lines
    }

    #[test]
    fn names_only_settings_that_need_restart() {
        let (before, node) = (want("a", "1.34"), "a".parse::<Name>().unwrap());
        let check = |now: &Desired, component: Component, expected: &[&str]| {
            assert_eq!(changed_settings(component, (&before, &node), (now, &node)), expected);
        };
        let now = edited_spec(|spec| {
            spec.etcd.endpoints.truncate(1);
            spec.audit.as_mut().unwrap().max_age = 7;
            spec.metrics = Metrics::Node;
            // API servers reload issuers.
            spec.jwt = vec![jwt("https://login.example.test")];
        });
        check(&now, Component::ApiServer, &["`audit` changed"]);
        check(&now, Component::Scheduler, &["`metrics` changed"]);
        check(
            &edited_spec(|spec| spec.audit = None),
            Component::ApiServer,
            &["`audit_log` changed"],
        );
        check(&want("a", "1.35"), Component::ApiServer, &[]);
    }

    #[test]
    fn ignores_rename_of_node() {
        let (old, new) = ("a".parse::<Name>().unwrap(), "b".parse::<Name>().unwrap());
        let before = want("a", "1.34");
        let renamed = edited_spec(|spec| spec.nodes = [(new.clone(), before.nodes[&old])].into());
        let check = |now: &Desired, expected: &[&str]| {
            assert_eq!(
                changed_settings(Component::ApiServer, (&before, &old), (now, &new)),
                expected
            );
        };
        check(&renamed, &[]);
        check(&want("b", "1.34"), &["the node's address changed"]);
    }

    #[test]
    fn names_upgrade_once_for_both_controllers() {
        let expected = [
            "restart kube-apiserver on a: upgrade to 1.35.4",
            "restart kube-controller-manager, kube-scheduler on a: upgrade to 1.35.4",
        ];
        assert_eq!(restarts(&want("a", "1.35"), "a healthy leader 1.34.4", &[]), expected);
    }

    #[test]
    fn names_changed_setting_only_at_first_restart() {
        let desired = edited_spec(|spec| spec.rotations.encryption_key = 2);
        let expected = [
            "restart kube-apiserver on a: `audit` changed, encryption keys changed",
            "restart kube-apiserver on a: encryption keys changed",
            "restart kube-apiserver on a: encryption keys changed",
        ];
        assert_eq!(restarts(&desired, "a healthy leader", &["`audit` changed"]), expected);
    }

    #[test]
    fn names_service_account_keys() {
        let desired = edited_spec(|spec| spec.rotations.service_account_key = 2);
        let expected = [
            "restart kube-apiserver on a: service account keys changed",
            "restart kube-apiserver on a: service account keys changed",
            "restart kube-controller-manager on a: service account keys changed",
        ];
        assert_eq!(restarts(&desired, "a healthy leader", &[]), expected);
    }

    #[test]
    fn names_insufficient_etcd_members() {
        let have = "a healthy leader started with former members";
        let expected = "restart kube-apiserver on a: etcd endpoints changed";
        assert_eq!(restarts(&want("a", "1.34"), have, &[]), [expected]);
    }

    #[test]
    fn gives_general_reason_for_drift() {
        let have = "a healthy leader with other settings of its API server";
        let expected = "restart kube-apiserver on a with Kubernetes 1.34.4: the deployed version or settings differ from the configuration";
        assert_eq!(restarts(&want("a", "1.34"), have, &[]), [expected]);
    }
}
