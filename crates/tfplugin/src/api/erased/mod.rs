//! The traits without their types: values as [`Datum`], private data as bytes. It is a thin
//! translation, so that the service is compiled once and not once per resource.

mod data_source;
mod ephemeral;
mod resource;

use std::time::SystemTime;

use bytes::Bytes;
use serde_json::error::Category;

pub(crate) use self::data_source::{AnyDataSource, erase_data_source};
pub(crate) use self::ephemeral::{AnyEphemeral, erase_ephemeral};
pub use self::resource::{AnyResource, erase_resource};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::path::Path;
use crate::schema::Schema;
use crate::value::Datum;

/// A stored object without types. `identity` is null where there is none.
#[derive(Clone, Debug, Default)]
pub struct Saved {
    /// The object, as its schema describes it.
    pub state: Datum,
    /// What the provider keeps with it, as bytes.
    pub private: Bytes,
    /// What identifies it.
    pub identity: Datum,
}

/// The end of a write: what there is now, if anything.
#[derive(Debug, Default)]
pub struct Written {
    /// The object, unless it is gone.
    pub saved: Option<Saved>,
    /// What the user is shown.
    pub diags: Diagnostics,
}

/// A plan without types.
#[derive(Debug, Default)]
pub struct Planned {
    /// The object as it would be.
    pub saved: Saved,
    /// Attributes that demand a replacement.
    pub replace: Vec<Path>,
    /// What an apply would do, one line for each step.
    pub steps: Vec<String>,
    /// What the user is shown.
    pub diags: Diagnostics,
}

/// An ephemeral result without types.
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

/// The value, or a return of what the diagnostics become.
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
        // The text of the error quotes what it found, and a lease may be a secret.
        let error = match err.classify() {
            Category::Data => "no longer expected",
            Category::Syntax | Category::Eof | Category::Io => "not JSON",
        };
        let detail = format!("What stands in column {} is {error}.", err.column());
        Diagnostic::error("The private data of the object cannot be read", detail)
            .hint(
                "It was written by another version of the provider; use that one, or a newer one.",
            )
            .into()
    })
}

/// Private data for a message; what was there before, and an error, when it cannot be written.
fn private_bytes<T: serde::Serialize>(
    private: &T,
    before: &Bytes,
    diags: &mut Diagnostics,
) -> Bytes {
    match serde_json::to_vec(private) {
        Ok(json) => json.into(),
        // Only a type whose own `Serialize` fails, as a map with keys that are no strings.
        Err(err) => {
            diags.push(
                Diagnostic::error("The private data of the object cannot be written", &err)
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
