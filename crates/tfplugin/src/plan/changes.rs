//! The differences between the prior and the planned object, and the effect of each.

use std::collections::{BTreeMap, BTreeSet};

use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::model::Trail;
use crate::path::Path;
use crate::schema::{Attribute, Change, DEFAULT_ALTERNATIVE, Nesting, Rules};
use crate::value::Datum;

/// One difference, at the deepest attribute that has it.
pub struct Changed<'a> {
    pub path: Path,
    /// The effect of the change. It is never [`Change::Inherited`].
    pub change: Change,
    pub rules: &'a Rules,
    pub before: &'a Datum,
    pub after: &'a Datum,
    /// True if the attribute or one of its parents is sensitive.
    pub sensitive: bool,
}

/// Returns all differences between two objects. Neither object may itself be unknown.
pub fn changes<'a>(
    attributes: &'a [Attribute],
    before: &'a Datum,
    after: &'a Datum,
) -> Vec<Changed<'a>> {
    let mut found = Vec::new();
    let around = Around { change: Change::Online, sensitive: false };
    walk(attributes, before, after, &Trail::Root, around, &mut found);
    found
}

/// The properties that nested attributes inherit from their parent attribute.
#[derive(Clone, Copy)]
struct Around {
    change: Change,
    sensitive: bool,
}

fn walk<'a>(
    attributes: &'a [Attribute],
    before: &'a Datum,
    after: &'a Datum,
    at: &Trail<'_>,
    around: Around,
    found: &mut Vec<Changed<'a>>,
) {
    for attribute in attributes {
        // Every attribute of an absent object counts as null.
        let [before, after] =
            [before, after].map(|it| it.get(attribute.name).unwrap_or(&Datum::Null));
        if before == after {
            continue;
        }
        let at = Trail::Attribute(at, attribute.name);
        let rules = &attribute.rules;
        let change = match rules.change {
            Change::Inherited => around.change,
            own => own,
        };
        let here = Around { change, sensitive: around.sensitive || rules.sensitive };
        let whole = |at: &Trail<'_>, before, after| Changed {
            path: at.path(),
            change,
            rules,
            before,
            after,
            sensitive: here.sensitive,
        };
        match (attribute.nested(), before, after) {
            (Some((Nesting::Single, nested)), Datum::Map(_), Datum::Map(_)) => {
                walk(nested, before, after, &at, here, found);
            }
            // When an object is added or removed, its own rule applies, and so do the rules of its attributes.
            (
                Some((Nesting::Single, nested)),
                Datum::Map(_) | Datum::Null,
                Datum::Map(_) | Datum::Null,
            ) => {
                found.push(whole(&at, before, after));
                let mut inside = Vec::new();
                walk(nested, before, after, &at, here, &mut inside);
                inside.retain(|it| it.rules.change != Change::Inherited);
                found.append(&mut inside);
            }
            (Some((Nesting::Map, nested)), Datum::Map(old), Datum::Map(new)) => {
                for key in keys(old, new) {
                    let at = Trail::Key(&at, key);
                    match (old.get(key), new.get(key)) {
                        (Some(old @ Datum::Map(_)), Some(new @ Datum::Map(_))) => {
                            walk(nested, old, new, &at, here, found);
                        }
                        (old, new) => {
                            let [old, new] = [old, new].map(|it| it.unwrap_or(&Datum::Null));
                            found.extend((old != new).then(|| whole(&at, old, new)));
                        }
                    }
                }
            }
            (Some((Nesting::List, nested)), Datum::List(old), Datum::List(new))
                if old.len() == new.len() =>
            {
                for (index, (old, new)) in old.iter().zip(new).enumerate() {
                    let at = Trail::Index(&at, index);
                    if let (Datum::Map(_), Datum::Map(_)) = (old, new) {
                        walk(nested, old, new, &at, here, found);
                    } else if old != new {
                        found.push(whole(&at, old, new));
                    }
                }
            }
            _ => found.push(whole(&at, before, after)),
        }
    }
}

fn keys<'a>(
    old: &'a BTreeMap<String, Datum>,
    new: &'a BTreeMap<String, Datum>,
) -> BTreeSet<&'a String> {
    old.keys().chain(new.keys()).collect()
}

/// Returns an error for each refused change. A value that is still unknown is checked again at apply.
pub fn refusals(changes: &[Changed<'_>]) -> Diagnostics {
    let refused = |it: &&Changed<'_>| {
        // A state written before the attribute existed may take the default without an error.
        let is_new_default = it.before.is_null() && it.rules.default.as_ref() == Some(it.after);
        it.change == Change::Refuse && it.after.is_wholly_known() && !is_new_default
    };
    changes.iter().filter(refused).map(refusal).collect()
}

