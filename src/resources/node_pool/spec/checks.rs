//! Validation of a node pool's configuration.

use std::collections::BTreeMap;

use planner::artifacts::Digest;
use planner::control_plane::Version;
use planner::node_pool::{
    DEFAULT_FLAGS, InvalidQuantity, RESERVED_FIELDS, RESERVED_FLAGS, check_quantities,
    unknown_to_containerd, unknown_to_kubelet,
};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::{Datum, Value};

use super::{kubelet_fields, typed_fields};
use crate::reports::explain::refused;
use crate::resources::node_pool::model::{KubeletModel, NodePoolModel, TaintModel, nodes, runtime};
use crate::validation::unknown_fields::unknown_fields_warning;

/// Maximum length of a node name. A certificate's common name has at most 64 characters, including the prefix `system:node:`.
const MAX_NODE_NAME_LENGTH: usize = 52;
/// The taint that a cloud controller manager removes when it has initialised a node.
const CLOUD_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";

fn is_word(text: &str, punctuation: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric();
    text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|it| is_plain(it) || punctuation.contains(it))
}

pub(crate) fn is_domain(text: &str, max_length: usize) -> bool {
    text.len() <= max_length
        && !text.contains(char::is_uppercase)
        && text.split('.').all(|it| is_word(it, "-"))
}

pub(crate) fn is_label_value(text: &str) -> bool {
    text.is_empty() || text.len() <= 63 && is_word(text, "-_.")
}

pub(crate) fn is_label_key(text: &str) -> bool {
    let (prefix, name) = text.split_once('/').unwrap_or(("none", text));
    is_domain(prefix, 253) && !name.is_empty() && is_label_value(name)
}

pub(crate) fn is_registry(text: &str) -> bool {
    text.split('/').all(|it| is_word(it, "-_.:"))
}

pub(crate) fn is_provider_id(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_graphic())
}

/// Reports settings that Kubernetes would reject or that the pool cannot work with. Unknown values are skipped.
pub(crate) fn check(model: &NodePoolModel) -> Diagnostics {
    let mut errors = Diagnostics::new();
    let mut require = |holds: bool, title: &str, at: Path, why: &str| {
        if !holds {
            errors.push(refused(title, Some(at), why));
        }
    };
    for (key, node) in nodes(model) {
        let at = Path::root("nodes").key(key);
        let why =
            "A kubelet needs its own machine with systemd. Use a host that is reached by SSH.";
        require(
            node.host.or_default().transport != "local".into(),
            "A local host cannot be a node",
            at.attribute("host").attribute("transport"),
            why,
        );
        require(
            is_domain(key, MAX_NODE_NAME_LENGTH),
            "Invalid node name",
            at,
            "Use a name of up to 52 lower-case letters, digits, `-` and `.`.",
        );
    }
    for (path, digest) in model.image_archives.or_default() {
        require(
            digest.parse::<Digest>().is_ok(),
            "Invalid image archive checksum",
            Path::root("image_archives").key(&path),
            "The value must be the SHA-256 of the archive. Use `filesha256(…)` with the archive's path.",
        );
    }
    let kubelet = model.kubelet.or_default();
    if let Value::Known(Datum::Dynamic(config)) = &kubelet.config {
        let (at, config, typed) =
            (Path::root("kubelet").attribute("config"), &config.1, typed_fields(&kubelet));
        let why = "Set `kubelet.config` to an object, such as `{ failSwapOn = false }`. To read it from a file, write `yamldecode(file(…))`.";
        let is_object = matches!(config, Datum::Map(_) | Datum::Null | Datum::Unknown(_));
        require(is_object, "The kubelet configuration is not an object", at.clone(), why);
        for field in config.entries().into_iter().flat_map(|it| it.keys()) {
            let why = format!(
                "`{field}` is set by the pool or by another attribute of `kubelet`. Remove it from `kubelet.config`."
            );
            require(
                !RESERVED_FIELDS.contains(&field.as_str()) && !typed.contains_key(field),
                "Conflicting field in the kubelet configuration",
                at.clone(),
                &why,
            );
            let why = format!(
                "The kubelet would ignore `{field}`. Spell field names as Kubernetes does, such as `failSwapOn`."
            );
            require(
                field.starts_with(char::is_lowercase) && is_word(field, ""),
                "Invalid field name in the kubelet configuration",
                at.clone(),
                &why,
            );
        }
    }
    let invalid = check_quantities(&kubelet_fields(&kubelet));
    errors.extend(invalid.iter().map(|it| explain_quantity(it, &kubelet)));
    errors.extend(check_arguments(&kubelet));
    errors.extend(check_registration(model));
    errors.extend(runtime::check(&model.container_runtime.or_default()));
    if !errors.has_errors() {
        errors.extend(unknown_fields(model));
    }
    errors
}

