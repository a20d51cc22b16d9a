//! Encoding and decoding errors, with the path of the offending value.

use crate::path::{Path, Step};
use crate::types::Type;
use crate::value::{Datum, NumberError};

/// An error from decoding bytes or encoding a value that does not match the expected type.
///
/// The message names kinds, lengths and attributes. It never shows a value, because values may be secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("found {found}, wanted {wanted}")]
pub struct WireError {
    path: Path,
    found: String,
    wanted: String,
}

impl WireError {
    pub(super) fn new(found: impl Into<String>, wanted: impl Into<String>) -> Self {
        Self { path: Path::default(), found: found.into(), wanted: wanted.into() }
    }

    /// Creates the error for an attribute that is in the type but missing from the value.
    pub(super) fn missing(attribute: &str) -> Self {
        Self::new(format!("no attribute {attribute:?}"), "all attributes of the object")
    }

    /// Creates the error for an attribute that is in the value but not in the type.
    pub(super) fn extra(attribute: &str) -> Self {
        Self::new(format!("an attribute {attribute:?}"), "only attributes of the object")
    }

    /// Creates the error for an invalid number.
    pub(super) fn no_number(err: &NumberError) -> Self {
        let found = match err {
            NumberError::Malformed => "a string that is not a decimal number",
            NumberError::NotFinite => "a number that is not finite",
            NumberError::TooLarge => "a number with a huge exponent",
        };
        Self::new(found, "a finite number")
    }

    /// Prepends `step` to the error's path.
    pub(super) fn inside(mut self, step: Step) -> Self {
        self.path = self.path.inside(step);
        self
    }

    /// Returns the path of the error, relative to the root value. Set elements have no address, so a path into a set ends at the set.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Describes the expected type for an error message.
pub(super) fn wanted(ty: &Type) -> String {
    match ty {
        Type::Bool => "a bool".to_owned(),
        Type::Number => "a number".to_owned(),
        Type::String => "a string".to_owned(),
        Type::Dynamic => "a value with its type".to_owned(),
        Type::List(_) => "a list".to_owned(),
        Type::Set(_) => "a set".to_owned(),
        Type::Map(_) => "a map".to_owned(),
        Type::Object(_) => "an object".to_owned(),
        Type::Tuple(types) => format!("a tuple of {} elements", types.len()),
    }
}

/// Describes the kind of a value for an error message.
pub(super) fn found(datum: &Datum) -> String {
    match datum {
        Datum::Null => "null".to_owned(),
        Datum::Unknown(_) => "an unknown value".to_owned(),
        Datum::Bool(_) => "a bool".to_owned(),
        Datum::Number(_) => "a number".to_owned(),
        Datum::String(_) => "a string".to_owned(),
        Datum::List(items) => format!("a list of {} elements", items.len()),
        Datum::Set(_) => "a set".to_owned(),
        Datum::Map(_) => "a map".to_owned(),
        Datum::Dynamic(_) => "a value with its type".to_owned(),
    }
}
