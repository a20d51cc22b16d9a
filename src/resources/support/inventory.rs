//! The objects that were applied from this machine, and how their hosts are reached: what `support` can ask. Each is a file
//! below the directory of the logs, without any secret: those are read from the environment again.
#![expect(clippy::disallowed_methods, reason = "lists what was noted")]

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tfplugin::model::Model;
use tfplugin::value::Datum;

use crate::actions::local_file::{create_file, remove_file, replace_file};
use crate::resources::recorded::value_of;

/// An object that was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Known {
    /// The type of its resource: `ha_etcd_cluster`.
    pub(super) resource: String,
    /// How to log in, as the provider block specifies, without secrets.
    pub(super) provider: Json,
    /// Its attribute `access`.
    pub(super) access: Json,
}

impl Known {
    /// As the user calls it.
    pub(super) fn name(&self) -> &str {
        self.access["name"].as_str().unwrap_or_default()
    }
}

/// Where applied objects are noted.
#[derive(Clone, Debug)]
pub(in crate::resources) struct Inventory {
    directory: PathBuf,
    provider: Json,
}

impl Inventory {
    /// Below the directory of the logs. `provider` is what the provider block specifies, without secrets.
    pub(in crate::resources) fn new(logs: &Path, provider: Json) -> Self {
        Self { directory: logs.join("objects"), provider }
    }

    /// Notes an object after an apply, with the keys that its hosts have shown. One without `access` has no status to ask for.
    /// Nothing depends on it, so a failure is only logged.
    pub(in crate::resources) fn keep(
        &self,
        resource: &str,
        id: &str,
        state: &impl Model,
        host_keys: &BTreeMap<String, String>,
    ) {
        let state = state.encode_object();
        let Some(access @ Datum::Map(_)) = state.get("access") else { return };
        let mut access = value_of(access, None);
        for (key, host) in access["hosts"].as_object_mut().into_iter().flatten() {
            if let (Some(transport), Some(shown)) =
                (host["host"].as_object_mut(), host_keys.get(key))
            {
                let pin = transport.entry("host_key").or_insert(Json::Null);
                if pin.is_null() {
                    *pin = shown.clone().into();
                }
            }
        }
        let known =
            Known { resource: resource.to_owned(), provider: self.provider.clone(), access };
        if let Err(error) = write(&self.path(resource, id), &known) {
            tracing::warn!(%error, "`support` will not know this object");
        }
    }

    /// Forgets an object that was destroyed.
    pub(in crate::resources) fn forget(&self, resource: &str, id: &str) {
        if let Err(error) = remove_file(&self.path(resource, id)) {
            tracing::warn!(%error, "`support` still knows this object");
        }
    }

    /// All objects, in the order of their types. What cannot be read is left out.
    pub(super) fn all(&self) -> io::Result<Vec<Known>> {
        let entries = match fs::read_dir(&self.directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut paths = entries.map(|it| Ok(it?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        let read = |path: PathBuf| serde_json::from_slice::<Known>(&fs::read(path).ok()?).ok();
        Ok(paths.into_iter().filter_map(read).collect())
    }

    fn path(&self, resource: &str, id: &str) -> PathBuf {
        let id: String = id.chars().filter(char::is_ascii_alphanumeric).collect();
        self.directory.join(format!("{resource}-{id}.json"))
    }
}

fn write(path: &Path, known: &Known) -> io::Result<()> {
    let text = serde_json::to_vec_pretty(known)?;
    match create_file(path, &text) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => replace_file(path, &text),
        created => created,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use serde_json::json;
    use tfplugin::model;
    use tfplugin::model::{configured, decode};
    use tfplugin::value::Value;
    use tfplugin::wire::decode_state;

    use super::*;
    use crate::resources::etcd_access::EtcdAccessModel;
    use crate::resources::host::HostModel;

    const PIN: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";

    model! {
        /// A cluster.
        struct Cluster {
            /// Its access.
            access: Value<EtcdAccessModel> = computed(),
        }
    }

    #[test]
    fn keeps_access_until_destroy() {
        let home = tempfile::tempdir().unwrap();
        let inventory = Inventory::new(home.path(), json!({"ssh": {"user": "ops"}}));
        assert!(inventory.all().unwrap().is_empty());
        let access = json!({
            "id": "1", "name": "prod", "ca_certificate": "x", "endpoints": ["https://10.0.0.1:2379"],
            "hosts": {"a": {"host": {"address": "10.0.0.1", "port": 2222}, "address": "10.0.0.1"}},
        });
        // Not by `configured`, which holds the certificate against its check.
        let ty = EtcdAccessModel::schema(0);
        let read = decode_state(&access, ty.ty()).unwrap();
        let access = decode::<EtcdAccessModel>(&read).unwrap();
        let state = Cluster { access: Value::Known(access) };
        let shown = BTreeMap::from([("a".to_owned(), PIN.to_owned())]);
        for _ in 0..2 {
            inventory.keep("ha_etcd_cluster", "1-a", &state, &shown);
        }
        inventory.keep("ha_etcd_backup", "2", &Cluster::default(), &shown);
        let all = inventory.all().unwrap();
        let [known] = all.as_slice() else { panic!("{all:?}") };
        assert_eq!((known.resource.as_str(), known.name()), ("ha_etcd_cluster", "prod"));
        assert_eq!(known.provider["ssh"]["user"], "ops");
        let host: HostModel = configured(&known.access["hosts"]["a"]["host"]).unwrap();
        assert_eq!((host.port, host.host_key), (Value::Known(2222), Value::Known(PIN.to_owned())));
        let path = home.path().join("objects/ha_etcd_cluster-1a.json");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        inventory.forget("ha_etcd_cluster", "1-a");
        assert!(inventory.all().unwrap().is_empty());
    }
}