/// Warns of the fields that the kubelet or containerd would ignore.
fn unknown_fields(model: &NodePoolModel) -> Diagnostics {
    let version = model.version.known().and_then(|it| it.parse::<Version>().ok());
    let minor = version.map_or(u16::MAX, |it| it.minor);
    let of_kubelet = unknown_to_kubelet(kubelet_fields(&model.kubelet.or_default()), minor);
    let of_runtime = unknown_to_containerd(&model.container_runtime.or_default().settings().config);
    let warning = |(name, fields): (&str, Vec<_>)| {
        unknown_fields_warning(Path::root(name).attribute("config"), &fields)
    };
    [("kubelet", of_kubelet), ("container_runtime", of_runtime)]
        .into_iter()
        .filter_map(warning)
        .collect()
}

/// Checks the labels, taints and provider IDs of the pool and of its nodes.
fn check_registration(model: &NodePoolModel) -> Diagnostics {
    let mut errors = check_labels(&model.labels, &Path::root("labels"));
    errors.extend(check_taints(&model.taints, &Path::root("taints")));
    errors.extend(check_taints(&model.startup_taints, &Path::root("startup_taints")));
    let (mut permanent, mut ids) = (model.taints.or_default(), BTreeMap::new());
    for (key, node) in nodes(model) {
        let at = Path::root("nodes").key(key);
        errors.extend(check_labels(&node.labels, &at.attribute("labels")));
        errors.extend(check_taints(&node.taints, &at.attribute("taints")));
        permanent.extend(node.taints.or_default());
        if let Some(other) = node.provider_id.known().and_then(|it| ids.insert(it, key)) {
            let why = format!(
                "{other} has the same `provider_id`. Give each node the ID of its own machine."
            );
            errors.push(refused("Duplicate provider ID", Some(at.attribute("provider_id")), why));
        }
    }
    for (index, taint) in model.startup_taints.or_default().iter().enumerate() {
        if permanent.iter().any(|it| is_same_taint(it, taint)) {
            let why = "A taint in `taints` has the same key and effect, so the pool would put it back. Remove it from one of the two attributes.";
            errors.push(refused(
                "Duplicate taint",
                Some(Path::root("startup_taints").index(index)),
                why,
            ));
        }
    }
    errors
}

fn check_labels(labels: &Value<BTreeMap<String, String>>, at: &Path) -> Diagnostics {
    let why = "A label's name and value each consist of up to 63 letters, digits, `-`, `_` and `.`. The name may be prefixed with a domain and `/`.";
    let labels = labels.known().into_iter().flatten();
    let invalid = labels.filter(|(key, value)| !is_label_key(key) || !is_label_value(value));
    invalid.map(|it| refused("Invalid node label", Some(at.key(it.0)), why)).collect()
}

fn is_same_taint(one: &TaintModel, other: &TaintModel) -> bool {
    one.key.is_known()
        && one.effect.is_known()
        && (&one.key, &one.effect) == (&other.key, &other.effect)
}

fn check_taints(taints: &Value<Vec<TaintModel>>, at: &Path) -> Diagnostics {
    let (taints, mut errors) = (taints.or_default(), Diagnostics::new());
    for (index, taint) in taints.iter().enumerate() {
        if taints[..index].iter().any(|it| is_same_taint(it, taint)) {
            let why = "An earlier taint has the same key and effect. Remove one of them.";
            errors.push(refused("Duplicate taint", Some(at.index(index)), why));
        }
    }
    errors
}

