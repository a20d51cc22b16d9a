//! Tests of decoding values into models and encoding them again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value as Json, json};

use super::{Model, Unordered, decode, encode_over};
use crate::model;
use crate::plan::propose;
use crate::value::{Datum, Number, Secret, Value};
use crate::wire::notation::datum;

model! {
    /// One field of each kind.
    struct Rack {
        name: Value<String> = required(),
        r#type: Value<String> = optional(),
        flag: Value<bool> = optional(),
        port: Value<u16> = optional(),
        small: Value<u8> = optional(),
        total: Value<i64> = optional(),
        bytes: Value<u64> = optional(),
        ratio: Value<Number> = optional(),
        wait: Value<Duration> = optional(),
        key: Value<Secret<String>> = optional().sensitive(),
        tags: Value<BTreeSet<String>> = optional(),
        lines: Value<Vec<String>> = optional(),
        open: Value<Vec<Value<String>>> = optional(),
        labels: Value<BTreeMap<String, String>> = optional(),
        books: Value<BTreeMap<String, Book>> = optional(),
        rows: Value<Vec<Book>> = optional(),
        pile: Value<Unordered<Book>> = optional(),
        first: Value<Book> = optional(),
        limits: Value<Limits> = optional().default(Datum::Map(BTreeMap::new())),
    }
}

model! {
    struct Book {
        title: Value<String> = required(),
        pages: Value<u16> = optional(),
        lent: Value<Duration> = optional(),
    }
}

model! {
    struct Limits {
        depth: Value<i64> = optional().default(7),
        width: Value<i64> = optional(),
        found: Value<String> = computed(),
        inner: Value<Inner> = optional().default(Datum::Map(BTreeMap::new())),
    }
}

model! {
    struct Inner {
        mode: Value<String> = optional().default("soft"),
    }
}

fn rack(json: &Json) -> Datum {
    datum(json, Rack::schema(0).ty())
}

