//! Conversion of values to and from protocol messages, with diagnostics for invalid values.

use bytes::Bytes;

use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::gate::{self, Rule, Violation};
use crate::path::Path;
use crate::proto::tfplugin6::{DynamicValue, ResourceIdentityData};
use crate::schema::Schema;
use crate::value::Datum;
use crate::wire::{self, WireError};

/// Decodes a block from a request.
pub(super) fn read(value: Option<&DynamicValue>, schema: &Schema) -> Result<Datum, Diagnostic> {
    wire::decode(value, schema.ty()).map_err(|err| unreadable(&err))
}

/// Decodes an identity from a request. An identity that does not match the schema becomes null and is derived again later.
pub(super) fn read_identity(data: Option<&ResourceIdentityData>, schema: Option<&Schema>) -> Datum {
    let value = data.and_then(|it| it.identity_data.as_ref());
    schema.and_then(|schema| wire::decode(value, schema.ty()).ok()).unwrap_or_default()
}

/// Encodes a block for a response. Returns a violation if the value does not have the schema's type.
pub(super) fn write(datum: &Datum, schema: &Schema) -> Result<DynamicValue, Violation> {
    wire::encode(datum, schema.ty())
        .map_err(|err| Violation { path: err.path().clone(), rule: Rule::Conforms })
}

/// Encodes an identity for a response. Returns `None` if the identity is null or the resource type has none.
pub(super) fn write_identity(
    identity: &Datum,
    schema: Option<&Schema>,
) -> Result<Option<ResourceIdentityData>, Violation> {
    let Some(schema) = schema.filter(|_| !identity.is_null()) else { return Ok(None) };
    if !identity.is_wholly_known() {
        return Err(Violation { path: Path::default(), rule: Rule::KnownIdentity });
    }
    let identity_data = Some(write(identity, schema)?);
    Ok(Some(ResourceIdentityData { identity_data }))
}

/// Encodes an object that Terraform will store. Rule violations are reported in `diags`, and the object is repaired.
pub(super) fn write_stored(
    saved: &Datum,
    prior: &Datum,
    schema: &Schema,
    diags: &mut Diagnostics,
    mut violations: Vec<Violation>,
) -> DynamicValue {
    violations.extend(gate::stored_breaks(&schema.attributes, saved));
    let as_it_is = write(saved, schema).map_err(|violation| violations.push(violation)).ok();
    let written = as_it_is.filter(|_| violations.is_empty()).unwrap_or_else(|| {
        let repaired = gate::repair(&schema.attributes, saved, prior);
        // A repaired object has the schema's type, so encoding it does not fail.
        write(&repaired, schema).unwrap_or_else(|_| null())
    });
    diags.extend(gate::explain(&violations));
    written
}

/// Encodes an identity for a response. If the identity violates a rule, adds an error to `diags` and returns `sent`.
pub(super) fn write_identity_or(
    sent: Option<&ResourceIdentityData>,
    identity: &Datum,
    schema: Option<&Schema>,
    diags: &mut Diagnostics,
) -> Option<ResourceIdentityData> {
    write_identity(identity, schema).unwrap_or_else(|violation| {
        diags.extend(gate::explain(&[violation]));
        sent.cloned()
    })
}

/// Returns an encoded null. An absent value means the same, but clients reject it in some places.
pub(super) fn null() -> DynamicValue {
    // MessagePack's nil.
    DynamicValue { msgpack: Bytes::from_static(&[0xc0]), json: Bytes::new() }
}

fn unreadable(err: &WireError) -> Diagnostic {
    Diagnostic::error("The provider received a value that it cannot decode", err)
        .at(err.path().clone())
        .hint("State and configuration must come from this or an older version of the provider.")
}
