//! Decoding of a configuration that was saved outside the Terraform state.

use super::{Model, decode};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::plan;
use crate::value::Datum;
use crate::wire::decode_state;

/// Decodes a saved configuration into a model, as if it were planned again. Missing attributes get their defaults, and computed
/// attributes are unknown. Attributes that the model does not have are ignored.
///
/// # Errors
/// A value has the wrong type or fails a check.
pub fn configured<M: Model>(json: &serde_json::Value) -> Result<M, Diagnostics> {
    let schema = M::schema(0);
    let config = decode_state(json, schema.ty()).map_err(|err| {
        Diagnostic::error("A value has the wrong type", &err).at(err.path().clone())
    })?;
    let errors = plan::check(&schema.attributes, &config);
    if errors.has_errors() {
        return Err(errors);
    }
    decode(&plan::propose(&schema.attributes, &config, &Datum::Null))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::model;
    use crate::value::Value;

    model! {
        /// A thing.
        struct Thing {
            /// Its size.
            size: Value<i64> = optional().default(3).check(between(1, 9)),
            /// How long.
            wait: Value<Duration> = optional(),
            /// Given.
            id: Value<String> = computed(),
            /// Inside.
            inner: Value<Inner> = optional().default(Datum::Map(std::collections::BTreeMap::new())),
        }
    }

    model! {
        /// Inside.
        struct Inner {
            /// Its color.
            color: Value<String> = optional().default("red"),
        }
    }

    #[test]
    fn defaults_missing_values() {
        let thing: Thing = configured(&json!({"wait": "60m", "later": [1]})).unwrap();
        assert_eq!((thing.size, thing.id), (3.into(), Value::Unknown));
        assert_eq!(thing.wait, Duration::from_hours(1).into());
        assert_eq!(thing.inner.known().unwrap().color, "red".into());
    }

    #[test]
    fn names_path_of_invalid_value() {
        let check = |json: serde_json::Value, path: &str| {
            let errors = configured::<Thing>(&json).unwrap_err();
            let at = errors.iter().next().unwrap().path().to_string();
            assert_eq!(at, path, "{json}");
        };
        check(json!({"size": 10}), "size");
        check(json!({"wait": "soon"}), "wait");
        check(json!({"inner": {"color": []}}), "inner.color");
    }
}
