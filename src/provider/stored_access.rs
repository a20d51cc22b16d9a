//! The `access` object in an entry of the local inventory.

use std::ops::Deref;

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::drivers::records::AccessObject;

/// An [`AccessObject`] together with its JSON. The JSON is what the inventory writes, so attributes that the type lacks are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Json", into = "Json")]
pub(crate) struct StoredAccess {
    access: AccessObject,
    json: Json,
}

impl StoredAccess {
    /// Returns all attributes, for the conversion into a resource's model of `access`.
    pub(crate) fn json(&self) -> &Json {
        &self.json
    }

    /// Sets the SSH key of the host with this name, if there is such a host.
    pub(crate) fn pin_host_key(&mut self, name: &str, key: &str) {
        if let Some(entry) = self.access.hosts.get_mut(name) {
            entry.host.host_key = Some(key.to_owned());
            self.json["hosts"][name]["host"]["host_key"] = key.into();
        }
    }
}

impl Deref for StoredAccess {
    type Target = AccessObject;

    fn deref(&self) -> &AccessObject {
        &self.access
    }
}

impl From<AccessObject> for StoredAccess {
    fn from(access: AccessObject) -> Self {
        Self { json: json!(access), access }
    }
}

impl TryFrom<Json> for StoredAccess {
    type Error = serde_json::Error;

    fn try_from(json: Json) -> Result<Self, Self::Error> {
        Ok(Self { access: AccessObject::deserialize(&json)?, json })
    }
}

impl From<StoredAccess> for Json {
    fn from(stored: StoredAccess) -> Self {
        stored.json
    }
}
