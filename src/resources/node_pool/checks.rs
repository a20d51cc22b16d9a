//! Validation of a node pool's configuration.

use planner::artifacts::Digest;
use planner::node_pool::{InvalidQuantity, RESERVED_FIELDS, check_quantities};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::{Datum, Value};

use super::model::{KubeletModel, NodePoolModel, nodes};
use super::spec::{kubelet_fields, typed_fields};
use crate::shared::explain::refused;

/// Maximum length of a node name. A certificate's common name has at most 64 characters, including the prefix `system:node:`.
const MAX_NODE_NAME_LENGTH: usize = 52;

fn is_word(text: &str, punctuation: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric();
    text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|it| is_plain(it) || punctuation.contains(it))
}

fn is_domain(text: &str, max_length: usize) -> bool {
    text.len() <= max_length
        && !text.contains(char::is_uppercase)
        && text.split('.').all(|it| is_word(it, "-"))
}

pub(super) fn is_label_value(text: &str) -> bool {
    text.is_empty() || text.len() <= 63 && is_word(text, "-_.")
}

pub(super) fn is_label_key(text: &str) -> bool {
    let (prefix, name) = text.split_once('/').unwrap_or(("none", text));
    is_domain(prefix, 253) && !name.is_empty() && is_label_value(name)
}

pub(super) fn is_registry(text: &str) -> bool {
    text.split('/').all(|it| is_word(it, "-_.:"))
}

/// Reports settings that Kubernetes would reject or that the pool cannot work with. Unknown values are skipped.
pub(super) fn check(model: &NodePoolModel) -> Diagnostics {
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
    for (key, value) in model.labels.or_default() {
        let why = "A label's name and value each consist of up to 63 letters, digits, `-`, `_` and `.`. The name may be prefixed with a domain and `/`.";
        require(
            is_label_key(&key) && is_label_value(&value),
            "Invalid node label",
            Path::root("labels").key(&key),
            why,
        );
    }
    let taints = model.taints.or_default();
    for (at, it) in
        taints.iter().enumerate().filter(|it| it.1.key.is_known() && it.1.effect.is_known())
    {
        let is_first =
            !taints[..at].iter().any(|other| (&other.key, &other.effect) == (&it.key, &it.effect));
        require(
            is_first,
            "Duplicate taint",
            Path::root("taints").index(at),
            "An earlier taint has the same key and effect. Remove one of them.",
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
