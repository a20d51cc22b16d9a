//! Placeholders for values that are unknown during a plan, so that the rest of the configuration can still be validated.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tfplugin::model::{Model, decode};
use tfplugin::schema::{Attribute, Change, Nesting};
use tfplugin::value::{Datum, Value};

use super::hosts::is_machine_known;
use crate::provider::host_model::HostModel;

/// A helper that replaces unknown values with placeholders. The field stays true as long as every value was known.
pub(crate) struct Placeholders(pub(crate) bool);

impl Placeholders {
    /// Sets each null or unknown attribute that has a default to that default.
    pub(crate) fn defaults<M: Model>(&mut self, model: &mut M) {
        let mut object = model.encode_object();
        self.0 &= set_defaults(&M::attributes(), &mut object);
        if let Ok(complete) = decode(&Datum::Map(object)) {
            *model = complete;
        }
    }

    /// Replaces a null or unknown value with `otherwise`.
    pub(crate) fn value<T>(&mut self, value: &mut Value<T>, otherwise: T) {
        self.0 &= !value.is_unknown();
        if !value.is_known() {
            *value = Value::Known(otherwise);
        }
    }

    /// Replaces a null or unknown string with `otherwise`.
    pub(crate) fn text(&mut self, value: &mut Value<String>, otherwise: &str) {
        self.value(value, otherwise.to_owned());
    }

    /// Replaces an unknown value with null.
    pub(crate) fn omit<T>(&mut self, value: &mut Value<T>) {
        if value.is_unknown() {
            (self.0, *value) = (false, Value::Null);
        }
    }

    /// Fills in an unknown host and cluster address. `free` is the placeholder address, which no other host may have.
    pub(crate) fn placement(
        &mut self,
        host: &mut Value<HostModel>,
        address: &mut Value<String>,
        free: IpAddr,
    ) {
        self.0 &= is_machine_known(host);
        let is_host_unknown = host.known().is_none_or(|it| it.address.is_unknown());
        self.value(host, HostModel { transport: Value::Unknown, ..HostModel::default() });
        if address.is_unknown() || is_host_unknown && address.is_null() {
            (self.0, *address) = (false, Value::Known(free.to_string()));
        }
        if let Value::Known(host) = host
            && host.transport.is_unknown()
        {
            // Assume a local host, so that a loopback address is not rejected.
            (self.0, host.transport) = (false, Value::Known("local".to_owned()));
        }
    }
}

/// Applies the defaults, including those of nested objects. Returns false if an attribute was unknown that has a default or whose change
/// restarts a service.
fn set_defaults(attributes: &[Attribute], object: &mut BTreeMap<String, Datum>) -> bool {
    let mut is_all_known = true;
    for attribute in attributes {
        let value = object.entry(attribute.name.to_owned()).or_insert(Datum::Null);
        let Some(default) = &attribute.rules.default else {
            // The steps of the plan depend on the settings of a service, so they cannot be predicted without this value.
            if value.is_unknown() && matches!(attribute.rules.change, Change::Restart(_)) {
                (is_all_known, *value) = (false, Datum::Null);
            }
            continue;
        };
        if value.is_null() || value.is_unknown() {
            is_all_known &= value.is_null();
            value.clone_from(default);
        }
        if let (Some((Nesting::Single, inside)), Datum::Map(object)) = (attribute.nested(), value) {
            is_all_known &= set_defaults(inside, object);
        }
    }
    is_all_known
}
