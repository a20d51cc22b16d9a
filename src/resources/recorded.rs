//! Configurations in the records of hosts: written as they are planned, and read back by an import. None has a secret.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value as Json, json};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::{Model, Timeouts, configured, format_duration};
use tfplugin::schema::{Attribute, Nesting};
use tfplugin::value::{Datum, Set, Value};

use super::host::HostModel;
use crate::engine::record::Record;

/// What is configured of an object, but for its name, which stands next to it.
pub(super) fn applied<M: Model>(model: &M) -> Map<String, Json> {
    let mut applied = object_of(&M::attributes(), &model.encode_object());
    applied.remove("name");
    applied
}

fn object_of(attributes: &[Attribute], object: &BTreeMap<String, Datum>) -> Map<String, Json> {
    let retained =
        attributes.iter().filter(|it| it.rules.is_configurable() && !it.rules.write_only);
    let entry = |it: &Attribute| {
        let value = object.get(it.name).unwrap_or(&Datum::Null);
        (it.name.to_owned(), value_of(value, it.nested()))
    };
    retained.map(entry).collect()
}

/// A value with everything in it; of objects that are `nested` only what is configured.
pub(super) fn value_of(value: &Datum, nested: Option<(Nesting, &[Attribute])>) -> Json {
    let element = nested.map(|(_, attributes)| (Nesting::Single, attributes));
    match (value, nested) {
        (Datum::Null | Datum::Unknown(_), _) => Json::Null,
        (Datum::Bool(it), _) => Json::Bool(*it),
        (Datum::Number(it), _) => it.to_string().parse().unwrap_or_default(),
        (Datum::String(it), _) => Json::String(it.clone()),
        (Datum::List(items) | Datum::Set(Set(items)), _) => {
            items.iter().map(|it| value_of(it, element)).collect()
        }
        (Datum::Map(items), Some((Nesting::Single, attributes))) => {
            object_of(attributes, items).into()
        }
        (Datum::Map(items), _) => {
            items.iter().map(|(key, it)| (key.clone(), value_of(it, element))).collect()
        }
        // As a state has it.
        (Datum::Dynamic(it), _) => {
            let kind: Json = serde_json::from_slice(&it.0.to_json()).unwrap_or_default();
            json!({ "type": kind, "value": value_of(&it.1, None) })
        }
    }
}

/// The way to a host.
pub(super) fn host(transport: &Value<HostModel>) -> Json {
    let host = transport.or_default();
    json!({
        "address": host.address.known(), "port": host.port.known(),
        "user": host.user.known(), "connection": host.connection.known(),
        "host_key": host.host_key.known(), "transport": host.transport.known(),
        "root": host.root.known(),
    })
}

/// As it is written.
pub(super) fn duration(it: &Value<Duration>) -> Option<String> {
    it.known().map(|it| format_duration(*it))
}

/// Those of a resource.
pub(super) fn timeouts(it: &Value<Timeouts>) -> Option<Json> {
    it.known().map(|it| {
        json!({
            "create": duration(&it.create), "update": duration(&it.update),
            "read": duration(&it.read), "delete": duration(&it.delete),
        })
    })
}

/// What `json!` made of braces.
pub(super) fn object(applied: Json) -> Map<String, Json> {
    match applied {
        Json::Object(applied) => applied,
        _ => Map::new(),
    }
}

/// The model that a record reports, but for what is computed. `what` is how people call such an object, `parts` what it
/// consists of, `has_parts` whether there are any.
pub(super) fn restored<M: Model>(
    record: &Record,
    what: &str,
    parts: &str,
    has_parts: impl Fn(&M) -> bool,
) -> Result<M, Diagnostics> {
    let invalid_error = |errors: &Diagnostics| {
        let none = format!("it has no {parts}.");
        let why = errors.iter().next().map_or(none.as_str(), Diagnostic::detail);
        let detail = format!("The {} {:?}: {why}", record.kind, record.name);
        let hint = "Use the provider that wrote it or a later one, or name another host of it.";
        let summary = format!("The record does not describe a valid {what}");
        Diagnostics::from(Diagnostic::error(summary, detail).hint(hint))
    };
    let mut applied = record.applied.clone();
    applied.insert("name".to_owned(), record.name.as_str().into());
    let model = configured::<M>(&Json::Object(applied)).map_err(|errors| invalid_error(&errors))?;
    if has_parts(&model) { Ok(model) } else { Err(invalid_error(&Diagnostics::new())) }
}

#[cfg(test)]
mod tests {
    use tfplugin::model;

    use super::*;

    model! {
        /// A rack.
        struct Rack {
            /// Given.
            id: Value<String> = computed(),
            /// Next to the record.
            name: Value<String> = required(),
            /// In bytes.
            size: Value<u64> = optional().default(2_147_483_648_i64),
            /// Left out.
            color: Value<String> = optional(),
            /// How long.
            wait: Value<Duration> = optional(),
            /// Kept nowhere.
            key: Value<String> = optional().write_only(),
            /// By title.
            books: Value<BTreeMap<String, Book>> = optional(),
            /// The upper one.
            board: Value<Book> = optional(),
        }
    }

    model! {
        /// A book.
        struct Book {
            /// All of them.
            pages: Value<Vec<u16>> = optional(),
            /// Kept nowhere.
            key: Value<String> = optional().write_only(),
        }
    }

    #[test]
    fn records_whole_configuration_without_secrets() {
        let book = || json!({"pages": [1, 2], "key": "x"});
        let rack = json!({
            "name": "a", "wait": "60m", "key": "x", "books": {"b": book()}, "board": book(),
        });
        let mut rack: Rack = configured(&rack).unwrap();
        rack.key = "x".into();
        let (book, found) = (json!({"pages": [1, 2]}), applied(&rack));
        let expected = json!({
            "size": 2_147_483_648_u64, "color": null, "wait": "1h", "books": {"b": book},
            "board": book,
        });
        assert_eq!(Json::Object(found.clone()), expected);
        let again: Rack = configured(&Json::Object(found)).unwrap();
        assert_eq!(Rack { name: "a".into(), key: "x".into(), ..again }, rack);
    }
}
