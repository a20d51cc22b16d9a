//! Models: one declaration gives the Rust struct, the schema, the codec and the documentation.
//!
//! ```
//! use std::collections::BTreeMap;
//! use tfplugin::model;
//! use tfplugin::model::Model;
//! use tfplugin::value::Value;
//!
//! model! {
//!     /// A rack.
//!     pub struct Rack {
//!         /// Name of the rack. Cannot change.
//!         name: Value<String> = required().refuses_change(),
//!         /// Books by a stable key.
//!         books: Value<BTreeMap<String, String>> = optional(),
//!     }
//! }
//!
//! assert_eq!(Rack::schema(0).attributes.len(), 2);
//! ```

mod collections;
mod configured;
mod declare;
mod duration;
mod scalars;
#[cfg(test)]
mod tests;
mod timeouts;
mod trail;

use std::collections::BTreeMap;
use std::fmt;

pub use collections::Unordered;
pub use configured::configured;
pub use duration::{DurationError, format_duration, parse_duration, same_duration};
pub use timeouts::Timeouts;
pub use trail::Trail;

use super::diagnostics::{Diagnostic, Diagnostics};
use super::schema::{Attribute, Nesting, Rules, Schema, Shape, paragraph};
use super::value::{Datum, Value};

/// The result of decoding a wire value.
#[derive(Clone, Debug, PartialEq)]
pub enum Got<T> {
    /// A value of the Rust type.
    Known(T),
    /// The value is unknown, or contains an unknown part that the Rust type cannot represent.
    Unknown,
}

/// A marker that decoding failed. The error itself was added to the diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Faulty;

/// A Rust type that can be converted to and from Terraform values of one shape.
pub trait Typed: Sized {
    /// Returns the shape of the values.
    fn shape() -> Shape;

    /// Decodes a value. Each error inside the value is reported at its own path.
    ///
    /// # Errors
    /// The value is not a valid `Self`. The reasons are added to `errors`.
    fn decode(datum: &Datum, at: &Trail<'_>, errors: &mut Diagnostics)
    -> Result<Got<Self>, Faulty>;

    /// Encodes the value for the wire.
    fn encode(&self) -> Datum;
}

/// A struct declared by [`model!`](crate::model).
pub trait Model: Clone + fmt::Debug + Default + Send + Sync + 'static {
    /// The lines of the struct's doc comment.
    const DOCS: &'static [&'static str];

    /// Returns the attributes in declaration order.
    fn attributes() -> Vec<Attribute>;

    /// Decodes an object. Each error inside the object is reported at its own path.
    ///
    /// # Errors
    /// A value in the object is invalid. The details are added to `errors`.
    fn decode_object(
        object: &BTreeMap<String, Datum>,
        at: &Trail<'_>,
        errors: &mut Diagnostics,
    ) -> Result<Self, Faulty>;

    /// Encodes the object for the wire.
    fn encode_object(&self) -> BTreeMap<String, Datum>;

    /// Copies from `from` each attribute whose rules satisfy `is_taken`.
    fn take(&mut self, from: &Self, is_taken: impl Fn(&Rules) -> bool);

    /// Returns the schema of a block with this model.
    fn schema(version: i64) -> Schema {
        Schema::new(version, paragraph(Self::DOCS), Self::attributes())
    }
}

/// A model without attributes, for an empty block or a resource without an identity.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Nothing;

impl Model for Nothing {
    const DOCS: &'static [&'static str] = &[];

    fn attributes() -> Vec<Attribute> {
        Vec::new()
    }

    fn decode_object(
        _: &BTreeMap<String, Datum>,
        _: &Trail<'_>,
        _: &mut Diagnostics,
    ) -> Result<Self, Faulty> {
        Ok(Self)
    }

    fn encode_object(&self) -> BTreeMap<String, Datum> {
        BTreeMap::new()
    }

    fn take(&mut self, _: &Self, _: impl Fn(&Rules) -> bool) {}
}

/// Decodes a whole block into a model.
///
/// # Errors
/// The block contains an invalid value. The diagnostics give the path and the reason.
pub fn decode<M: Model>(block: &Datum) -> Result<M, Diagnostics> {
    let mut errors = Diagnostics::new();
    let none = BTreeMap::new();
    let object = block.entries().unwrap_or(&none);
    M::decode_object(object, &Trail::Root, &mut errors).map_err(|Faulty| errors)
}

