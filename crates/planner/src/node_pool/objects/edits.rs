//! Manual edits of the add-ons: those that an update keeps, and those that it overwrites.

use std::collections::BTreeSet;
use std::fmt;

use formats::stored_object::FIELD_MANAGER as MANAGER;
use serde_json::{Map, Value};

use super::{DIGEST, KUBECONFIG, Object, PROXY_SETTINGS, digest, embedded_ca};
use crate::kubernetes::{ConfigMap, Metadata as _, ObjectMeta};
use crate::name::List;
use crate::yaml;

/// Key of the configuration file in the ConfigMap of CoreDNS.
const COREFILE: &str = "Corefile";
/// Field of the pod ranges in the settings of kube-proxy.
const POD_RANGES: &str = "clusterCIDR";
const CONTAINERS: &str = "/spec/template/spec/containers";

/// A manual edit that an update meets. Its `Display` is the detail of a plan's warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// The edited Corefile stays. The field has the lines that the pool's Corefile would remove and add.
    KeptCorefile(Vec<String>),
    /// The update overwrites edited fields.
    Lost {
        /// The kind and the name of the object.
        object: String,
        /// The paths of the fields, or the keys of a ConfigMap.
        fields: Vec<String>,
    },
}

impl Edit {
    /// Returns the title of the warning.
    pub fn title(&self) -> &'static str {
        match self {
            Self::KeptCorefile(_) => "The edited Corefile is not updated",
            Self::Lost { .. } => "Manual edits of an add-on will be lost",
        }
    }
}

impl fmt::Display for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeptCorefile(lines) => write!(
                f,
                "The ConfigMap coredns was edited, so the apply keeps its Corefile. The pool's Corefile would change these lines:\n{}\n\nTo take over a change, run `kubectl -n kube-system edit configmap coredns`.",
                lines.join("\n")
            ),
            Self::Lost { object, fields } => write!(
                f,
                "The apply overwrites these fields of the {object}: {}. Save your edits with `kubectl -n kube-system get {} -o yaml`, and repeat them after the apply.",
                List(fields),
                object.to_lowercase()
            ),
        }
    }
}

impl Object {
    /// Returns the object to apply over `found`, of which `config` is the typed view. It keeps an edited Corefile, the settings of
    /// kube-proxy, and the replicas and resources of a workload. [`Self::edit`] tells what the user must know.
    #[must_use]
    pub fn merged_with(mut self, found: &Value, config: &ConfigMap) -> Self {
        if self.body["data"].is_object() {
            return self.merged_with_config(config);
        }
        self.keep_size(found);
        let fields = self.overwritten_fields(found, &config.metadata);
        self.losing(fields)
    }

    fn losing(mut self, fields: Vec<String>) -> Self {
        if !fields.is_empty() {
            self.edit = Some(Edit::Lost { object: self.title.clone(), fields });
        }
        self
    }

    /// Copies the replicas and resources of a workload. Leaving them out would delete those that the provider has set.
    fn keep_size(&mut self, found: &Value) {
        if let Some(replicas) = self.body.pointer_mut("/spec/replicas")
            && let Some(present) = found.pointer("/spec/replicas")
        {
            replicas.clone_from(present);
        }
        let containers = self.body.pointer_mut(CONTAINERS).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let mut all = found.pointer(CONTAINERS).and_then(Value::as_array).into_iter().flatten();
            let present = all.find(|it| it["name"] == container["name"]);
            if let Some(resources) = present.and_then(|it| it.get("resources")) {
                container["resources"].clone_from(resources);
            }
        }
    }

    /// Lists the fields that another client has set, and to which this object gives another value.
    fn overwritten_fields(&self, found: &Value, metadata: &ObjectMeta) -> Vec<String> {
        let mut fields = BTreeSet::new();
        for (_, changed) in metadata.writers().filter(|(client, _)| *client != MANAGER) {
            compare(changed, &self.body, found, "", &mut fields);
        }
        // The provider also changes its annotations with merge patches, which are recorded under another name.
        fields.retain(|it| !it.starts_with(".metadata.annotations"));
        fields.iter().map(|it| it.trim_start_matches('.').to_owned()).collect()
    }

    fn merged_with_config(mut self, found: &ConfigMap) -> Self {
        if !self.is_edited(found) {
            return self;
        }
        if let Some(ours) = self.body["data"][COREFILE].as_str() {
            let Some(edited) = found.data.get(COREFILE) else { return self };
            let lines = changed_lines(edited, ours);
            self.edit = (!lines.is_empty()).then_some(Edit::KeptCorefile(lines));
            self.body["data"][COREFILE] = edited.as_str().into();
            return self;
        }
        let wanted_ranges = self.body["data"][PROXY_SETTINGS].as_str().and_then(pod_ranges);
        let merged = self.keeping_edits(found);
        // If the pod ranges stay, another server in the kubeconfig is the previous endpoint, and no edit.
        let present_ranges = found.data.get(PROXY_SETTINGS).and_then(|it| pod_ranges(it));
        let follows_endpoint = present_ranges.is_some() && present_ranges == wanted_ranges;
        let edits_in = |file: &str| {
            let server =
                if follows_endpoint { embedded_server(file).unwrap_or_default() } else { "" };
            file.replace(embedded_ca(file).unwrap_or_default(), "").replace(server, "")
        };
        let is_replaced = |(key, file): &(&String, &String)| {
            let written = merged.body["data"][key].as_str();
            *key != PROXY_SETTINGS && written.is_some_and(|it| edits_in(it) != edits_in(file))
        };
        let files = found.data.iter().filter(is_replaced).map(|it| it.0.clone()).collect();
        merged.losing(files)
    }

    /// Returns true if the files in `found` are not those that the provider has last wanted.
    fn is_edited(&self, found: &ConfigMap) -> bool {
        let mut data = self.body["data"].clone();
        for (key, file) in data.as_object_mut().into_iter().flatten() {
            *file = found.data.get(key).map(String::as_str).into();
        }
        found.metadata.annotation(DIGEST) != Some(digest(&self.plain_with(&data)).as_str())
    }

    /// Returns the text from which the digest of this ConfigMap would be computed if it had `data`.
    fn plain_with(&self, data: &Value) -> String {
        let mut plain = self.body.clone();
        plain["data"].clone_from(data);
        if let Some(metadata) = plain["metadata"].as_object_mut() {
            metadata.remove("annotations");
        }
        plain.to_string()
    }

    /// Keeps the edits in `found` if this is the ConfigMap of kube-proxy, and it changes only because of another CA or a correction by
    /// the provider. An edited file gets the new CA, but not the correction. Any other change keeps only the settings.
    pub(super) fn keeping_edits(mut self, found: &ConfigMap) -> Self {
        let old = found.data.get(KUBECONFIG).map(String::as_str).and_then(embedded_ca);
        let new = self.body["data"][KUBECONFIG].as_str().and_then(embedded_ca).map(str::to_owned);
        let (Some(old), Some(new)) = (old, new) else { return self.keeping_settings(found) };
        let was_applied = |data: &&Value| {
            let applied = digest(&self.plain_with(data).replace(&new, old));
            found.metadata.annotation(DIGEST) == Some(applied.as_str())
        };
        let applied =
            self.former_data.iter().chain([&self.body["data"]]).find(was_applied).cloned();
        let Some(applied) = applied else { return self.keeping_settings(found) };
        for (key, value) in self.body["data"].as_object_mut().into_iter().flatten() {
            let file = found.data.get(key).map(|it| it.replace(old, &new));
            if let Some(edited) = file.filter(|it| applied[key].as_str() != Some(it.as_str())) {
                *value = edited.into();
            }
        }
        self
    }

    /// Keeps the settings of kube-proxy in `found`, if this is its ConfigMap.
    fn keeping_settings(mut self, found: &ConfigMap) -> Self {
        if let Some(ours) = self.body["data"][PROXY_SETTINGS].as_str()
            && let Some(edited) = found.data.get(PROXY_SETTINGS)
        {
            let kept = with_added_pod_range(edited, ours).unwrap_or_else(|| edited.clone());
            self.body["data"][PROXY_SETTINGS] = kept.into();
        }
        self
    }
}

