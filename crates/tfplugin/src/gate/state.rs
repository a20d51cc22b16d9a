//! The rules for stored objects, and the repair of objects that violate them.

use super::{Findings, Rule, Violation};
use crate::model::Trail;
use crate::schema::{Attribute, Nesting, Shape};
use crate::value::{Datum, Set};
use crate::wire;

/// Returns the violations in an object that is about to be stored: unknown values and write-only values.
pub fn stored_breaks(attributes: &[Attribute], object: &Datum) -> Vec<Violation> {
    let mut findings = Findings::default();
    stored(attributes, object, &Trail::Root, &mut findings);
    findings.0
}

fn stored(attributes: &[Attribute], object: &Datum, at: &Trail<'_>, findings: &mut Findings) {
    for attribute in attributes {
        let value = object.get(attribute.name).unwrap_or(&Datum::Null);
        let at = Trail::Attribute(at, attribute.name);
        if attribute.rules.write_only && !value.is_null() {
            findings.add(&at, Rule::WriteOnly);
            continue;
        }
        match (attribute.nested(), value) {
            (Some((Nesting::Single, nested)), Datum::Map(_)) => {
                stored(nested, value, &at, findings);
            }
            (Some((_, nested)), Datum::Map(entries)) => {
                for (key, object) in entries {
                    element(nested, object, &Trail::Key(&at, key), findings);
                }
            }
            (Some((_, nested)), Datum::List(items)) => {
                for (index, object) in items.iter().enumerate() {
                    element(nested, object, &Trail::Index(&at, index), findings);
                }
            }
            (Some((_, nested)), Datum::Set(Set(items))) => {
                for object in items {
                    element(nested, object, &at, findings);
                }
            }
            (_, value) if !value.is_wholly_known() => findings.add(&at, Rule::Known),
            _ => (),
        }
    }
}

fn element(attributes: &[Attribute], object: &Datum, at: &Trail<'_>, findings: &mut Findings) {
    match object {
        Datum::Unknown(_) => findings.add(at, Rule::Known),
        object => stored(attributes, object, at, findings),
    }
}

/// Returns a version of the object that can be stored. A value that is unknown or has the wrong type is replaced with its prior value,
/// or with null. Write-only values become null.
pub fn repair(attributes: &[Attribute], object: &Datum, prior: &Datum) -> Datum {
    let Datum::Map(entries) = object else {
        return match (object, prior) {
            (Datum::Null, _) | (_, Datum::Null) => Datum::Null,
            // The prior state is repaired too, because a stored attribute may since have become write-only.
            (_, prior) => repair(attributes, prior, &Datum::Null),
        };
    };
    let one = |attribute: &Attribute| {
        let [value, prior] = [entries.get(attribute.name), prior.get(attribute.name)]
            .map(|it| it.unwrap_or(&Datum::Null));
        (attribute.name.to_owned(), repair_value(attribute, value, prior))
    };
    Datum::Map(attributes.iter().map(one).collect())
}

fn repair_value(attribute: &Attribute, value: &Datum, prior: &Datum) -> Datum {
    if attribute.rules.write_only || value.is_null() {
        return Datum::Null;
    }
    let (nesting, nested) = match &attribute.shape {
        Shape::Nested(nesting, nested) => (*nesting, nested),
        Shape::Plain(ty) => {
            let fits = |it: &&Datum| it.is_wholly_known() && wire::encode(it, ty).is_ok();
            return [value, prior].into_iter().find(fits).cloned().unwrap_or_default();
        }
    };
    match (nesting, value) {
        (Nesting::Single, object) => repair(nested, object, prior),
        (Nesting::Map, Datum::Map(entries)) => {
            let one = |(key, object): (&String, &Datum)| {
                (key.clone(), repair(nested, object, prior.get(key).unwrap_or(&Datum::Null)))
            };
            Datum::Map(entries.iter().map(one).collect())
        }
        (Nesting::List, Datum::List(items)) => {
            let prior = prior.items().unwrap_or_default();
            let one =
                |(index, object)| repair(nested, object, prior.get(index).unwrap_or(&Datum::Null));
            Datum::List(items.iter().enumerate().map(one).collect())
        }
        (Nesting::Set, Datum::Set(Set(items))) => {
            Datum::Set(Set(items.iter().map(|it| repair(nested, it, &Datum::Null)).collect()))
        }
        // The value is unknown or is not a collection of objects. Fall back to the prior value, also repaired.
        (_, value) if value == prior => Datum::Null,
        _ => repair_value(attribute, prior, prior),
    }
}
