//! What API servers ask others about, and what admission plugins are configured with. Credentials for it are in no state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use planner::kubernetes::{
    ALWAYS_ADMIT, Admission, Authorizer, Domain, OWN_AUTHORIZERS, POD_SECURITY, PodSecurity,
    Refusal, SecretFile, Word,
};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model;
use tfplugin::model::same_duration;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::ControlPlaneModel;
use super::spec::WHAT;
use crate::resources::refused;

/// What API servers wait for the answer of a webhook at most.
const MOST: Duration = Duration::from_secs(30);

model! {
    /// Who decides what a user may do, in addition to Node and RBAC.
    pub(crate) struct AuthorizationModel {
        /// Webhooks that are asked in this order about what neither Node nor RBAC allows. None is asked about `ha:cluster-admins`.
        webhooks: Value<Vec<AuthorizerModel>> = optional(),
    }
}

model! {
    /// A webhook that decides what a user may do, in the terms of Kubernetes' `AuthorizationConfiguration`.
    pub(crate) struct AuthorizerModel {
        /// Name of the webhook in metrics: lower-case letters, digits, `-` and `.`.
        name: Value<String> = required().check(text("lower-case letters, digits, `-` and `.`, such as `policy`", |it| it.parse::<Domain>().is_ok())),
        /// Kubeconfig in YAML with the URL of the webhook, its CA, and credentials for it, of at most 1 MiB and 100 levels of
        /// nesting. It is not in the state. Needed.
        kubeconfig_wo: Value<String> = optional().write_only().check(not_empty()),
        /// 1 or more. Raise it to send another `kubeconfig_wo`.
        kubeconfig_wo_version: Value<i64> = required().check(at_least(1)),
        /// How long an answer may take, up to `30s`. Default: `3s`.
        timeout: Value<Duration> = optional().same_when(same_duration),
        /// How long API servers remember that something is allowed. Default: `5m`.
        authorized_ttl: Value<Duration> = optional().same_when(same_duration),
        /// How long API servers remember that something is not allowed. Default: `30s`.
        unauthorized_ttl: Value<Duration> = optional().same_when(same_duration),
        /// What follows when there is no answer: `NoOpinion` asks the next one, `Deny` refuses the request. Default: `NoOpinion`.
        failure_policy: Value<String> = optional().check(one_of(&["NoOpinion", "Deny"])),
        /// Conditions that a request has to meet for the webhook to be asked. Default: none.
        match_conditions: Value<Vec<MatchConditionModel>> = optional(),
    }
}

model! {
    /// A condition for requests.
    pub(crate) struct MatchConditionModel {
        /// Expression in CEL that must be true, such as `!('system:nodes' in request.groups)`.
        expression: Value<String> = required().check(not_empty()),
    }
}

model! {
    /// What admission plugins are configured with.
    pub(crate) struct AdmissionModel {
        /// What namespaces without `pod-security.kubernetes.io` labels ask of pods.
        pod_security: Value<PodSecurityModel> = optional(),
        /// Configurations in YAML by the names of their plugins, which are enabled, such as `EventRateLimit` or `ImagePolicyWebhook`.
        /// `{kubeconfig}` in them stands for the path of `kubeconfig_wo` on the node. Each has at most 1 MiB and 100 levels of nesting.
        plugins: Value<BTreeMap<String, String>> = optional(),
        /// Kubeconfig in YAML for webhooks that `plugins` name, of at most 1 MiB and 100 levels of nesting. It is not in the state.
        /// Needs `kubeconfig_wo_version`.
        kubeconfig_wo: Value<String> = optional().write_only().check(not_empty()),
        /// 1 or more. Raise it to send another `kubeconfig_wo`.
        kubeconfig_wo_version: Value<i64> = optional().check(at_least(1)),
    }
}

model! {
    /// Pod Security Standards for the whole cluster: `privileged`, `baseline` or `restricted`.
    pub(crate) struct PodSecurityModel {
        /// Level below which pods are refused. Default: `privileged`.
        enforce: Value<String> = optional().check(one_of(&["privileged", "baseline", "restricted"])),
        /// Level below which pods are marked in the audit log. Default: `privileged`.
        audit: Value<String> = optional().check(one_of(&["privileged", "baseline", "restricted"])),
        /// Level below which users are warned. Default: `privileged`.
        warn: Value<String> = optional().check(one_of(&["privileged", "baseline", "restricted"])),
        /// Namespaces in which all pods are allowed, such as `kube-system`.
        exempt_namespaces: Value<BTreeSet<String>> = optional(),
        /// Users whose pods are all allowed.
        exempt_usernames: Value<BTreeSet<String>> = optional(),
        /// Runtime classes of which all pods are allowed.
        exempt_runtime_classes: Value<BTreeSet<String>> = optional(),
    }
}