#[test]
fn round_trips_every_type() {
    let original = rack(&json!({
        "name": "a", "type": "oak", "flag": true, "port": 65535, "small": 255, "total": -9,
        "bytes": 18_446_744_073_709_551_615_u64, "ratio": 0.5, "wait": "1h30m", "key": "k",
        "tags": ["x", "y"], "lines": ["1", "2"], "open": ["1", null, "?"], "labels": {"l": "v"},
        "books": {"b": {"title": "t", "pages": 9}}, "rows": [{"title": "r"}],
        "pile": [{"title": "p", "lent": "3s"}], "first": {"title": "f"},
        "limits": {"depth": 1, "inner": {"mode": "hard"}},
    }));
    let model: Rack = decode(&original).unwrap();
    assert_eq!(Datum::Map(model.encode_object()), original);
    assert_eq!(model.r#type, "oak".into());
    assert_eq!(model.port, 65_535.into());
    assert_eq!(model.wait, Duration::from_mins(90).into());
    assert_eq!(model.open, vec!["1".into(), Value::Null, Value::Unknown].into());
    assert_eq!(model.pile.known().unwrap().0[0].lent, Duration::from_secs(3).into());
    assert!(!format!("{model:?}").contains("\"k\""), "a secret is printed");
    let nothing: Rack = decode(&Datum::Null).unwrap();
    assert_eq!(nothing, Rack::default());
}

#[test]
fn separates_null_from_unknown() {
    for (json, value) in [(json!(null), Value::Null), (json!("?"), Value::Unknown)] {
        let model: Rack = decode(&rack(&json!({"port": json, "name": "a"}))).unwrap();
        assert_eq!(model.port, value);
        assert_eq!(Datum::Map(model.encode_object()), rack(&json!({"port": json, "name": "a"})));
    }
}

#[test]
fn reports_every_path() {
    let check = |json: Json, errors: &[(&str, &str)]| {
        let diags = decode::<Rack>(&rack(&json)).unwrap_err();
        let reported: Vec<_> =
            diags.iter().map(|it| (it.path().to_string(), it.detail().to_owned())).collect();
        let errors: Vec<_> =
            errors.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        assert_eq!(reported, errors);
    };
    let port = "The value must be a whole number from 0 to 65535.";
    check(
        json!({
            "port": 65536, "small": -1, "total": 1.5, "wait": "1 day",
            "books": {"b": {"title": "t", "pages": -1}, "c": {"title": "t", "pages": 0.5}},
            "rows": [{"title": "r"}, {"title": "s", "pages": 70000}],
            "pile": [{"title": "p", "pages": 70000}],
            "first": {"title": "f", "lent": ""}, "lines": ["1", null],
        }),
        &[
            ("port", port),
            ("small", "The value must be a whole number from 0 to 255."),
            (
                "total",
                "The value must be a whole number from -9223372036854775808 to 9223372036854775807.",
            ),
            (
                "wait",
                "The value must be a duration like \"250ms\" or \"8760h\": a number needs one of the \
                 units ns, us, ms, s, m, h, d, w.",
            ),
            ("lines[1]", "The value must be a string, but is null."),
            ("books[\"b\"].pages", port),
            ("books[\"c\"].pages", port),
            ("rows[1].pages", port),
            ("pile.pages", port),
            (
                "first.lent",
                "The value must be a duration like \"250ms\" or \"8760h\": a number is missing.",
            ),
        ],
    );
}

#[test]
fn keeps_partly_unknown_value() {
    let original = rack(&json!({
        "name": "a", "lines": ["1", "?"], "tags": ["x", "?"], "labels": {"k": "?", "l": "v"},
        "books": {"b": "?", "c": {"title": "?", "lent": "90m"}}, "rows": ["?"],
        "pile": [{"title": "?"}, "?"], "wait": "90m",
    }));
    let mut model: Rack = decode(&original).unwrap();
    assert_eq!(model.lines, Value::Unknown);
    assert_eq!(model.tags, Value::Unknown);
    assert_eq!(model.labels, Value::Unknown);
    assert_eq!(model.books, Value::Unknown);
    assert_eq!(encode_over(&model, &original), original);
    // Only the attribute that the provider modified changes in the encoded value.
    model.name = "b".into();
    let Datum::Map(mut expected) = original.clone() else { unreachable!() };
    expected.insert("name".to_owned(), "b".into());
    assert_eq!(encode_over(&model, &original), Datum::Map(expected));
}

#[test]
fn keeps_spelling_of_unchanged_value() {
    let book = |title: &str, lent: &str| json!({"title": title, "lent": lent});
    let original = rack(&json!({
        "name": "a", "rows": [book("r", "90m"), book("s", "60s")],
        "books": {"b": book("t", "90m"), "c": book("u", "60s")}, "first": book("f", "90m"),
    }));
    let mut model: Rack = decode(&original).unwrap();
    let Value::Known(rows) = &mut model.rows else { unreachable!() };
    rows[1].title = "S".into();
    let Value::Known(books) = &mut model.books else { unreachable!() };
    books.insert("d".to_owned(), Book::default());
    let Value::Known(first) = &mut model.first else { unreachable!() };
    first.title = "F".into();
    let expected = rack(&json!({
        "name": "a", "rows": [book("r", "90m"), book("S", "60s")],
        "books": {"b": book("t", "90m"), "c": book("u", "60s"), "d": {}}, "first": book("F", "90m"),
    }));
    assert_eq!(encode_over(&model, &original), expected);
}

#[test]
fn normalizes_unicode() {
    let labels = BTreeMap::from([("e\u{301}".to_owned(), "u\u{308}".to_owned())]);
    let model = Rack { name: "e\u{301}".into(), labels: labels.into(), ..Rack::default() };
    let expected = rack(&json!({"name": "\u{e9}", "labels": {"\u{e9}": "\u{fc}"}}));
    assert_eq!(Datum::Map(model.encode_object()), expected);
}

#[test]
fn defaults_object_from_attributes() {
    let plan = |config: Json, prior: Json| {
        let planned = propose(&Rack::attributes(), &rack(&config), &rack(&prior));
        planned.get("limits").cloned().unwrap()
    };
    let limits = |json: Json| rack(&json!({"limits": json})).get("limits").cloned().unwrap();
    let none = json!({"name": "a"});
    let new = json!({"depth": 7, "found": "?", "inner": {"mode": "soft"}});
    assert_eq!(plan(none.clone(), Json::Null), limits(new));
    // The computed value is kept, so the next plan is empty.
    let stored = json!({"depth": 7, "found": "x", "inner": {"mode": "soft"}});
    assert_eq!(plan(none, json!({"name": "a", "limits": stored})), limits(stored));
    let config = json!({"name": "a", "limits": {"width": 1, "inner": {}}});
    let given = json!({"depth": 7, "width": 1, "found": "?", "inner": {"mode": "soft"}});
    assert_eq!(plan(config, Json::Null), limits(given));
}

#[test]
fn maps_keyword_fields() {
    let schema = Rack::schema(0);
    assert!(schema.attribute("type").is_some());
    assert_eq!(schema.flaws(), vec![]);
}

#[test]
fn separates_empty_object_from_null() {
    let nothing = encode_over(&Rack::default(), &Datum::Null);
    assert!(nothing.entries().is_some_and(|it| it.values().all(Datum::is_null)), "{nothing:?}");
}

#[test]
fn hides_sensitive_fields() {
    model! {
        /// Holds two secrets, neither of them a `Secret`.
        struct Safe {
            /// Shown.
            name: Value<String> = required(),
            /// Hidden in plans.
            key: Value<String> = optional().sensitive(),
            /// Never stored.
            password: Value<String> = optional().write_only(),
        }
    }
    let safe = Safe { name: "a".into(), key: "hunter".into(), password: "hunter".into() };
    assert_eq!(format!("{safe:?}"), r#"Safe { name: Known("a"), key: …, password: … }"#);
}

#[test]
fn takes_attributes_by_their_rules() {
    let read = |json: Json| decode::<Rack>(&rack(&json)).unwrap();
    let mut one = read(json!({"name": "a", "key": "k"}));
    one.take(&read(json!({"name": "b", "key": "l"})), |rules| rules.sensitive);
    assert_eq!(one, read(json!({"name": "a", "key": "l"})));
}