/// Refuses the taint of cloud controller managers in `taints`, unless the pool has had it there before: a running pool is not refused.
pub(crate) fn check_new_cloud_taint(
    prior: Option<&NodePoolModel>,
    planned: &NodePoolModel,
) -> Option<Diagnostic> {
    let find = |model: &NodePoolModel| {
        let own = nodes(model)
            .map(|(key, it)| (Path::root("nodes").key(key).attribute("taints"), &it.taints));
        [(Path::root("taints"), &model.taints)].into_iter().chain(own).find_map(|(at, taints)| {
            let index = taints.known()?.iter().position(|it| it.key == CLOUD_TAINT.into())?;
            Some(at.index(index))
        })
    };
    let at = find(planned).filter(|_| prior.and_then(find).is_none())?;
    let why = format!(
        "The pool would put {CLOUD_TAINT} back after the cloud controller manager has removed it. Set `cloud_provider = \"external\"` instead."
    );
    Some(refused("The taint of cloud controller managers cannot be permanent", Some(at), why))
}

fn check_arguments(kubelet: &KubeletModel) -> Diagnostics {
    let mut errors = Diagnostics::new();
    for (index, argument) in kubelet.extra_args.or_default().iter().enumerate() {
        let at = Some(Path::root("kubelet").attribute("extra_args").index(index));
        let flag = argument.strip_prefix("--").and_then(|it| it.split('=').next());
        // The kubelet reads `_` in the name of a flag as `-`.
        let flag = flag.unwrap_or_default().replace('_', "-");
        if !is_word(&flag, "-") || argument.contains(char::is_control) {
            let why = "Write each flag as one item in the form `--name` or `--name=value`, without line breaks.";
            errors.push(refused("Invalid kubelet flag", at, why));
        } else if DEFAULT_FLAGS.contains(&argument.as_str()) {
            let why = format!("The pool already has `{argument}`. Remove it from `extra_args`.");
            errors.push(refused("Conflicting kubelet flag", at, why));
        } else if let Some((_, instead)) = RESERVED_FLAGS.iter().find(|it| it.0 == flag) {
            let advice = instead.map(|it| format!(", and use {it}")).unwrap_or_default();
            let why = format!(
                "`--{flag}` conflicts with a setting of the pool. Remove it from `extra_args`{advice}."
            );
            errors.push(refused("Conflicting kubelet flag", at, why));
        }
    }
    errors
}

/// Reports an invalid quantity at the attribute that sets it.
fn explain_quantity(invalid: &InvalidQuantity, kubelet: &KubeletModel) -> Diagnostic {
    let parent = Path::root("kubelet");
    let mut at = match invalid.field {
        "systemReserved" if kubelet.system_reserved.is_known() => {
            parent.attribute("system_reserved")
        }
        "evictionHard" if kubelet.eviction_hard.is_known() => parent.attribute("eviction_hard"),
        field => parent.attribute("config").attribute(field),
    };
    if let Some(key) = &invalid.key {
        at = at.key(key);
    }
    refused(invalid.error.title(), Some(at), &invalid.error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::plans::expect;

    #[test]
    fn names_attribute_of_invalid_quantity() {
        let map =
            |key: &str, value: &str| Value::Known([(key.to_owned(), value.to_owned())].into());
        let errors = |kubelet| {
            check(&NodePoolModel { kubelet: Value::Known(kubelet), ..Default::default() })
        };
        let valid = KubeletModel { system_reserved: map("memory", "2Gi"), ..Default::default() };
        assert!(errors(valid).is_empty());
        let size = Datum::Map([("containerLogMaxSize".to_owned(), "10MB".into())].into());
        let config = Value::Known(Datum::Dynamic(Box::new((tfplugin::types::Type::Dynamic, size))));
        for (kubelet, path, words) in [
            (
                KubeletModel { system_reserved: map("memory", "2GiB"), ..Default::default() },
                "kubelet.system_reserved[\"memory\"]",
                "\"2GiB\" is not a Kubernetes quantity: write \"2Gi\"",
            ),
            (
                KubeletModel { eviction_hard: map("memory", "1Gi"), ..Default::default() },
                "kubelet.eviction_hard[\"memory\"]",
                "write one of memory.available,",
            ),
            (
                KubeletModel { config, ..Default::default() },
                "kubelet.config.containerLogMaxSize",
                "write \"10M\"",
            ),
        ] {
            expect(&errors(kubelet), &json!(path), path, words);
        }
    }
}
