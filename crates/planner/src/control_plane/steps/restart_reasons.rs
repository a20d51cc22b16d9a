//! The reasons for the restarts in a plan. They are derived from the predicted steps, and never influence the planner's decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;

use super::Step;
use super::predict::predict;
use crate::Step as _;
use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::desired::version::Version;
use crate::control_plane::desired::{Desired, Spec};
use crate::control_plane::files::etcd_proxy::Route;
use crate::control_plane::files::files;
use crate::control_plane::files::keyring::Keyring;
use crate::control_plane::files::layout::Layout;
use crate::control_plane::files::start_settings::StartSettings;
use crate::control_plane::files::units::service;
use crate::control_plane::observed::{Facts, Observed};
use crate::control_plane::phases::key_rotation::Rotation;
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
    ("etcd's election timeout changed", |to, from| {
        to.etcd.election_timeout = from.etcd.election_timeout;
    }),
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
    ("`scheduler_config` changed", |to, from| {
        to.scheduler.config.clone_from(&from.scheduler.config);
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

/// Returns an empty keyring that tells only whether an apply of `spec` has given the node separate signer files.
fn keyring_after(spec: &Desired) -> Keyring {
    Keyring { has_signer: spec.manages_ca, ..Keyring::default() }
}

/// Returns true if two pairs of spec and node render the same unit and files for a component, apart from the version.
pub fn renders_same(
    component: Component,
    before: (&Desired, &Name),
    now: (&Desired, &Name),
) -> bool {
    let version = before.0.version;
    let keyring = keyring_after(before.0);
    let render = |(desired, key): (&Desired, &Name)| {
        // The host's root directory is the same for both specs.
        let layout = Layout::new(&desired.name, "").ok()?;
        let placement = *desired.nodes.get(key)?;
        let unit =
            service(&desired.with_signer_of(&keyring), component, placement, version, &layout);
        Some((unit, files(desired, component, placement, &layout, &keyring)))
    };
    starts_same(component, before, now) && render(before) == render(now)
}

/// Returns true if a component needs no restart to go from one pair of spec and node to another, apart from the version and the keys.
pub fn starts_same(
    component: Component,
    before: (&Desired, &Name),
    now: (&Desired, &Name),
) -> bool {
    let version = before.0.version;
    let keyring = keyring_after(before.0);
    let settings = |(desired, key): (&Desired, &Name)| {
        let placement = *desired.nodes.get(key)?;
        Some(StartSettings::new(desired, component, placement, version, &keyring))
    };
    let loses_proxy = component == Component::ApiServer
        && (before.0.route, now.0.route) == (Route::Proxy, Route::Direct);
    !loses_proxy && settings(before).is_some() && settings(before) == settings(now)
}

/// Returns a reason for each changed setting that requires a restart of the component on this node.
///
/// Applies the changes one at a time and compares the [`StartSettings`], so settings that the component ignores or reloads are omitted.
/// So are etcd's members, for which [`describe_steps`] looks at the running API server.
pub fn changed_settings(
    component: Component,
    before: (&Desired, &Name),
    now: (&Desired, &Name),
) -> Vec<&'static str> {
    let (old_spec, old_key) = before;
    let (new_spec, new_key) = now;
    let mut current = old_spec.with_members(&new_spec.etcd.endpoints);
    let mut current_key = old_key;
    let mut reasons = Vec::new();
    for (reason, copy) in SETTINGS {
        let edited = current.edited(|spec| copy(spec, new_spec));
        if !starts_same(component, (&current, current_key), (&edited, new_key)) {
            reasons.push(*reason);
        }
        current = edited;
        current_key = new_key;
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
                reasons.extend(node_reasons(desired, &simulated, host, component, *version));
                let keys_at_start = started.get(&(host, component)).copied();
                if keys_at_start.is_none() {
                    reasons.extend(changed(host, component).into_iter().map(str::to_owned));
                }
                let old_keys = keys_at_start.unwrap_or_else(|| rotation(observed, host));
                let new_keys = rotation(&simulated, host);
                reasons.extend(
                    changed_keys(component, desired, old_keys, new_keys)
                        .into_iter()
                        .map(str::to_owned),
                );
            }
            let mut listed = BTreeSet::new();
            reasons.retain(|reason| listed.insert(reason.clone()));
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

/// Returns the reasons that follow from the component's state on the node: another version, or outdated etcd endpoints.
fn node_reasons(
    desired: &Desired,
    observed: &Observed,
    host: &Name,
    component: Component,
    version: Version,
) -> Vec<String> {
    let Some(facts) = facts(observed, host) else { return Vec::new() };
    let part = facts.part(component);
    let mut reasons = Vec::new();
    if let Some(current) = part.running.or(part.on_disk)
        && current.version != version
    {
        reasons.push(version_change(desired, current.version, version));
    }
    if component == Component::ApiServer && facts.lacks_members(desired, host) {
        reasons.push(ETCD_MEMBERS.to_owned());
    }
    reasons
}

fn version_change(desired: &Desired, from: Version, to: Version) -> String {
    let change = if from < to { "upgrade" } else { "downgrade" };
    match desired.minor_of(to) {
        minor if minor < to.minor => format!("{change} to {to} that emulates 1.{minor}"),
        _ => format!("{change} to {to}"),
    }
}

fn facts<'a>(observed: &'a Observed, host: &Name) -> Option<&'a Facts> {
    observed.nodes.get(host)?.seen()
}

