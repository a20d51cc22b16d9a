//! Admission plugins and the audit log.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::{Need, StaticPod, Translation};
use crate::control_plane::{ALWAYS_ADMIT, DEFAULT_PLUGINS, POD_SECURITY, Word};
use crate::hcl::Hcl;
use crate::kubernetes::api_types;

/// The plugins with a configuration that Kubernetes enables by default.
const ON_BY_DEFAULT: [&str; 4] =
    [POD_SECURITY, "ResourceQuota", "MutatingAdmissionWebhook", "ValidatingAdmissionWebhook"];

api_types! {
    struct Admission {
        plugins: Vec<Plugin>,
    }

    struct Plugin {
        name: String,
        path: String,
        configuration: Option<Json>,
    }

    struct PodSecurity {
        defaults: BTreeMap<String, String>,
        exemptions: Exemptions,
    }

    struct Exemptions {
        usernames: Vec<String>,
        namespaces: Vec<String>,
        runtime_classes: Vec<String>,
    }
}

impl Translation<'_> {
    pub(super) fn admission(&mut self, server: &mut StaticPod) {
        let mut enabled = server.take_list("enable-admission-plugins");
        let mut disabled = server.take_list("disable-admission-plugins");
        let (mut fields, mut plugins) = (Vec::new(), Vec::new());
        // The provider enables every plugin that has a configuration.
        let is_on = |it: &String| {
            enabled.contains(it) || ON_BY_DEFAULT.contains(&it.as_str()) && !disabled.contains(it)
        };
        for (name, configuration) in self.plugin_configurations(server, is_on) {
            let text = format!("{configuration:#}\n");
            if name == POD_SECURITY {
                fields.extend(self.pod_security(configuration).map(|it| ("pod_security", it)));
            } else if text.contains("\"kubeConfigFile\"") {
                self.omit(format!(
                    "The configuration of the admission plugin {name}: it refers to credentials. Add it to `admission.plugins`, and the credentials to `webhook_kubeconfigs_wo`."
                ));
                enabled.retain(|it| *it != name);
            } else {
                let file = self.attach(&format!("admission-{name}.json"), text);
                plugins.push((name, file));
            }
        }
        disabled.extend(
            DEFAULT_PLUGINS.map(str::to_owned).into_iter().filter(|it| !enabled.contains(it)),
        );
        disabled.sort();
        disabled.dedup();
        enabled.retain(|it| !DEFAULT_PLUGINS.contains(&it.as_str()) && it != ALWAYS_ADMIT);
        for (name, list) in
            [("enable_admission_plugins", enabled), ("disable_admission_plugins", disabled)]
        {
            if !list.is_empty() {
                self.set(name, Hcl::texts(list));
            }
        }
        if !plugins.is_empty() {
            fields.push(("plugins", Hcl::object(plugins)));
        }
        if !fields.is_empty() {
            self.set("admission", Hcl::object(fields));
        }
    }

    /// Returns the name and the configuration of each enabled plugin that has one.
    fn plugin_configurations(
        &mut self,
        server: &mut StaticPod,
        is_on: impl Fn(&String) -> bool,
    ) -> Vec<(String, Json)> {
        let Some(index) = server.take("admission-control-config-file") else { return Vec::new() };
        let Admission { mut plugins } = self.document(server, &index).unwrap_or_default();
        // The name becomes part of a file name.
        plugins.retain(|it| is_on(&it.name) && it.name.parse::<Word>().is_ok());
        let directory = index.rsplit_once('/').map_or("", |it| it.0);
        let read = |Plugin { name, path, configuration }| {
            let configuration = match configuration {
                Some(inline) => inline,
                None if path.is_empty() => return None,
                None if path.starts_with('/') => self.document(server, &path)?,
                None => self
                    .document(server, &format!("{directory}/{}", path.trim_start_matches("./")))?,
            };
            Some((name, configuration))
        };
        plugins.into_iter().filter_map(read).collect()
    }

    fn pod_security(&mut self, configuration: Json) -> Option<Hcl> {
        let parsed = serde_json::from_value(configuration);
        let PodSecurity { defaults, exemptions } = parsed
            .map_err(|why| {
                self.block(format!(
                    "The configuration of {POD_SECURITY} cannot be parsed: {why}. Correct it."
                ));
            })
            .ok()?;
        let mut fields = Vec::new();
        for (name, value) in defaults.iter().filter(|it| !["", "latest"].contains(&it.1.as_str())) {
            if name.ends_with("-version") {
                self.omit(format!(
                    "`{name}: {value}` of {POD_SECURITY}: the defaults always use the latest standard. Label namespaces to pin a version."
                ));
            } else {
                fields.push((name.as_str(), Hcl::text(value)));
            }
        }
        let lists = [
            ("exempt_namespaces", exemptions.namespaces),
            ("exempt_usernames", exemptions.usernames),
            ("exempt_runtime_classes", exemptions.runtime_classes),
        ];
        fields
            .extend(lists.iter().filter(|it| !it.1.is_empty()).map(|it| (it.0, Hcl::texts(&it.1))));
        Some(Hcl::object(fields))
    }

    pub(super) fn audit(&mut self, server: &mut StaticPod) {
        let policy =
            server.take("audit-policy-file").and_then(|it| self.file(server, &it, Need::Text));
        let limits = [
            ("max_age", "audit-log-maxage"),
            ("max_backups", "audit-log-maxbackup"),
            ("max_size", "audit-log-maxsize"),
        ];
        let limits = limits
            .map(|(field, flag)| (field, server.take(flag).and_then(|it| it.parse::<u32>().ok())));
        let log = server.take("audit-log-path").map(|it| server.take_path(&it));
        let Some(policy) = policy else { return self.set("audit_log", Hcl::code(&false)) };
        let mut fields = vec![("policy", self.attach("audit-policy.yaml", policy))];
        for (field, limit) in limits {
            match limit {
                Some(limit @ 1..) => fields.push((field, Hcl::code(&limit))),
                _ if field == "max_size" => {}
                _ => self.omit(format!("Audit logs without a limit: `audit.{field}` has its default. Raise it to keep more.")),
            }
        }
        self.set("audit", Hcl::object(fields));
        if let Some(log) = log {
            self.omit(format!(
                "The path of the audit log, {log}: the new hosts write /var/log/kubernetes-{}/audit.log. Collect that file instead.",
                self.result.name
            ));
        }
    }
}