/// Returns the pod ranges in the settings of kube-proxy.
fn pod_ranges(settings: &str) -> Option<String> {
    Some(yaml::to_json(settings).ok()?.get(POD_RANGES)?.as_str()?.to_owned())
}

/// Returns the `edited` settings of kube-proxy with the pod ranges of `ours`. `pod_cidrs` can only gain a range, so this returns `None`
/// for any other difference, which is an edit.
fn with_added_pod_range(edited: &str, ours: &str) -> Option<String> {
    let (old, new) = (pod_ranges(edited)?, pod_ranges(ours)?);
    if !new.split(',').any(|range| range == old) {
        return None;
    }
    // Only the value is replaced, so that comments stay.
    let (before, after) = edited.rsplit_once(POD_RANGES)?;
    Some(format!("{before}{POD_RANGES}{}", after.replacen(&old, &new, 1)))
}

/// Returns the host and port of the server in a kubeconfig.
fn embedded_server(kubeconfig: &str) -> Option<&str> {
    let (_, rest) = kubeconfig.split_once("https://")?;
    rest.split(|it: char| it == '"' || it.is_whitespace()).next()
}

/// Adds to `fields` the paths in the tree `managed` at which `wanted` has another value than `found`. In that tree, `f:` precedes the
/// name of a field, and `k:` the fields that identify an item of a list.
fn compare(
    managed: &Value,
    wanted: &Value,
    found: &Value,
    path: &str,
    fields: &mut BTreeSet<String>,
) {
    let Some(children) = managed.as_object() else { return };
    if wanted.is_null() || wanted == found {
        return;
    }
    if children.is_empty() && !path.is_empty() {
        fields.insert(path.to_owned());
    }
    for (key, managed) in children {
        if let Some(name) = key.strip_prefix("f:") {
            compare(managed, &wanted[name], &found[name], &format!("{path}.{name}"), fields);
        } else if let Some(Ok(id)) = key.strip_prefix("k:").map(serde_json::from_str) {
            let (wanted, found) = (item(wanted, &id), item(found, &id));
            let path = format!("{path}[{}]", wanted["name"].as_str().unwrap_or_default());
            compare(managed, wanted, found, &path, fields);
        }
    }
}

/// Returns the item of a list that has all fields of `id`, or null.
fn item<'a>(list: &'a Value, id: &Map<String, Value>) -> &'a Value {
    let mut items = list.as_array().into_iter().flatten();
    items.find(|it| id.iter().all(|(key, value)| it[key] == *value)).unwrap_or(&Value::Null)
}

/// Lists the lines that only `before` has, and then those that only `after` has. Indentation and order do not count.
fn changed_lines(before: &str, after: &str) -> Vec<String> {
    let only_in = |text: &str, other: &str, sign: char| -> Vec<String> {
        let is_own = |line: &&str| !line.is_empty() && other.lines().all(|it| it.trim() != *line);
        text.lines().map(str::trim).filter(is_own).map(|line| format!("{sign} {line}")).collect()
    };
    [only_in(before, after, '-'), only_in(after, before, '+')].concat()
}