fn rotation(observed: &Observed, host: &Name) -> Rotation {
    facts(observed, host).map(|facts| facts.rotation).unwrap_or_default()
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
    let has_new_signer = before.active.service_account_key != now.active.service_account_key;
    let trusts_other_keys = before.newest.service_account_key != now.newest.service_account_key
        || before.trusts_previous != now.trusts_previous;
    let mut reasons = Vec::new();
    match component {
        Component::ApiServer => {
            if is_encryption_changed(desired, before, now) || before.borrows != now.borrows {
                reasons.push(ENCRYPTION_KEYS);
            }
            if has_new_signer || trusts_other_keys {
                reasons.push(ACCOUNT_KEYS);
            }
        }
        Component::ControllerManager if has_new_signer => reasons.push(ACCOUNT_KEYS),
        Component::ControllerManager | Component::Scheduler => {}
    }
    reasons
}

/// Returns true if the encryption configuration differs between two states of the keyring.
fn is_encryption_changed(desired: &Desired, before: Rotation, now: Rotation) -> bool {
    let lists_older_keys =
        |rotation: Rotation| 1 < rotation.newest.encryption_key && rotation.needs_rewrite(desired);
    before.newest.encryption_key != now.newest.encryption_key
        || before.active.encryption_key != now.active.encryption_key
        || before.encrypts_with_kms() != now.encrypts_with_kms()
        || lists_older_keys(before) != lists_older_keys(now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Next;
    use crate::control_plane::tests::notation::{authorizer, jwt, observe, spec, want};
    use crate::control_plane::{Arguments, Encryption, Extras, PodSecurity, TlsVersion, next};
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

    /// The settings and the rendering are written separately, so this test ties them together.
    #[test]
    fn restarts_exactly_for_other_rendering() {
        fn arguments(component: Component) -> Extras {
            let arguments = Arguments::new(component, vec!["--v=2".to_owned()]).unwrap();
            Extras { arguments, ..Extras::default() }
        }
        let edits: [fn(&mut Spec); 26] = [
            |it| it.port = 443,
            |it| it.etcd.generation = 1,
            |it| it.etcd_prefix = "/other".parse().unwrap(),
            |it| it.emulated = Some(33),
            |it| it.service_cidrs.push("fd00::/108".parse().unwrap()),
            |it| it.pod_cidrs.push("fd01::/56".parse().unwrap()),
            |it| it.cluster_domain = "other.test".parse().unwrap(),
            |it| it.additional_issuers.extend("https://a.test".parse().ok()),
            |it| it.api_server = arguments(Component::ApiServer),
            |it| it.scheduler = arguments(Component::Scheduler),
            |it| it.controller_manager.secrets.version = 2,
            |it| it.feature_gates.extend([("A".parse().unwrap(), true)]),
            |it| it.admission.enabled.extend("AlwaysPullImages".parse().ok()),
            |it| it.admission.enabled.extend("NodeRestriction".parse().ok()),
            |it| it.admission.disabled.extend("EventRateLimit".parse().ok()),
            |it| it.admission.pod_security = Some(PodSecurity::default()),
            |it| it.audit = None,
            |it| it.encryption = Encryption::None,
            |it| it.rotations.service_account_key = 2,
            |it| it.manages_ca ^= true,
            |it| it.verifies_kubelets ^= true,
            |it| it.anonymous_paths.clear(),
            |it| it.authorizers.push(authorizer("policy")),
            |it| it.tls_min_version = TlsVersion::V13,
            |it| it.metrics = Metrics::Node,
            |it| it.service_endpoints.extend("192.0.2.200:6443".parse::<std::net::SocketAddr>()),
        ];
        let (before, node) = (want("a", "1.34"), "a".parse::<Name>().unwrap());
        let render = |desired: &Desired, component| {
            let (layout, placement) =
                (Layout::new(&desired.name, "").unwrap(), desired.nodes[&node]);
            let unit = service(desired, component, placement, desired.version, &layout);
            (unit, files(desired, component, placement, &layout, &Keyring::default()))
        };
        for (number, edit) in edits.into_iter().enumerate() {
            let now = before.edited(edit);
            for component in Component::ALL.iter().copied() {
                assert_eq!(
                    starts_same(component, (&before, &node), (&now, &node)),
                    render(&before, component) == render(&now, component),
                    "edit {number}, {component}"
                );
            }
        }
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
