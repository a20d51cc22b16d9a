//! The local inventory: the resources that this user has planned, applied or connected to, and how to reach their hosts. It tells the
//! commands where to ask. Each resource is one file below the state directory. The files hold no secrets; those come from the environment.
#![expect(clippy::disallowed_methods, reason = "reads the inventory directory")]

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use planner::operation::Role;
use planner::zones::{Asset, Risk, Zones};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha256::{Sha256, hex};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::serve::state_directory;

use super::host_key_pins::HostKeyPins;
use super::stored_access::StoredAccess;
use crate::drivers::local_file::{create_file, remove_file, replace_file};
use crate::drivers::records::{HostObject, References};
use crate::engine::FleetKey;
use crate::engine::record::Record;

/// The short name of the provider, as in `terraform-provider-ha`.
pub(crate) const PROVIDER: &str = "ha";

/// The key in the `access` of a backup that is true if the snapshots are kept on the hosts.
pub(crate) const KEEPS_SNAPSHOTS: &str = "keeps_snapshots";

/// The inventory entry of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// The ID of the resource in the form of [`plain_id`]. It is part of the file's name.
    #[serde(skip)]
    pub(crate) id: String,
    /// The hosts that have missed a change of the configuration, according to their records.
    #[serde(skip)]
    pub(crate) lagging: Vec<String>,
    /// The Terraform type, such as `ha_etcd_cluster`.
    pub(crate) resource: String,
    /// The login settings from the provider block, without secrets.
    pub(crate) provider: Json,
    /// The resource's attribute `access`. For a resource without that attribute, an object with `name` and `hosts` in the same form, and
    /// with `cluster`.
    pub(crate) access: StoredAccess,
    /// The resources that this one uses. Empty in the entries of releases up to febfdc63, until a command has asked the hosts.
    #[serde(default, skip_serializing_if = "References::is_empty")]
    pub(crate) references: References,
}

impl Known {
    /// Returns the name of the resource.
    pub(crate) fn name(&self) -> &str {
        self.access.name.as_deref().unwrap_or_default()
    }

    /// Returns the name of the etcd cluster of a backup, or of the control plane of a node pool.
    pub(crate) fn cluster(&self) -> Option<&str> {
        self.access.cluster.as_deref()
    }

    /// Returns the name of a layer, or that of the layer to which a backup or a node pool belongs.
    pub(crate) fn cluster_name(&self) -> &str {
        self.cluster().unwrap_or(self.name())
    }

    /// Returns true if both entries describe the same resource.
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.resource == other.resource && self.id == other.id
    }

    /// Returns true if this resource refers to `other`. An entry without references is taken to refer to the resource of its name.
    pub(crate) fn uses(&self, other: &Self) -> bool {
        match (self.resource.as_str(), other.role()) {
            ("ha_control_plane" | "ha_etcd_backup", Some(Role::Etcd))
            | ("ha_node_pool", Some(Role::ControlPlane)) => match &self.references.id {
                Some(id) => plain_id(id) == other.id,
                None => self.cluster_name() == other.name(),
            },
            ("ha_load_balancer", Some(Role::ControlPlane)) => {
                other.servers().any(|server| self.references.backends.contains(&server))
            }
            _ => false,
        }
    }

    /// Lists the addresses of a control plane's API servers.
    fn servers(&self) -> impl Iterator<Item = SocketAddr> {
        let hosts = self.access.hosts.values();
        hosts.filter_map(|host| Some(SocketAddr::new(host.serving_ip()?, self.access.port?)))
    }

    /// Returns the endpoint of a control plane.
    pub(crate) fn endpoint(&self) -> Option<&str> {
        self.access.endpoint.as_deref().filter(|_| self.resource == "ha_control_plane")
    }

    /// Lists the endpoints of a control plane that stay open during a move.
    pub(crate) fn previous_endpoints(&self) -> Vec<&str> {
        self.access.previous_endpoints.iter().map(String::as_str).collect()
    }

    /// Lists the name and the SSH address of each host.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = (&str, &str)> {
        let hosts = self.access.hosts.iter();
        hosts.map(|(name, it)| (name.as_str(), it.host.address.as_deref().unwrap_or_default()))
    }

    /// Returns the kind of layer, unless the resource is a backup or a node pool.
    pub(crate) fn role(&self) -> Option<Role> {
        match self.resource.as_str() {
            "ha_etcd_cluster" => Some(Role::Etcd),
            "ha_control_plane" => Some(Role::ControlPlane),
            "ha_load_balancer" => Some(Role::LoadBalancer),
            _ => None,
        }
    }

    /// Returns the SSH key that this entry has for the host `name`, unless `host` describes another machine.
    fn host_key(&self, name: &str, host: &HostObject) -> Option<&String> {
        let saved = &self.access.hosts.get(name)?.host;
        if saved.address != host.address || saved.is_other_instance(host) {
            return None;
        }
        saved.host_key.as_ref()
    }

    /// Returns the zone of each host.
    pub(crate) fn zones(&self) -> Zones {
        let hosts = self.access.hosts.iter();
        Zones(hosts.map(|(name, entry)| (name.clone(), entry.host.zone.clone())).collect())
    }

    /// Returns the zone whose loss the resource would not survive, if there is one.
    pub(crate) fn zone_risk(&self) -> Option<Risk> {
        let asset = match self.role() {
            Some(Role::Etcd) => Asset::Quorum,
            Some(Role::ControlPlane) => Asset::ApiServers,
            Some(Role::LoadBalancer) => Asset::LoadBalancers,
            None if self.access.keeps_snapshots == Some(true) => Asset::Snapshots,
            None => return None,
        };
        self.zones().risk(asset)
    }
}

