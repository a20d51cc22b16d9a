//! The search for fields that a program ignores. A misspelt field of a security setting takes a restriction away without an error.

use std::fmt;

use serde_json::Value;

use super::field_types::{Content, Shape};
use crate::yaml;

/// A field that is not in the shape of its mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownField {
    /// The path of the mapping in the document, empty for the document itself.
    parent: String,
    /// The name as it is written. `None` if the document holds credentials, which a syntax error can turn into a name.
    name: Option<String>,
    /// The known field whose name differs only in letter case, punctuation or invisible characters.
    meant: Option<&'static str>,
}

impl fmt::Display for UnknownField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.parent.is_empty() { "the document" } else { &self.parent })?;
        match &self.name {
            // The escapes show invisible characters, and letters that only look like ASCII.
            Some(name) => write!(f, " has the unknown field \"{}\"", name.escape_default())?,
            None => f.write_str(" has an unknown field")?,
        }
        self.meant.map_or(Ok(()), |it| write!(f, ": write `{it}`"))
    }
}

/// The way in which a decoder matches the names of fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Case {
    Exact,
    Ignored,
}

impl Case {
    /// Returns true if the decoder reads a field that is written as `name` into the field `known`.
    fn matches(self, known: &str, name: &str) -> bool {
        match self {
            Self::Exact => known == name,
            Self::Ignored => known.eq_ignore_ascii_case(name),
        }
    }
}

/// Returns the unknown fields of a document, or none if it cannot be read.
pub(crate) fn find(text: &str, shape: &Shape, content: Content, case: Case) -> Vec<UnknownField> {
    let mut document = yaml::to_json(text).unwrap_or_default();
    if let Value::Object(fields) = &mut document {
        fields.retain(|name, _| {
            !["apiVersion", "kind"].iter().any(|it| it.eq_ignore_ascii_case(name))
        });
    }
    let mut found = below(&document, shape, "", case);
    if content == Content::Secret {
        for field in &mut found {
            field.name = None;
        }
    }
    found
}

fn below(value: &Value, shape: &Shape, at: &str, case: Case) -> Vec<UnknownField> {
    match (shape, value) {
        (Shape::Required(shape), _) => below(value, shape, at, case),
        (Shape::List(shape), Value::Array(items)) => {
            let items = items.iter().enumerate();
            items
                .flat_map(|(index, it)| below(it, shape, &format!("{at}[{index}]"), case))
                .collect()
        }
        (Shape::Object(known), Value::Object(fields)) => {
            let dot = if at.is_empty() { "" } else { "." };
            let of_field = |(name, value): (&String, &Value)| {
                if let Some((name, shape)) = known.iter().find(|it| case.matches(it.0, name)) {
                    return below(value, shape, &format!("{at}{dot}{name}"), case);
                }
                let meant = known.iter().map(|it| it.0).find(|it| letters(it) == letters(name));
                vec![UnknownField { parent: at.to_owned(), name: Some(name.clone()), meant }]
            };
            fields.iter().flat_map(of_field).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the fields of a document that are not in `paths`, which lists the known fields in a form such as `logging.format`. `*` in a
/// path stands for any key. If a path ends at a field, that field may have any content.
pub(crate) fn find_unlisted(
    document: &Value,
    paths: &[&'static str],
    case: Case,
) -> Vec<UnknownField> {
    unlisted(document, paths, "", case)
}

fn unlisted(value: &Value, paths: &[&'static str], at: &str, case: Case) -> Vec<UnknownField> {
    let mut found = Vec::new();
    if paths.is_empty() {
        return found;
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        found.extend(unlisted(item, paths, &format!("{at}[{index}]"), case));
    }
    let split: Vec<_> = paths.iter().map(|it| it.split_once('.').unwrap_or((it, ""))).collect();
    let dot = if at.is_empty() { "" } else { "." };
    for (name, field) in value.as_object().into_iter().flatten() {
        let is_same = |known: &str| known == "*" || case.matches(known, name);
        let mut rests: Vec<_> = split.iter().filter(|it| is_same(it.0)).map(|it| it.1).collect();
        if rests.is_empty() {
            let meant = split.iter().map(|it| it.0).find(|it| letters(it) == letters(name));
            found.push(UnknownField { parent: at.to_owned(), name: Some(name.clone()), meant });
        }
        rests.retain(|it| !it.is_empty());
        found.extend(unlisted(field, &rests, &format!("{at}{dot}{name}"), case));
    }
    found
}

fn letters(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use crate::control_plane::{unknown_in_audit_policy, unknown_in_kubeconfig, unknown_in_plugin};

    fn text(found: &[super::UnknownField]) -> String {
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn names_unknown_fields_of_audit_policy() {
        let head = "apiVersion: audit.k8s.io/v1\nKind: Policy\nmetadata: {name: a}\nrules:\n- level: None\n";
        for (rest, expected) in [
            ("  users: [a]", ""),
            ("  <<: {users: [a]}", ""),
            (
                "  \u{a0}users: [a]",
                "rules[0] has the unknown field \"\\u{a0}users\": write `users`",
            ),
            (
                "\u{a0}\u{a0}users: [a]",
                "the document has the unknown field \"\\u{a0}\\u{a0}users\"",
            ),
            (
                "  user_groups: [a]",
                "rules[0] has the unknown field \"user_groups\": write `userGroups`",
            ),
            (
                "  resources: [{names: [a]}]",
                "rules[0].resources[0] has the unknown field \"names\"",
            ),
        ] {
            assert_eq!(text(&unknown_in_audit_policy(&format!("{head}{rest}\n"))), expected);
        }
    }

    #[test]
    fn follows_decoder_of_each_plugin() {
        for (plugin, document, expected) in [
            ("ImagePolicyWebhook", "imagePolicy: {allowttl: 5, kubeConfigFile: {kubeconfig}}", ""),
            (
                "ImagePolicyWebhook",
                "imagePolicy: {allow: 5}",
                "imagePolicy has the unknown field \"allow\"",
            ),
            (
                "EventRateLimit",
                "limits: [{QPS: 1}]",
                "limits[0] has the unknown field \"QPS\": write `qps`",
            ),
            ("PodNodeSelector", "podNodeSelectorPluginConfig: {shop: a=b}", ""),
            ("PodNodeSelector", "shop: a=b", "the document has the unknown field \"shop\""),
            ("Other", "a: b", ""),
        ] {
            assert_eq!(text(&unknown_in_plugin(plugin, document)), expected, "{document}");
        }
    }

    #[test]
    fn quotes_nothing_of_kubeconfig() {
        let found =
            unknown_in_kubeconfig("preferences: {}\nusers: [{user: {token:hunter2, Token: a}}]");
        let found = text(&found);
        assert!(found.contains("users[0].user has an unknown field: write `token`"), "{found}");
        assert!(found.matches("unknown").count() == 2 && !found.contains("hunter2"), "{found}");
    }
}
