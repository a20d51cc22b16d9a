//! Conversion between a resource's configuration and the JSON in the records on its hosts, which an import reads. Records hold no
//! secrets.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value as Json, json};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::{Model, Timeouts, configured, decode, format_duration};
use tfplugin::schema::{Attribute, Nesting};
use tfplugin::value::{Datum, Set, Value};

use crate::engine::record::Record;
use crate::provider::host_model::HostModel;

/// Returns the configurable attributes as JSON, except write-only attributes and `name`, which the record stores separately.
pub(crate) fn applied<M: Model>(model: &M) -> Map<String, Json> {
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

/// Converts a value to JSON. If `nested` gives the schema of its objects, their computed and write-only attributes are omitted.
pub(crate) fn value_of(value: &Datum, nested: Option<(Nesting, &[Attribute])>) -> Json {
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
        // Terraform's state encodes dynamic values in the same way.
        (Datum::Dynamic(it), _) => {
            let kind: Json = serde_json::from_slice(&it.0.to_json()).unwrap_or_default();
            json!({ "type": kind, "value": value_of(&it.1, None) })
        }
    }
}

/// Converts a `host` object to JSON.
pub(crate) fn host(transport: &Value<HostModel>) -> Json {
    let host = transport.or_default();
    let mut object = json!({
        "address": host.address.known(), "port": host.port.known(),
        "user": host.user.known(), "connection": host.connection.known(),
        "host_key": host.host_key.known(), "transport": host.transport.known(),
        "root": host.root.known(),
    });
    // Omit these keys when unset, which keeps the record of a large pool small.
    for (name, value) in [("instance_id", &host.instance_id), ("zone", &host.zone)] {
        if let Some(value) = value.known() {
            object[name] = value.as_str().into();
        }
    }
    object
}

/// Formats a duration in the notation of the configuration, such as `1h`.
pub(crate) fn duration(it: &Value<Duration>) -> Option<String> {
    it.known().map(|it| format_duration(*it))
}

/// Converts the attribute `timeouts` to JSON.
pub(crate) fn timeouts(it: &Value<Timeouts>) -> Option<Json> {
    it.known().map(|it| {
        json!({
            "create": duration(&it.create), "update": duration(&it.update),
            "read": duration(&it.read), "delete": duration(&it.delete),
        })
    })
}

/// Returns the fields of a JSON object, or an empty map for any other value.
pub(crate) fn object(applied: Json) -> Map<String, Json> {
    match applied {
        Json::Object(applied) => applied,
        _ => Map::new(),
    }
}

/// Rebuilds a model from a record, without its computed attributes. Fails if the configuration is invalid or `has_hosts` is false for
/// it. `display_name` and `hosts_attribute` are used in the error.
pub(crate) fn restored<M: Model>(
    record: &Record,
    display_name: &str,
    hosts_attribute: &str,
    has_hosts: impl Fn(&M) -> bool,
) -> Result<M, Diagnostics> {
    let invalid_error = |errors: &Diagnostics| {
        let none = format!("the record lists no {hosts_attribute}.");
        let why = errors.iter().next().map_or(none.as_str(), Diagnostic::detail);
        let detail = format!("The {} {:?}: {why}", record.kind, record.name);
        let hint = "Use the provider version that wrote the record or a later one, or import from another host of the resource.";
        let summary = format!("The record does not describe a valid {display_name}");
        Diagnostics::from(Diagnostic::error(summary, detail).hint(hint))
    };
    let mut applied = record.applied.clone();
    applied.insert("name".to_owned(), record.name.as_str().into());
    let model = configured::<M>(&Json::Object(applied)).map_err(|errors| invalid_error(&errors))?;
    if !has_hosts(&model) {
        return Err(invalid_error(&Diagnostics::new()));
    }
    // The record has the provider's choices too, so what it leaves unset is null.
    let mut values = model.encode_object();
    for attribute in M::attributes().iter().filter(|it| it.rules.is_configurable()) {
        if let Some(value) = values.get_mut(attribute.name).filter(|it| it.is_unknown()) {
            *value = Datum::Null;
        }
    }
    decode(&Datum::Map(values))
}

#[cfg(test)]
mod tests {
    use tfplugin::model;

    use super::*;

    model! {
        /// A rack.
        struct Rack {
            /// A computed attribute.
            id: Value<String> = computed(),
            /// The name, which the record stores separately.
            name: Value<String> = required(),
            /// Size in bytes.
            size: Value<u64> = optional().default(2_147_483_648_i64),
            /// An attribute that the test leaves unset.
            color: Value<String> = optional(),
            /// A duration.
            wait: Value<Duration> = optional(),
            /// A secret, which must not be recorded.
            key: Value<String> = optional().write_only(),
            /// A map of nested objects.
            books: Value<BTreeMap<String, Book>> = optional(),
            /// A single nested object.
            board: Value<Book> = optional(),
        }
    }

    model! {
        /// A book.
        struct Book {
            /// A list inside a nested object.
            pages: Value<Vec<u16>> = optional(),
            /// A secret, which must not be recorded.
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
