//! What stands in for values that are not known yet, so that the rest can be judged before anything is built.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tfplugin::model::{Model, decode};
use tfplugin::schema::{Attribute, Change, Nesting};
use tfplugin::value::{Datum, Value};

use super::host::HostModel;

/// Whether all was known so far.
pub(super) struct Placeholders(pub(super) bool);

impl Placeholders {
    /// Each attribute that has a default, and it in place of what was left out or is not known.
    pub(super) fn defaults<M: Model>(&mut self, model: &mut M) {
        let mut object = model.encode_object();
        self.0 &= set_defaults(&M::attributes(), &mut object);
        if let Ok(complete) = decode(&Datum::Map(object)) {
            *model = complete;
        }
    }

    /// A value, and what is taken for it when it was left out or is not known.
    pub(super) fn value<T>(&mut self, value: &mut Value<T>, otherwise: T) {
        self.0 &= !value.is_unknown();
        if !value.is_known() {
            *value = Value::Known(otherwise);
        }
    }

    /// The same for a text.
    pub(super) fn text(&mut self, value: &mut Value<String>, otherwise: &str) {
        self.value(value, otherwise.to_owned());
    }

    /// A value that is as if it was left out while it is not known.
    pub(super) fn omit<T>(&mut self, value: &mut Value<T>) {
        if value.is_unknown() {
            (self.0, *value) = (false, Value::Null);
        }
    }

    /// A host and its address, which is `free` when it is not known: one that no other host has.
    pub(super) fn placement(
        &mut self,
        host: &mut Value<HostModel>,
        address: &mut Value<String>,
        free: IpAddr,
    ) {
        let is_open = host.known().is_none_or(|it| it.address.is_unknown());
        self.value(host, HostModel { transport: Value::Unknown, ..HostModel::default() });
        if address.is_unknown() || is_open && address.is_null() {
            (self.0, *address) = (false, Value::Known(free.to_string()));
        }
        if let Value::Known(host) = host
            && host.transport.is_unknown()
        {
            // Then a loopback address is not refused.
            (self.0, host.transport) = (false, Value::Known("local".to_owned()));
        }
    }
}

/// Whether all was known that has a default or restarts something.
fn set_defaults(attributes: &[Attribute], object: &mut BTreeMap<String, Datum>) -> bool {
    let mut is_whole = true;
    for attribute in attributes {
        let value = object.entry(attribute.name.to_owned()).or_insert(Datum::Null);
        let Some(default) = &attribute.rules.default else {
            // What a process is started with decides about the steps.
            if value.is_unknown() && matches!(attribute.rules.change, Change::Restart(_)) {
                (is_whole, *value) = (false, Datum::Null);
            }
            continue;
        };
        if value.is_null() || value.is_unknown() {
            is_whole &= value.is_null();
            value.clone_from(default);
        }
        if let (Some((Nesting::Single, inside)), Datum::Map(object)) = (attribute.nested(), value) {
            is_whole &= set_defaults(inside, object);
        }
    }
    is_whole
}