/// A create that has begun, and is not known to have finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnfinishedCreate {
    /// The record that it writes to its hosts. A create that resumes an earlier one writes the ID of that one instead.
    pub(crate) record: Record,
    pub(crate) host_keys: HostKeyPins,
}

/// The inventory entry of an unfinished create.
#[derive(Serialize, Deserialize)]
pub(crate) struct NotedCreate {
    /// The login settings from the provider block, without secrets.
    pub(crate) provider: Json,
    pub(crate) create: UnfinishedCreate,
}

/// Returns the letters and digits of a resource's ID.
pub(crate) fn plain_id(id: &str) -> String {
    id.chars().filter(char::is_ascii_alphanumeric).collect()
}

/// Formats the errors of [`Known::open`], one line for each.
pub(crate) fn explained(errors: &Diagnostics) -> String {
    let lines = errors.iter().map(|it| format!("{}: {}\n", it.summary(), it.detail()));
    lines.collect::<Vec<_>>().concat()
}

/// The directory of inventory entries, and the login settings to store in new entries.
#[derive(Clone, Debug)]
pub(crate) struct Inventory {
    directory: PathBuf,
    /// The directory of the unfinished creates.
    creates: PathBuf,
    provider: Json,
}

impl Inventory {
    /// Creates an inventory below the directory `state`. `provider` holds the settings of the provider block, without secrets.
    pub(crate) fn new(state: &Path, provider: Json) -> Self {
        Self { directory: state.join("objects"), creates: state.join("unfinished"), provider }
    }

    /// Returns the inventory of the current user, for a command.
    pub(crate) fn of_user() -> io::Result<Self> {
        let state = state_directory(PROVIDER).map_err(|_| {
            io::Error::other("There is no directory for the list of clusters. Set HOME, or HA_LOG_DIRECTORY to an absolute path.")
        })?;
        Ok(Self::new(&state, Json::Null))
    }

    /// Saves an entry as it is.
    pub(crate) fn save(&self, known: &Known) -> io::Result<()> {
        write(&self.path(&known.resource, &known.id), known)
    }

    /// Returns the file that caches a client certificate for a control plane.
    pub(crate) fn credentials_path(&self, control_plane: &Known) -> PathBuf {
        self.directory.with_file_name("credentials").join(format!("{}.json", control_plane.id))
    }

    /// Saves the entry of a resource, with the SSH keys that its hosts presented. A host that did not answer keeps its earlier key, unless
    /// its machine was replaced. No apply depends on the entry, so a failure is only logged.
    pub(crate) fn keep(
        &self,
        resource: &str,
        id: &str,
        access: Json,
        references: References,
        host_keys: &BTreeMap<FleetKey, String>,
    ) {
        let mut access = match StoredAccess::try_from(access) {
            Ok(access) => access,
            Err(error) => {
                tracing::warn!(%error, "could not save the resource in the local inventory, which the commands read");
                return;
            }
        };
        let path = self.path(resource, id);
        let before: Option<Known> = read(&path);
        for (name, entry) in access.hosts.clone() {
            // A key in the configuration takes precedence.
            if entry.host.host_key.is_some() {
                continue;
            }
            let presented_key = host_keys.get(name.as_str());
            let saved_key = before.as_ref().and_then(|known| known.host_key(&name, &entry.host));
            if let Some(key) = presented_key.or(saved_key) {
                access.pin_host_key(&name, key);
            }
        }
        let (resource, provider) = (resource.to_owned(), self.provider.clone());
        let known = Known { resource, provider, access, references, ..Known::default() };
        if before.as_ref() != Some(&known)
            && let Err(error) = write(&path, &known)
        {
            tracing::warn!(%error, "could not save the resource in the local inventory, which the commands read");
        }
    }

