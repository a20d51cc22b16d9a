//! Validation of an object's known values against the checks in its schema.

use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::model::Trail;
use crate::schema::{Attribute, Nesting, Rules};
use crate::value::Datum;

/// Returns an error for each check that a known value fails. Unknown values are checked later, once they are known.
pub fn check(attributes: &[Attribute], object: &Datum) -> Diagnostics {
    let mut errors = Diagnostics::new();
    walk(attributes, object, &Trail::Root, false, &mut |rules, value, at, hidden| {
        // A partly unknown value is checked at apply.
        if !value.is_wholly_known() {
            return;
        }
        errors.extend(rules.checks.iter().filter(|it| !it.accepts(value)).map(|check| {
            let path = at.path();
            let found = if hidden { String::new() } else { found(value) };
            let detail = format!("`{path}` must be {}{found}.", check.wanted());
            Diagnostic::error(format!("Invalid value for `{path}`"), detail).at(path)
        }));
    });
    errors
}

/// Returns a warning for each deprecated attribute that is set. Terraform and OpenTofu leave these warnings to the provider.
pub fn deprecations(attributes: &[Attribute], config: &Datum) -> Diagnostics {
    let mut warnings = Diagnostics::new();
    walk(attributes, config, &Trail::Root, false, &mut |rules, _, at, _| {
        warnings.extend(rules.deprecated.map(|instead| {
            let path = at.path();
            Diagnostic::warning(format!("`{path}` is deprecated"), instead).at(path)
        }));
    });
    warnings
}

/// Returns the configuration with every value that a mocked resource may have generated replaced by an unknown value.
pub fn without_mocked(attributes: &[Attribute], mut config: Datum) -> Datum {
    let Datum::Map(values) = &mut config else { return config };
    for attribute in attributes.iter().filter(|it| it.rules.from_resource) {
        match values.get_mut(attribute.name) {
            // Only the fields become unknown, because it is known that the object itself is set.
            Some(Datum::Map(fields)) if !fields.is_empty() => {
                for field in fields.values_mut() {
                    *field = Datum::UNKNOWN;
                }
            }
            Some(it)
                if matches!(it, Datum::Map(_)) || it.items().is_some_and(<[Datum]>::is_empty) =>
            {
                *it = Datum::UNKNOWN;
            }
            _ => {}
        }
    }
    config
}

/// Calls `visit` for every non-null attribute, parents before children. The last argument of `visit` is true if the attribute or one of
/// its parents is sensitive or write-only.
fn walk(
    attributes: &[Attribute],
    object: &Datum,
    at: &Trail<'_>,
    hidden: bool,
    visit: &mut dyn FnMut(&Rules, &Datum, &Trail<'_>, bool),
) {
    for attribute in attributes {
        let Some(value) = object.get(attribute.name).filter(|it| !it.is_null()) else { continue };
        let at = Trail::Attribute(at, attribute.name);
        let hidden = hidden || attribute.rules.is_hidden();
        visit(&attribute.rules, value, &at, hidden);
        let Some((nesting, nested)) = attribute.nested() else { continue };
        match (nesting, value) {
            (Nesting::Single, object) => walk(nested, object, &at, hidden, visit),
            (Nesting::Map, Datum::Map(entries)) => {
                for (key, object) in entries {
                    walk(nested, object, &Trail::Key(&at, key), hidden, visit);
                }
            }
            (Nesting::List, Datum::List(items)) => {
                for (index, object) in items.iter().enumerate() {
                    walk(nested, object, &Trail::Index(&at, index), hidden, visit);
                }
            }
            // An element of a set has no address: its errors are reported at the set.
            (Nesting::Set, set) => {
                for object in set.items().unwrap_or_default() {
                    walk(nested, object, &at, hidden, visit);
                }
            }
            _ => (),
        }
    }
}

fn found(value: &Datum) -> String {
    match value {
        Datum::String(text) if text.chars().count() <= 64 => format!(", but is {text:?}"),
        Datum::Number(number) => format!(", but is {number}"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model;
    use crate::model::Model;
    use crate::value::Value;
    use crate::wire::notation::datum;

    model! {
        /// How to log in.
        struct Login {
            /// The user.
            user: Value<String> = required().check(length(1, 4)),
        }
    }

    model! {
        /// A client.
        struct Client {
            /// Hidden as a whole.
            login: Value<Login> = optional().sensitive(),
        }
    }

    model! {
        /// What uses another resource.
        struct User {
            /// An object of the other one.
            access: Value<Login> = required().from_resource(),
            /// Addresses of the other one.
            addresses: Value<Vec<String>> = required().from_resource().check(not_empty()),
        }
    }

    #[test]
    fn accepts_mocked_values() {
        let schema = User::schema(0);
        let errors = |config: serde_json::Value| {
            let config = datum(&config, schema.ty());
            let validated = without_mocked(&schema.attributes, config.clone());
            [validated, config].map(|it| check(&schema.attributes, &it).iter().count())
        };
        assert_eq!(errors(json!({"access": {"user": "8k2jd0zq"}, "addresses": []})), [0, 2]);
        assert_eq!(errors(json!({"access": {"user": "root"}, "addresses": ["a"]})), [0, 0]);
    }

    #[test]
    fn hides_nested_sensitive_value() {
        let schema = Client::schema(0);
        let config = datum(&json!({"login": {"user": "hunter2"}}), schema.ty());
        let errors = check(&schema.attributes, &config);
        let detail = errors.iter().next().unwrap().detail();
        assert_eq!(detail, "`login.user` must be 1 to 4 characters or elements long.");
    }
}
