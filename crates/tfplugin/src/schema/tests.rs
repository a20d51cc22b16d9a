//! Tests for each schema flaw, with a similar schema that is valid.

use std::collections::BTreeMap;

use super::*;
use crate::value::Datum;

fn plain(name: &'static str, ty: Type, rules: Rules) -> Attribute {
    Attribute::new(name, &[], Shape::Plain(ty), rules)
}

fn nested(nesting: Nesting, attribute: Attribute) -> Attribute {
    nested_as(nesting, attribute, optional())
}

fn nested_as(nesting: Nesting, attribute: Attribute, rules: Rules) -> Attribute {
    Attribute::new("outer", &[], Shape::Nested(nesting, vec![attribute]), rules)
}

fn text(name: &'static str) -> Attribute {
    plain(name, Type::String, optional())
}

fn schema(attributes: Vec<Attribute>) -> Schema {
    Schema::new(0, String::new(), attributes)
}

#[track_caller]
fn check(attributes: Vec<Attribute>, flaws: &[&str]) {
    let found: Vec<_> = schema(attributes).flaws().iter().map(ToString::to_string).collect();
    assert_eq!(found, flaws);
}

#[test]
fn validates_names() {
    check(vec![text("a"), text("_b2"), text("type")], &[]);
    for name in ["", "A", "a-b", "2a", "ä"] {
        check(
            vec![text(name)],
            &[&format!("{name}: a name may contain only lower-case letters, digits and `_`")],
        );
    }
    for name in ["count", "for_each", "depends_on", "lifecycle", "provider", "connection"] {
        check(vec![text(name)], &[&format!("{name}: the name is reserved")]);
        check(vec![nested(Nesting::Single, text(name))], &[]);
    }
    check(vec![text("a"), text("b"), text("a")], &["a: the name is used twice"]);
    let bad = "outer.A: a name may contain only lower-case letters, digits and `_`";
    check(vec![nested(Nesting::Map, text("A"))], &[bad]);
}

#[test]
fn validates_presence() {
    let flaw = "a: a write-only attribute must not be computed or have a default";
    check(vec![plain("a", Type::String, required().write_only())], &[]);
    check(vec![plain("a", Type::String, computed().write_only())], &[flaw]);
    check(vec![plain("a", Type::String, optional().write_only().default("x"))], &[flaw]);
    let checked = computed().check(super::not_empty());
    check(
        vec![plain("a", Type::String, checked)],
        &["a: only a configurable attribute may have checks"],
    );
    // Presence is a single enum, so an attribute cannot be both required and computed, or required and optional.
    assert!(!required().is_computed() && required().is_configurable());
}

#[test]
fn validates_sets() {
    let flaw = "outer.a: an attribute inside a set must not be write-only or dynamic";
    let objects = Type::Object([("x".to_owned(), Type::Dynamic)].into());
    for ty in [Type::Dynamic, Type::Map(Box::new(Type::Dynamic)), objects] {
        check(vec![nested(Nesting::Set, plain("a", ty.clone(), optional()))], &[flaw]);
        check(vec![nested(Nesting::List, plain("a", ty, optional()))], &[]);
    }
    let secret = plain("a", Type::String, optional().write_only());
    check(vec![nested(Nesting::Set, secret.clone())], &[flaw]);
    check(vec![nested(Nesting::Map, secret)], &[]);
    let flaw = "outer.a: an attribute inside a set must not be computed or have a default, because set \
                elements have no path";
    for rules in [computed(), optional().default("x")] {
        check(vec![nested(Nesting::Set, plain("a", Type::String, rules.clone()))], &[flaw]);
        check(vec![nested(Nesting::Map, plain("a", Type::String, rules))], &[]);
    }
}

#[test]
fn validates_references() {
    let flaw = "a: only a computed attribute may follow other attributes";
    check(vec![plain("a", Type::String, optional().changes_always())], &[flaw]);
    check(vec![plain("a", Type::String, computed().changes_always())], &[]);
    let flaw = "a: it follows `b`, which does not exist";
    check(vec![plain("a", Type::String, computed().changes_with(&["b"]))], &[flaw]);
    check(vec![plain("a", Type::String, computed().changes_with(&["b"])), text("b")], &[]);
    let flaw = "a: an attribute with a default must not follow other attributes";
    check(vec![plain("a", Type::String, optional().changes_always().default("x"))], &[flaw]);
}

