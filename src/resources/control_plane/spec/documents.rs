//! Checks of the YAML documents in a configuration: the audit policy, admission plugin configurations and webhook
//! kubeconfigs. A stored state is not checked, so that it can always be refreshed and destroyed.

use planner::control_plane::{
    Arguments, SchedulerConfig, check_audit_policy, check_kubeconfig, check_plugin_configuration,
    unknown_in_audit_policy, unknown_in_kubeconfig, unknown_in_plugin,
};
use planner::yaml;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use crate::resources::control_plane::model::ControlPlaneModel;
use crate::validation::unknown_fields::unknown_fields_warning;

/// Reads `scheduler_config` for a scheduler with these arguments, and adds its error to `errors`.
pub(super) fn scheduler_config(
    model: &ControlPlaneModel,
    arguments: &Arguments,
    errors: &mut Diagnostics,
) -> Option<SchedulerConfig> {
    match SchedulerConfig::new(model.scheduler_config.known()?, arguments) {
        Ok(config) => Some(config),
        Err(error) => {
            let error = Diagnostic::error("The scheduler's configuration is not valid", &error);
            errors.push(error.at(Path::root("scheduler_config")));
            None
        }
    }
}

/// Reports each known document with which an API server would not start.
pub(crate) fn check(model: &ControlPlaneModel) -> Diagnostics {
    let mut errors = Diagnostics::new();
    errors.extend(audit_policy(model));
    for (at, text) in kubeconfigs(model) {
        if let Err(error) = check_kubeconfig(text) {
            errors.push(
                Diagnostic::error(format!("`{at}` is not a valid kubeconfig"), &error).at(at),
            );
        }
    }
    for (at, plugin, text) in plugins(model) {
        if let Err(error) = check_plugin_configuration(plugin, text) {
            let summary = format!("The configuration of {plugin} is not valid");
            errors.push(Diagnostic::error(summary, &error).at(at));
        }
    }
    errors
}

/// Warns of each known document with fields that an API server would ignore.
pub(crate) fn unknown_fields(model: &ControlPlaneModel) -> Diagnostics {
    let policy = model.audit.known().and_then(|it| it.policy.known());
    let policy = policy
        .filter(|_| model.audit_log != Value::Known(false))
        .map(|it| (Path::root("audit").attribute("policy"), unknown_in_audit_policy(it)));
    let kubeconfigs = kubeconfigs(model).map(|(at, text)| (at, unknown_in_kubeconfig(text)));
    let plugins = plugins(model).map(|(at, plugin, text)| (at, unknown_in_plugin(plugin, text)));
    let all = policy.into_iter().chain(kubeconfigs).chain(plugins);
    all.filter_map(|(at, fields)| unknown_fields_warning(at, &fields)).collect()
}

/// Returns the path and the text of each known kubeconfig.
fn kubeconfigs(model: &ControlPlaneModel) -> impl Iterator<Item = (Path, &String)> {
    let audit = model.audit.known().and_then(|it| it.webhook.known());
    let audit = audit.map(|it| (Path::root("audit").attribute("webhook"), &it.kubeconfig_wo));
    let webhooks = model.authorization.known().and_then(|it| it.webhooks.known());
    let webhooks = webhooks.into_iter().flatten().enumerate().map(|(index, it)| {
        (Path::root("authorization").attribute("webhooks").index(index), &it.kubeconfig_wo)
    });
    let admission = model.admission.known().map(|it| (Path::root("admission"), &it.kubeconfig_wo));
    let all = audit.into_iter().chain(webhooks).chain(admission);
    all.filter_map(|(parent, text)| Some((parent.attribute("kubeconfig_wo"), text.known()?)))
}

/// Returns the path, the name and the configuration of each admission plugin.
fn plugins(model: &ControlPlaneModel) -> impl Iterator<Item = (Path, &String, &String)> {
    let plugins = model.admission.known().and_then(|it| it.plugins.known()).into_iter().flatten();
    plugins.map(|(name, text)| (Path::root("admission").attribute("plugins").key(name), name, text))
}

fn audit_policy(model: &ControlPlaneModel) -> Option<Diagnostic> {
    let policy = model.audit.known()?.policy.known()?;
    let summary = "The audit policy is not valid";
    // Without an audit log no API server reads the policy, but the hosts still store it in their records.
    let error = if matches!(model.audit_log, Value::Known(false) | Value::Unknown) {
        Diagnostic::error(summary, &yaml::check_size(policy).err()?)
    } else {
        Diagnostic::error(summary, &check_audit_policy(policy).err()?)
    };
    Some(error.at(Path::root("audit").attribute("policy")))
}
