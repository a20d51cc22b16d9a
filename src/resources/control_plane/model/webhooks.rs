//! Authorization webhooks, the audit webhook and admission plugin settings. Their credentials are write-only and never in the state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use planner::control_plane::{
    ALWAYS_ADMIT, Admission, Authorizer, Domain, OWN_AUTHORIZERS, POD_SECURITY, PodSecurity,
    Refusal, SecretFile, Word,
};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model;
use tfplugin::model::same_duration;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::ControlPlaneModel;
use crate::reports::explain::refused;

/// The longest timeout that API servers accept for an authorization webhook.
const MAX_TIMEOUT: Duration = Duration::from_secs(30);

model! {
    /// Additional authorizers, which are consulted after Node and RBAC.
    pub(crate) struct AuthorizationModel {
        /// Webhooks that are consulted, in this order, for requests that neither Node nor RBAC allows. They are never consulted for
        /// members of `ha:cluster-admins`.
        webhooks: Value<Vec<AuthorizerModel>> = optional(),
    }
}

model! {
    /// An authorization webhook, with the fields of Kubernetes' `AuthorizationConfiguration`.
    pub(crate) struct AuthorizerModel {
        /// Name of the webhook in metrics: lower-case letters, digits, `-` and `.`.
        name: Value<String> = required().check(text("lower-case letters, digits, `-` and `.`, such as `policy`", |it| it.parse::<Domain>().is_ok())),
        /// Kubeconfig in YAML with the webhook's URL, CA and client credentials, limited to 1 MiB and 100 levels of nesting. It is not
        /// stored in the state. Required.
        kubeconfig_wo: Value<String> = optional().write_only().check(not_empty()),
        /// Version of `kubeconfig_wo`, 1 or higher. Raise it to send a new kubeconfig.
        kubeconfig_wo_version: Value<i64> = required().check(at_least(1)),
        /// Timeout of a request to the webhook, at most `30s`. Default: `3s`.
        timeout: Value<Duration> = optional().same_when(same_duration),
        /// Time for which the API servers cache a response that allows a request. Default: `5m`.
        authorized_ttl: Value<Duration> = optional().same_when(same_duration),
        /// Time for which the API servers cache a response that does not allow a request. Default: `30s`.
        unauthorized_ttl: Value<Duration> = optional().same_when(same_duration),
        /// Behaviour when the webhook does not answer: `NoOpinion` consults the next authorizer, and `Deny` rejects the request.
        /// Default: `NoOpinion`.
        failure_policy: Value<String> = optional().check(one_of(&["NoOpinion", "Deny"])),
        /// Conditions that a request must meet to be sent to the webhook. Default: none.
        match_conditions: Value<Vec<MatchConditionModel>> = optional(),
    }
}

model! {
    /// A condition for requests.
    pub(crate) struct MatchConditionModel {
        /// CEL expression that must be true, such as `!('system:nodes' in request.groups)`.
        expression: Value<String> = required().check(not_empty()),
    }
}

model! {
    /// Settings of admission plugins.
    pub(crate) struct AdmissionModel {
        /// Default Pod Security levels for namespaces without `pod-security.kubernetes.io` labels.
        pod_security: Value<PodSecurityModel> = optional(),
        /// Plugin configurations in YAML, by plugin name, such as `EventRateLimit` or `ImagePolicyWebhook`. The listed plugins are
        /// enabled. `{kubeconfig}` in a configuration is replaced with the path of `kubeconfig_wo` on the node. Each configuration is
        /// limited to 1 MiB and 100 levels of nesting.
        plugins: Value<BTreeMap<String, String>> = optional(),
        /// Kubeconfig in YAML for the webhooks that `plugins` refer to, limited to 1 MiB and 100 levels of nesting. It is not stored in
        /// the state. Requires `kubeconfig_wo_version`.
        kubeconfig_wo: Value<String> = optional().write_only().check(not_empty()),
        /// Version of `kubeconfig_wo`, 1 or higher. Raise it to send a new kubeconfig.
        kubeconfig_wo_version: Value<i64> = optional().check(at_least(1)),
    }
}

model! {
    /// Pod Security Standards for the whole cluster: `privileged`, `baseline` or `restricted`.
    pub(crate) struct PodSecurityModel {
        /// Pods that violate this level are rejected. Default: `privileged`.
        enforce: Value<String> = optional().check(one_of(&["privileged", "baseline", "restricted"])),
        /// Pods that violate this level are marked in the audit log. Default: `privileged`.
        audit: Value<String> = optional().check(one_of(&["privileged", "baseline", "restricted"])),
        /// Pods that violate this level cause a warning to the user. Default: `privileged`.
        warn: Value<String> = optional().check(one_of(&["privileged", "baseline", "restricted"])),
        /// Namespaces whose pods are exempt from the checks, such as `kube-system`.
        exempt_namespaces: Value<BTreeSet<String>> = optional(),
        /// Users whose pods are exempt from the checks.
        exempt_usernames: Value<BTreeSet<String>> = optional(),
        /// Runtime classes whose pods are exempt from the checks.
        exempt_runtime_classes: Value<BTreeSet<String>> = optional(),
    }
}

