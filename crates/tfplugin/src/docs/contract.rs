//! The schema contract that users may rely on. It has one line per attribute and no descriptions, so a change to the contract stands out
//! in a diff.

use super::attributes::{object_in, shape_text, type_text};
use super::changes::followed;
use super::literal::literal;
use crate::model::format_duration;
use crate::schema::{Attribute, Change, Nesting, Presence, Rules, Schema, Shape};
use crate::types::Type;

/// Renders the contract of a schema, followed by that of its identity.
pub(super) fn text(schema: &Schema, identity: Option<&Schema>) -> String {
    let mut lines = vec![format!("version {}", schema.version)];
    walk(&schema.attributes, "", &mut lines);
    if let Some(identity) = identity {
        lines.extend([String::new(), format!("identity, version {}", identity.version)]);
        walk(&identity.attributes, "", &mut lines);
    }
    lines.join("\n") + "\n"
}

/// Appends a line for each attribute, followed by the lines of its nested attributes.
fn walk(attributes: &[Attribute], path: &str, lines: &mut Vec<String>) {
    for it in attributes {
        let path = format!("{path}{}", it.name);
        lines.push(format!("{path}: {}", facts(it).join("; ")));
        match &it.shape {
            Shape::Nested(nesting, nested) => {
                walk(nested, &format!("{path}{}.", mark(*nesting)), lines);
            }
            Shape::Plain(ty) => plain(ty, &path, lines),
        }
    }
}

/// Appends the lines for a plain object type, whose attributes have types but no rules.
fn plain(ty: &Type, path: &str, lines: &mut Vec<String>) {
    for (name, ty) in object_in(ty).into_iter().flatten() {
        let path = format!("{path}[].{name}");
        lines.push(format!("{path}: {}", type_text(ty)));
        plain(ty, &path, lines);
    }
}

/// Returns the path suffix that stands for one element of a nested collection.
fn mark(nesting: Nesting) -> &'static str {
    match nesting {
        Nesting::Single => "",
        Nesting::List | Nesting::Set => "[]",
        Nesting::Map => "{}",
    }
}

fn facts(attribute: &Attribute) -> Vec<String> {
    let rules = &attribute.rules;
    let mut facts = vec![shape_text(&attribute.shape), presence(rules)];
    let marks = [
        (rules.sensitive, "sensitive"),
        (rules.write_only, "write-only"),
        (rules.deprecated.is_some(), "deprecated"),
        (rules.same.is_some(), "other spellings are no change"),
    ];
    facts.extend(marks.iter().filter(|(is_set, _)| *is_set).map(|(_, mark)| (*mark).to_owned()));
    facts.extend(rules.timeouts.map(|it| {
        let [create, update, read, delete] =
            [it.create, it.update, it.read, it.delete].map(format_duration);
        format!("create {create}, update {update}, read {read}, delete {delete}")
    }));
    facts.extend(rules.checks.iter().map(|it| format!("must be {}", it.wanted())));
    // An attribute without its own change rule inherits the parent's, so nothing is listed for it.
    if rules.change != Change::Inherited {
        facts.push(format!("change: {}", rules.change));
    }
    facts.extend(followed(&rules.follows));
    facts
}

fn presence(rules: &Rules) -> String {
    match (rules.presence, &rules.default) {
        (Presence::Required, _) => "required".to_owned(),
        (_, Some(default)) => format!("default {}", literal(default)),
        (Presence::Optional, None) => "optional".to_owned(),
        (Presence::OptionalComputed, None) => "optional, or set by the provider".to_owned(),
        (Presence::Computed, None) => "set by the provider".to_owned(),
    }
}