#[test]
fn validates_constants() {
    let flaw = "a: the default does not have the attribute's type";
    check(vec![plain("a", Type::Number, optional().default("x"))], &[flaw]);
    check(vec![plain("a", Type::Number, optional().default(1))], &[]);
    let flaw = "a: the planned constant does not have the attribute's type";
    check(vec![plain("a", Type::Number, computed().planned_as("x"))], &[flaw]);
    let list = Type::List(Box::new(Type::String));
    check(vec![plain("a", list, computed().planned_as(Datum::List(Vec::new())))], &[]);
    let object = |key: &str, value: Datum| Datum::Map(BTreeMap::from([(key.to_owned(), value)]));
    let with =
        |nesting, default: Datum| vec![nested_as(nesting, text("a"), optional().default(default))];
    let flaw = "outer: the default does not have the attribute's type";
    check(with(Nesting::Single, Datum::Map(BTreeMap::new())), &[]);
    check(with(Nesting::Single, object("a", "x".into())), &[]);
    check(with(Nesting::Single, object("b", "x".into())), &[flaw]);
    check(with(Nesting::Single, object("a", 1.into())), &[flaw]);
    check(with(Nesting::Map, object("any", object("a", "x".into()))), &[]);
    check(with(Nesting::Map, object("any", "x".into())), &[flaw]);
    check(with(Nesting::List, Datum::List(vec![object("a", "x".into())])), &[]);
    check(with(Nesting::List, Datum::Map(BTreeMap::new())), &[flaw]);
}

#[test]
fn validates_versions() {
    let negative = Schema { version: -1, ..schema(Vec::new()) };
    assert_eq!(negative.flaws()[0].text, "the version is negative");
}

#[test]
fn validates_identities() {
    let check = |attribute: Attribute, flaws: &[&str]| {
        let found = schema(vec![attribute]).identity_flaws();
        let found: Vec<_> = found.iter().map(|it| it.text.clone()).collect();
        assert_eq!(found, flaws);
    };
    let of = |ty| plain("a", ty, required());
    check(of(Type::Number), &[]);
    check(of(Type::List(Box::new(Type::String))), &[]);
    let flaw = "an identity may contain only primitives and lists of primitives";
    let text = || Box::new(Type::String);
    let lists = Type::List(Box::new(Type::List(text())));
    for ty in [Type::Map(text()), Type::Set(text()), Type::Object([].into()), Type::Dynamic, lists]
    {
        check(of(ty), &[flaw]);
    }
    check(nested(Nesting::Single, super::tests::text("a")), &[flaw]);
    check(
        plain("a", Type::String, computed()),
        &["an identity attribute must be required or optional for import"],
    );
}

#[test]
fn sends_type_or_nested_attributes() {
    let block = schema(vec![text("a"), nested(Nesting::Map, text("b"))]).to_proto().block;
    let attributes = block.unwrap_or_default().attributes;
    assert!(attributes.iter().all(|it| it.r#type.is_empty() == it.nested_type.is_some()));
}

#[test]
fn requires_computed_for_provider_values() {
    let inner = || plain("a", Type::String, required().check(super::not_empty()).sensitive());
    let outer = nested_as(Nesting::Map, nested(Nesting::Single, inner()), computed());
    let (_, middle) = outer.nested().unwrap();
    let (_, inside) = middle[0].nested().unwrap();
    for it in [&middle[0], &inside[0]] {
        assert_eq!(it.rules.presence, Presence::Computed);
        assert!(it.rules.checks.is_empty());
    }
    assert!(inside[0].rules.sensitive);
    check(vec![outer], &[]);
    let set = nested_as(Nesting::Map, nested(Nesting::Set, text("a")), computed());
    check(vec![set], &[]);
    let argument = nested_as(Nesting::Map, inner(), required());
    assert_eq!(argument.nested().unwrap().1[0].rules.presence, Presence::Required);
}