model! {
    /// A webhook that receives audit events.
    pub(crate) struct AuditWebhookModel {
        /// Kubeconfig in YAML with the webhook's URL, CA and client credentials, limited to 1 MiB and 100 levels of nesting. It is not
        /// stored in the state. Required.
        kubeconfig_wo: Value<String> = optional().write_only().check(not_empty()),
        /// Version of `kubeconfig_wo`, 1 or higher. Raise it to send a new kubeconfig.
        kubeconfig_wo_version: Value<i64> = required().check(at_least(1)),
    }
}

/// Combines a write-only kubeconfig with its version. A model from the state has only the version.
fn secret(content: &Value<String>, version: &Value<i64>) -> Option<SecretFile> {
    // The file on the node begins with a version line, and Kubernetes skips a byte order mark only at the start of a file.
    let content = content.known().map(|it| formats::text::decode(it).into_owned());
    Some(SecretFile { version: *version.known()?, content })
}

/// Returns the kubeconfig of the audit webhook.
pub(crate) fn of_audit(model: &Value<AuditWebhookModel>) -> Option<SecretFile> {
    let model = model.known()?;
    secret(&model.kubeconfig_wo, &model.kubeconfig_wo_version)
}

fn webhooks() -> Path {
    Path::root("authorization").attribute("webhooks")
}

/// Converts the configured authorization webhooks, and adds their errors to `errors`. All values must be known.
pub(crate) fn authorizers(
    model: &Value<AuthorizationModel>,
    errors: &mut Diagnostics,
) -> Vec<Authorizer> {
    let written = model.known().and_then(|it| it.webhooks.known());
    let mut found: Vec<Authorizer> = Vec::new();
    for (index, it) in written.into_iter().flatten().enumerate() {
        let at = webhooks().index(index);
        // The error of an invalid webhook has already been reported.
        let Some(authorizer) = authorizer(it) else { continue };
        let is_own = OWN_AUTHORIZERS.iter().any(|(_, name)| *name == authorizer.name.as_str());
        if is_own || found.iter().any(|other| other.name == authorizer.name) {
            let why = format!(
                "The name {} is already used by a built-in authorizer or an earlier webhook. Choose another name.",
                authorizer.name
            );
            errors.push(refused("Duplicate authorizer name", Some(at.attribute("name")), why));
        }
        for (name, time, max) in [
            ("timeout", authorizer.timeout, MAX_TIMEOUT),
            ("authorized_ttl", authorizer.authorized_ttl, Duration::MAX),
            ("unauthorized_ttl", authorizer.unauthorized_ttl, Duration::MAX),
        ] {
            if time.as_millis() == 0 || max < time {
                let why = format!(
                    "`{name}` is {time:?}. Durations must be at least 1 ms, and `timeout` must be no more than 30 s."
                );
                let title = "Invalid duration for an authorization webhook";
                errors.push(refused(title, Some(at.attribute(name)), why));
            }
        }
        found.push(authorizer);
    }
    found
}

fn authorizer(model: &AuthorizerModel) -> Option<Authorizer> {
    let time = |it: &Value<Duration>, usual| it.known().copied().unwrap_or(usual);
    let conditions = model.match_conditions.known().into_iter().flatten();
    Some(Authorizer {
        name: model.name.known()?.parse().ok()?,
        kubeconfig: secret(&model.kubeconfig_wo, &model.kubeconfig_wo_version)?,
        timeout: time(&model.timeout, Duration::from_secs(3)),
        authorized_ttl: time(&model.authorized_ttl, Duration::from_mins(5)),
        unauthorized_ttl: time(&model.unauthorized_ttl, Duration::from_secs(30)),
        denies_on_failure: model.failure_policy.known().is_some_and(|it| it == "Deny"),
        match_conditions: conditions.map(|it| it.expression.or_default()).collect(),
    })
}

/// Converts `admission` and the lists of enabled and disabled plugins, and adds their errors to `errors`. All values must be known.
pub(crate) fn admission(
    model: &Value<AdmissionModel>,
    (enabled, disabled): (Vec<Word>, Vec<Word>),
    errors: &mut Diagnostics,
) -> Admission {
    let (enabled, disabled) = (enabled.into_iter().collect(), disabled.into_iter().collect());
    let usual = Admission { enabled, disabled, ..Admission::default() };
    let Some(model) = model.known() else { return usual };
    let kubeconfig = secret(&model.kubeconfig_wo, &model.kubeconfig_wo_version);
    let mut plugins = BTreeMap::new();
    for (name, written) in model.plugins.known().into_iter().flatten() {
        let error = match name.parse::<Word>() {
            Err(error) => format!("{error}."),
            Ok(word) if word.as_str() == POD_SECURITY => {
                "Configure this plugin with `admission.pod_security` instead.".to_owned()
            }
            Ok(word) if word.as_str() == ALWAYS_ADMIT => {
                format!("{}.", Refusal::UnsafePlugin(word))
            }
            _ if kubeconfig.is_none() && written.contains(Admission::KUBECONFIG) => {
                "The configuration refers to a kubeconfig, but none is given: set `admission.kubeconfig_wo`."
                    .to_owned()
            }
            Ok(word) => {
                plugins.insert(word, written.clone());
                continue;
            }
        };
        let at = Path::root("admission").attribute("plugins").key(name);
        errors.push(refused("Invalid admission plugin configuration", Some(at), error));
    }
    Admission { plugins, kubeconfig, pod_security: pod_security(&model.pod_security), ..usual }
}