model! {
    /// A webhook that gets what is logged of requests.
    pub(crate) struct AuditWebhookModel {
        /// Kubeconfig in YAML with the URL of the webhook, its CA, and credentials for it, of at most 1 MiB and 100 levels of
        /// nesting. It is not in the state. Needed.
        kubeconfig_wo: Value<String> = optional().write_only().check(not_empty()),
        /// 1 or more. Raise it to send another `kubeconfig_wo`.
        kubeconfig_wo_version: Value<i64> = required().check(at_least(1)),
    }
}

/// Credentials, of which a state has the version alone.
fn secret(content: &Value<String>, version: &Value<i64>) -> Option<SecretFile> {
    // The file on the node begins with a version line, and Kubernetes skips a byte order mark only at the start of a file.
    let content = content.known().map(|it| it.trim_start_matches('\u{feff}').to_owned());
    Some(SecretFile { version: *version.known()?, content })
}

/// Those for the webhook that gets events.
pub(super) fn of_audit(model: &Value<AuditWebhookModel>) -> Option<SecretFile> {
    let model = model.known()?;
    secret(&model.kubeconfig_wo, &model.kubeconfig_wo_version)
}

fn webhooks() -> Path {
    Path::root("authorization").attribute("webhooks")
}

/// What is written of webhooks that decide, all of which is known.
pub(super) fn authorizers(
    model: &Value<AuthorizationModel>,
    errors: &mut Diagnostics,
) -> Vec<Authorizer> {
    let written = model.known().and_then(|it| it.webhooks.known());
    let mut found: Vec<Authorizer> = Vec::new();
    for (index, it) in written.into_iter().flatten().enumerate() {
        let at = webhooks().index(index);
        // Otherwise something is reported already.
        let Some(authorizer) = authorizer(it) else { continue };
        let is_own = OWN_AUTHORIZERS.iter().any(|(_, name)| *name == authorizer.name.as_str());
        if is_own || found.iter().any(|other| other.name == authorizer.name) {
            let why = format!(
                "{} is the name of an earlier authorizer: choose another.",
                authorizer.name
            );
            errors.push(refused(WHAT, Some(at.attribute("name")), why));
        }
        for (name, time, most) in [
            ("timeout", authorizer.timeout, MOST),
            ("authorized_ttl", authorizer.authorized_ttl, Duration::MAX),
            ("unauthorized_ttl", authorizer.unauthorized_ttl, Duration::MAX),
        ] {
            if time.as_millis() == 0 || most < time {
                let why = "It has to be 1 ms or more, and a `timeout` no more than 30 s.";
                errors.push(refused(WHAT, Some(at.attribute(name)), why));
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

/// What is written of admission plugins, all of which is known, with those that are switched on and off.
pub(super) fn admission(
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
                "Write it as `admission.pod_security`.".to_owned()
            }
            Ok(word) if word.as_str() == ALWAYS_ADMIT => {
                format!("{}.", Refusal::UnsafePlugin(word))
            }
            _ if kubeconfig.is_none() && written.contains(Admission::KUBECONFIG) => {
                "It names a kubeconfig, and there is none: set `admission.kubeconfig_wo`."
                    .to_owned()
            }
            Ok(word) => {
                plugins.insert(word, written.clone());
                continue;
            }
        };
        let at = Path::root("admission").attribute("plugins").key(name);
        errors.push(refused(WHAT, Some(at), error));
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

/// Credentials without a version, and the other way round. Only a configuration has both.
pub(super) fn check(config: &ControlPlaneModel) -> Diagnostics {
    let mut errors = Diagnostics::new();
    let mut judge = |at: Path, content: &Value<String>, version: &Value<i64>| {
        // What is not known yet may turn out to be null.
        let (missing, why) = match (content, version) {
            (Value::Null, Value::Known(_)) => {
                ("kubeconfig_wo", "It is not set, and has a version: set it too.")
            }
            (Value::Known(_), Value::Null) => {
                let why = "It is not set: set it to 1, and raise it for another `kubeconfig_wo`.";
                ("kubeconfig_wo_version", why)
            }
            _ => return,
        };
        errors.push(refused(WHAT, Some(at.attribute(missing)), why));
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
            let why = "It gets what is logged, and `audit_log` is false: remove one of them.";
            errors.push(refused(WHAT, Some(at), why));
        }
    }
    errors
}

/// A plan with what only the configuration has.
pub(super) fn with_secrets(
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