/// Encodes a model, reusing the parts of `original` that have not changed since the model was decoded from it.
///
/// Decoding can lose information: for example, one unknown element makes a whole `Vec<String>` unknown. Values that the provider did not
/// modify are therefore returned exactly as they were received.
pub fn encode_over<M: Model>(model: &M, original: &Datum) -> Datum {
    let after = Datum::Map(model.encode_object());
    match decode::<M>(original) {
        Ok(before) if !original.is_null() => {
            merge(Datum::Map(before.encode_object()), after, original)
        }
        // Never merge with a null original: an object whose attributes are all null must stay an object.
        _ => after,
    }
}

fn merge(before: Datum, after: Datum, original: &Datum) -> Datum {
    if before == after {
        return original.clone();
    }
    match (before, after, original) {
        (Datum::Map(mut before), Datum::Map(after), Datum::Map(original)) => {
            let one = |(key, value): (String, Datum)| {
                let merged = match (before.remove(&key), original.get(&key)) {
                    (Some(before), Some(original)) => merge(before, value, original),
                    _ => value,
                };
                (key, merged)
            };
            Datum::Map(after.into_iter().map(one).collect())
        }
        (Datum::List(before), Datum::List(after), Datum::List(original))
            if before.len() == after.len() && before.len() == original.len() =>
        {
            let parts = before.into_iter().zip(after).zip(original);
            Datum::List(parts.map(|((before, after), it)| merge(before, after, it)).collect())
        }
        (_, after, _) => after,
    }
}

/// Decodes one attribute of an object. Used by the code that [`model!`](crate::model) generates.
#[doc(hidden)]
pub fn decode_attribute<T: Typed + Default>(
    object: &BTreeMap<String, Datum>,
    name: &'static str,
    at: &Trail<'_>,
    errors: &mut Diagnostics,
) -> Result<T, Faulty> {
    let name = name.strip_prefix("r#").unwrap_or(name);
    let at = Trail::Attribute(at, name);
    match T::decode(object.get(name).unwrap_or(&Datum::Null), &at, errors)? {
        Got::Known(value) => Ok(value),
        // A `Value` always decodes as `Known`. Any other type cannot represent unknown and gets its default.
        Got::Unknown => Ok(T::default()),
    }
}

impl<T: Typed> Typed for Value<T> {
    fn shape() -> Shape {
        T::shape()
    }

    fn decode(
        datum: &Datum,
        at: &Trail<'_>,
        errors: &mut Diagnostics,
    ) -> Result<Got<Self>, Faulty> {
        Ok(Got::Known(match datum {
            Datum::Null => Self::Null,
            Datum::Unknown(_) => Self::Unknown,
            known => match T::decode(known, at, errors)? {
                Got::Known(value) => Self::Known(value),
                Got::Unknown => Self::Unknown,
            },
        }))
    }

    fn encode(&self) -> Datum {
        match self {
            Self::Null => Datum::Null,
            Self::Unknown => Datum::UNKNOWN,
            Self::Known(value) => value.encode(),
        }
    }
}

impl<M: Model> Typed for M {
    fn shape() -> Shape {
        Shape::Nested(Nesting::Single, M::attributes())
    }

    fn decode(
        datum: &Datum,
        at: &Trail<'_>,
        errors: &mut Diagnostics,
    ) -> Result<Got<Self>, Faulty> {
        match datum {
            Datum::Map(object) => M::decode_object(object, at, errors).map(Got::Known),
            other => mismatch(other, "an object", at, errors),
        }
    }

    fn encode(&self) -> Datum {
        Datum::Map(self.encode_object())
    }
}

/// Handles a value that is not of the `wanted` kind. An unknown value yields `Got::Unknown`, and any other is an error.
pub(super) fn mismatch<T>(
    datum: &Datum,
    wanted: &str,
    at: &Trail<'_>,
    errors: &mut Diagnostics,
) -> Result<Got<T>, Faulty> {
    let found = match datum {
        Datum::Unknown(_) => return Ok(Got::Unknown),
        Datum::Null => "null",
        Datum::Bool(_) => "a boolean",
        Datum::Number(_) => "a number",
        Datum::String(_) => "a string",
        Datum::List(_) => "a list",
        Datum::Set(_) => "a set",
        Datum::Map(_) => "a map or object",
        Datum::Dynamic(_) => "a dynamically typed value",
    };
    error(format!("The value must be {wanted}, but is {found}."), at, errors)
}

/// Reports an error at the path `at`. The message omits the value, because it may be secret.
pub(super) fn error<T>(
    detail: String,
    at: &Trail<'_>,
    errors: &mut Diagnostics,
) -> Result<T, Faulty> {
    let path = at.path();
    let summary = format!("Invalid type or format of `{path}`");
    errors.push(Diagnostic::error(summary, detail).at(path));
    Err(Faulty)
}