fn pod_security(model: &Value<PodSecurityModel>) -> Option<PodSecurity> {
    let model = model.known()?;
    let names = |it: &Value<BTreeSet<String>>| it.or_default().into_iter().collect();
    Some(PodSecurity {
        enforce: model.enforce.known().cloned(),
        audit: model.audit.known().cloned(),
        warn: model.warn.known().cloned(),
        namespaces: names(&model.exempt_namespaces),
        usernames: names(&model.exempt_usernames),
        runtime_classes: names(&model.exempt_runtime_classes),
    })
}

/// Reports a kubeconfig without a version, a version without a kubeconfig, and an audit webhook without an audit log. Takes the
/// configuration, because plans and states have no write-only values.
pub(crate) fn check(config: &ControlPlaneModel) -> Diagnostics {
    let mut errors = Diagnostics::new();
    let mut judge = |at: Path, content: &Value<String>, version: &Value<i64>| {
        // An unknown value may turn out to be null, so it is not reported.
        let (missing, why) = match (content, version) {
            (Value::Null, Value::Known(_)) => (
                "kubeconfig_wo",
                "`kubeconfig_wo_version` is set, but `kubeconfig_wo` is not. Set it too.",
            ),
            (Value::Known(_), Value::Null) => {
                let why = "`kubeconfig_wo` needs `kubeconfig_wo_version`: set it to 1, and raise it whenever `kubeconfig_wo` changes.";
                ("kubeconfig_wo_version", why)
            }
            _ => return,
        };
        errors.push(refused(&format!("Missing `{missing}`"), Some(at.attribute(missing)), why));
    };
    let written = config.authorization.known().and_then(|it| it.webhooks.known());
    for (index, it) in written.into_iter().flatten().enumerate() {
        judge(webhooks().index(index), &it.kubeconfig_wo, &it.kubeconfig_wo_version);
    }
    if let Some(it) = config.admission.known() {
        judge(Path::root("admission"), &it.kubeconfig_wo, &it.kubeconfig_wo_version);
    }
    if let Some(it) = config.audit.known().and_then(|it| it.webhook.known()) {
        let at = Path::root("audit").attribute("webhook");
        judge(at.clone(), &it.kubeconfig_wo, &it.kubeconfig_wo_version);
        if config.audit_log.known() == Some(&false) {
            let why = "`audit.webhook` receives the events of the audit log, but `audit_log` is false. Remove `audit.webhook`, or set `audit_log = true`.";
            errors.push(refused("The audit webhook requires the audit log", Some(at), why));
        }
    }
    errors
}

/// Returns the planned model with the write-only values from the configuration.
pub(crate) fn with_secrets(
    planned: &ControlPlaneModel,
    config: &ControlPlaneModel,
) -> ControlPlaneModel {
    let mut whole = planned.clone();
    whole.ca.clone_from(&config.ca);
    for (component, written) in [
        (&mut whole.api_server, &config.api_server),
        (&mut whole.controller_manager, &config.controller_manager),
        (&mut whole.scheduler, &config.scheduler),
    ] {
        if let (Some(component), Some(written)) = (component.known_mut(), written.known()) {
            component.environment_wo.clone_from(&written.environment_wo);
        }
    }
    let planned = whole.authorization.known_mut().and_then(|it| it.webhooks.known_mut());
    let written = config.authorization.known().and_then(|it| it.webhooks.known());
    for (planned, written) in planned.into_iter().flatten().zip(written.into_iter().flatten()) {
        planned.kubeconfig_wo.clone_from(&written.kubeconfig_wo);
    }
    if let (Some(planned), Some(written)) = (whole.admission.known_mut(), config.admission.known())
    {
        planned.kubeconfig_wo.clone_from(&written.kubeconfig_wo);
    }
    let planned = whole.serving_certificates.known_mut().into_iter().flatten();
    for (planned, written) in planned.zip(config.serving_certificates.known().into_iter().flatten())
    {
        planned.private_key_wo.clone_from(&written.private_key_wo);
    }
    let planned = whole.audit.known_mut().and_then(|it| it.webhook.known_mut());
    let written = config.audit.known().and_then(|it| it.webhook.known());
    if let (Some(planned), Some(written)) = (planned, written) {
        planned.kubeconfig_wo.clone_from(&written.kubeconfig_wo);
    }
    whole
}
