//! The objects that a simulated control plane keeps in etcd.

use std::collections::{BTreeMap, BTreeSet};

use planner::control_plane::Component;
use serde::{Deserialize, Serialize};

use super::Programs;

/// The content of a snapshot.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Objects {
    /// The key that each Secret is encrypted with, by the name of the Secret.
    secrets: BTreeMap<String, String>,
    has_admins: bool,
    /// The recovery bundles, by their keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    bundles: BTreeMap<String, String>,
}

impl Objects {
    pub(crate) fn is_empty(&self) -> bool {
        self.secrets.is_empty() && !self.has_admins
    }

    pub(crate) fn secret_names(&self) -> BTreeSet<String> {
        self.secrets.keys().cloned().collect()
    }

    /// Returns the objects of a member with wrong data: one Secret no longer has the value that was written.
    pub(crate) fn corrupted(mut self) -> Self {
        self.secrets.pop_first();
        self
    }
}

impl Programs {
    pub(crate) fn objects(&self) -> Objects {
        Objects {
            secrets: self.stored_secrets.clone(),
            has_admins: self.has_admins,
            bundles: self.bundles.clone(),
        }
    }

    pub(crate) fn restore(&mut self, objects: Objects) {
        Objects {
            secrets: self.stored_secrets,
            has_admins: self.has_admins,
            bundles: self.bundles,
        } = objects;
    }

    /// Returns the encryption keys that the API server of a host has loaded. The first one encrypts.
    fn encryption_keys(&self, at: &str) -> &[String] {
        self.running.get(&(at.to_owned(), Component::ApiServer)).map_or(&[], |it| &it.secrets)
    }

    /// Returns whether the API server of a host can read all Secrets. A real one that starts without that never becomes ready.
    pub(crate) fn can_decrypt(&self, at: &str) -> bool {
        let keys = self.encryption_keys(at);
        self.stored_secrets.values().all(|it| keys.contains(it))
    }

    pub(crate) fn secret_names(&self) -> BTreeSet<String> {
        self.stored_secrets.keys().cloned().collect()
    }

    pub(crate) fn write_secret(&mut self, at: &str, name: &str) {
        self.stored_secrets.insert(name.to_owned(), self.encryption_keys(at)[0].clone());
    }

    /// Encrypts all Secrets again through the API server of a host. Returns false if that server cannot read them.
    pub(super) fn rewrite_secrets(&mut self, at: &str) -> bool {
        let is_able = !self.cut_off.contains(at) && self.can_decrypt(at);
        for name in self.secret_names().iter().filter(|_| is_able) {
            self.write_secret(at, name);
        }
        is_able
    }
}