fn refusal(changed: &Changed<'_>) -> Diagnostic {
    let path = &changed.path;
    let (before, after) = (show(changed.before), show(changed.after));
    let values = format!(" It is {before} and would become {after}.");
    let values = if changed.sensitive { "" } else { &values };
    let detail = format!("`{path}` is fixed when the resource is created.{values}");
    Diagnostic::error(format!("`{path}` is immutable"), detail)
        .at(path.clone())
        .hint(changed.rules.alternative.unwrap_or(DEFAULT_ALTERNATIVE))
}

/// Returns the paths of the changes that force the object to be replaced.
pub fn replacements(changes: &[Changed<'_>]) -> Vec<Path> {
    let replaces = |it: &&Changed<'_>| it.change == Change::Replace;
    changes.iter().filter(replaces).map(|it| it.path.clone()).collect()
}

/// Returns a plan step for each component that the changes restart.
pub fn restarts(changes: &[Changed<'_>]) -> Vec<String> {
    let mut parts: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for changed in changes {
        if let Change::Restart(part) = changed.change {
            parts.entry(part).or_default().push(format!("`{}`", changed.path));
        }
    }
    let sentence = |(part, paths): (&str, Vec<String>)| {
        format!("restart {part}, one host at a time: {} changed", paths.join(", "))
    };
    parts.into_iter().map(sentence).collect()
}

/// Formats a value for a message. Short values are shown in full, and others are only described.
fn show(datum: &Datum) -> String {
    match datum {
        Datum::Null => "not set".to_owned(),
        Datum::Bool(value) => value.to_string(),
        Datum::Number(value) => value.to_string(),
        Datum::String(text) if text.chars().count() <= 64 => format!("{text:?}"),
        Datum::String(_) => "a long string".to_owned(),
        Datum::List(_) | Datum::Set(_) | Datum::Map(_) => "another value".to_owned(),
        Datum::Dynamic(inner) => show(&inner.1),
        Datum::Unknown(_) => "a value known only after apply".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model;
    use crate::model::Model;
    use crate::value::Value;
    use crate::wire::notation::datum;

    model! {
        /// Certificates.
        struct Certificates {
            /// How they are signed.
            algorithm: Value<String> = optional().refuses_change(),
            /// How long they last.
            validity: Value<String> = optional(),
        }
    }

    model! {
        /// A cluster.
        struct Cluster {
            /// Its version.
            version: Value<String> = required().restarts("etcd"),
            /// Its certificates.
            certificates: Value<Certificates> = optional(),
            /// Its key.
            key: Value<String> = optional().sensitive().refuses_change(),
            /// Where it is.
            zone: Value<String> = optional().default("a").refuses_change(),
        }
    }

    /// Asserts the refusals and restarts that result from changing `before` to `after`.
    fn check(before: serde_json::Value, after: serde_json::Value, reported: &[&str]) {
        let schema = Cluster::schema(0);
        let [before, after] = [before, after].map(|mut it| {
            let object = it.as_object_mut().unwrap();
            for name in ["version", "certificates", "key", "zone"] {
                object.entry(name).or_insert(serde_json::Value::Null);
            }
            datum(&it, schema.ty())
        });
        let changes = changes(&schema.attributes, &before, &after);
        let refused = refusals(&changes);
        let mut found: Vec<_> = refused.iter().map(|it| it.summary().to_owned()).collect();
        found.extend(restarts(&changes));
        assert_eq!(found, reported);
    }

    #[test]
    fn decides_at_deepest_attribute() {
        use serde_json::json;
        let refused = &["`certificates.algorithm` is immutable"];
        let rsa = json!({"certificates": {"algorithm": "rsa", "validity": "1h"}});
        let ec = json!({"certificates": {"algorithm": "ec", "validity": "1h"}});
        check(rsa.clone(), ec, refused);
        check(rsa.clone(), json!({"certificates": {"algorithm": "rsa", "validity": "2h"}}), &[]);
        // The change is also refused when the parent object is added or removed.
        check(json!({}), rsa.clone(), refused);
        check(rsa, json!({}), refused);
        check(json!({}), json!({"certificates": {"algorithm": null, "validity": "1h"}}), &[]);
        check(json!({"zone": "b"}), json!({"zone": "a"}), &["`zone` is immutable"]);
        // A state from before the attribute existed.
        check(json!({}), json!({"zone": "a"}), &[]);
        let restart = &["restart etcd, one host at a time: `version` changed"];
        check(json!({"version": "1"}), json!({"version": "2"}), restart);
        check(json!({"zone": "b"}), json!({"zone": "?"}), &[]);
    }

    #[test]
    fn hides_sensitive_value() {
        let schema = Cluster::schema(0);
        let object = |key| {
            let json = serde_json::json!({
                "version": "1", "certificates": null, "key": key, "zone": "a"
            });
            datum(&json, schema.ty())
        };
        let (before, after) = (object("old-secret"), object("new-secret"));
        let refused = refusals(&changes(&schema.attributes, &before, &after));
        let detail = refused.iter().next().unwrap().detail();
        assert!(!detail.contains("secret"), "{detail}");
    }
}