    /// Removes the entry of a destroyed resource.
    pub(crate) fn forget(&self, resource: &str, id: &str) {
        if let Err(error) = remove_file(&self.path(resource, id)) {
            tracing::warn!(%error, "could not remove the destroyed resource from the local inventory");
        }
    }

    /// Returns all entries, sorted by resource type. Unreadable entries are skipped.
    pub(crate) fn all(&self) -> io::Result<Vec<Known>> {
        let with_id = |path: &PathBuf| {
            let id = path.file_stem()?.to_str()?.rsplit_once('-')?.1.to_owned();
            Some(Known { id, ..read(path)? })
        };
        Ok(files(&self.directory)?.iter().filter_map(with_id).collect())
    }

    /// Records on this machine that a create has begun, so that a destroy or `abandon` can find its hosts. Logs a failed write.
    pub(crate) fn keep_create(&self, create: &UnfinishedCreate) {
        let entry = NotedCreate { provider: self.provider.clone(), create: create.clone() };
        if let Err(error) = write(&self.path_of_create(create), &entry) {
            tracing::warn!(%error, "could not save the create in the local inventory, which `abandon` reads");
        }
    }

    /// Removes the entry of a create, if there is one.
    pub(crate) fn forget_create(&self, create: &UnfinishedCreate) {
        // An entry that stays is harmless, because the hosts are asked before it is used.
        let _ = remove_file(&self.path_of_create(create));
    }

    /// Returns the entries of the unfinished creates. Unreadable entries are skipped.
    pub(crate) fn creates(&self) -> io::Result<Vec<NotedCreate>> {
        Ok(files(&self.creates)?.iter().filter_map(|path| read(path)).collect())
    }

    /// Returns the same path for all attempts with one configuration.
    fn path_of_create(&self, create: &UnfinishedCreate) -> PathBuf {
        let Record { kind, name, applied, .. } = &create.record;
        let digest = Sha256::digest(serde_json::json!([kind, name, applied]).to_string());
        self.creates.join(format!("{}.json", hex(&digest)))
    }

    fn path(&self, resource: &str, id: &str) -> PathBuf {
        self.directory.join(format!("{resource}-{}.json", plain_id(id)))
    }
}

fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut paths = entries.map(|it| Ok(it?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Reads a JSON file. Returns `None` if it is missing or damaged.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Writes a JSON file that only its owner can read.
pub(crate) fn write(path: &Path, entry: &impl Serialize) -> io::Result<()> {
    let text = serde_json::to_vec_pretty(entry)?;
    match create_file(path, &text) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => replace_file(path, &text),
        created => created,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use tfplugin::model::configured;
    use tfplugin::value::Value;

    use serde_json::json;

    use super::*;
    use crate::provider::host_model::HostModel;

    const PIN: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";

    #[test]
    fn forgets_key_of_replaced_machine() {
        let home = tempfile::tempdir().unwrap();
        let inventory = Inventory::new(home.path(), Json::Null);
        let key_after = |id: &str, shown: &BTreeMap<FleetKey, String>| {
            let access = json!({"hosts": {"a": {"host": {"address": "h", "instance_id": id}}}});
            inventory.keep("ha_etcd_cluster", "1", access, References::default(), shown);
            inventory.all().unwrap()[0].access.json()["hosts"]["a"]["host"]["host_key"].clone()
        };
        assert_eq!(key_after("old", &BTreeMap::from([("a".into(), PIN.to_owned())])), PIN);
        assert_eq!(key_after("old", &BTreeMap::new()), PIN);
        assert_eq!(key_after("new", &BTreeMap::new()), Json::Null);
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
        let shown = BTreeMap::from([("a".into(), PIN.to_owned())]);
        // The second time, the host does not answer.
        for shown in [shown, BTreeMap::new()] {
            inventory.keep("ha_etcd_cluster", "1-a", access.clone(), References::default(), &shown);
        }
        let all = inventory.all().unwrap();
        let [known] = all.as_slice() else { panic!("{all:?}") };
        assert_eq!((known.resource.as_str(), known.name()), ("ha_etcd_cluster", "prod"));
        assert_eq!(known.provider["ssh"]["user"], "ops");
        let host: HostModel = configured(&known.access.json()["hosts"]["a"]["host"]).unwrap();
        assert_eq!((host.port, host.host_key), (Value::Known(2222), Value::Known(PIN.to_owned())));
        let path = home.path().join("objects/ha_etcd_cluster-1a.json");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        inventory.forget("ha_etcd_cluster", "1-a");
        assert!(inventory.all().unwrap().is_empty());
    }
}
