//! Type-erased versions of the API traits, with values as [`Datum`] and private data as bytes. This thin adapter lets the service be
//! compiled once instead of once per resource.

mod action;
mod data_source;
mod ephemeral;
mod resource;

use std::time::SystemTime;

use bytes::Bytes;
use serde_json::error::Category;

pub(crate) use self::action::{AnyAction, erase_action};
pub(crate) use self::data_source::{AnyDataSource, erase_data_source};
pub(crate) use self::ephemeral::{AnyEphemeral, erase_ephemeral};
pub use self::resource::{AnyResource, erase_resource};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::path::Path;
use crate::schema::Schema;
use crate::value::Datum;

/// A type-erased stored object. `identity` is null if the object has no identity.
#[derive(Clone, Debug, Default)]
pub struct Saved {
    /// The object's state, in the shape of its schema.
    pub state: Datum,
    /// The provider's private data for the object, serialised.
    pub private: Bytes,
    /// The resource identity.
    pub identity: Datum,
}

/// The type-erased result of a create, read, update, delete or import.
#[derive(Debug, Default)]
pub struct Written {
    /// The object to store, or `None` if it does not exist.
    pub saved: Option<Saved>,
    /// Errors and warnings for the user.
    pub diags: Diagnostics,
}

/// A type-erased plan.
#[derive(Debug, Default)]
pub struct Planned {
    /// The object as it is expected to be after apply.
    pub saved: Saved,
    /// The attributes that force a replacement.
    pub replace: Vec<Path>,
    /// The steps that an apply would perform, one line each.
    pub steps: Vec<String>,
    /// The result of [`Resource::title`](crate::api::Resource::title).
    pub title: Option<String>,
    /// Errors and warnings for the user.
    pub diags: Diagnostics,
}

/// The type-erased result of opening or renewing an ephemeral resource.
#[derive(Debug, Default)]
pub(crate) struct Leased {
    pub(crate) value: Datum,
    pub(crate) lease: Option<Bytes>,
    pub(crate) renew_at: Option<SystemTime>,
    pub(crate) diags: Diagnostics,
}

/// A typed implementation with its schemas.
struct Erased<T> {
    inner: T,
    schema: Schema,
    identity: Option<Schema>,
}

/// Unwraps an `Ok` value. On `Err`, returns `$otherwise(diags)` from the enclosing function.
macro_rules! or_return {
    ($result:expr, $otherwise:expr) => {
        match $result {
            Ok(value) => value,
            Err(diags) => return $otherwise(diags),
        }
    };
}
use or_return;

fn private<T: serde::de::DeserializeOwned>(bytes: &Bytes) -> Result<T, Diagnostics> {
    serde_json::from_slice(bytes).map_err(|err| {
        // serde's error message quotes the input, and a lease may be secret, so the message is not shown.
        let error = match err.classify() {
            Category::Data => "an unexpected structure",
            Category::Syntax | Category::Eof | Category::Io => "invalid JSON",
        };
        let detail = format!("The private data has {error} at column {}.", err.column());
        Diagnostic::error("Cannot read the resource's private data", detail)
            .hint(
                "Another version of the provider wrote this data. Use that version or a newer one.",
            )
            .into()
    })
}

/// Serialises private data for a response. On failure, adds an error to `diags` and returns `before`.
fn private_bytes<T: serde::Serialize>(
    private: &T,
    before: &Bytes,
    diags: &mut Diagnostics,
) -> Bytes {
    match serde_json::to_vec(private) {
        Ok(json) => json.into(),
        // This happens only if the type's `Serialize` fails, for example for a map with non-string keys.
        Err(err) => {
            diags.push(
                Diagnostic::error("Cannot write the resource's private data", &err)
                    .hint("This is a bug in the provider; please report it."),
            );
            before.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_invalid_private_data() {
        let reported = private::<u32>(&Bytes::from("\"hunter2\"")).unwrap_err();
        let detail = reported.iter().next().unwrap().detail();
        assert!(!detail.contains("hunter2"), "{detail}");
    }
}
