//! The migration of a kubeadm cluster (ADR 0029). It does no I/O.
//!
//! [`translate`] turns the static pods of a control plane host into arguments of the module. `cluster`, `keys`, `login`, `policies` and
//! `etcd` each take the flags that they understand. `extras` passes on or reports the remaining ones, so no flag is lost silently.
//! `addons` and `fields` do the same for the cluster's add-ons and kubeadm's own configuration. `output` renders the files, and
//! `cutover` has the conditions under which the new API servers may start.

mod addons;
mod cluster;
mod cutover;
mod etcd;
mod extensions;
mod extras;
mod fields;
mod keys;
mod login;
mod output;
mod policies;
mod static_pod;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use time::OffsetDateTime;

pub use self::addons::Addons;
pub use self::cluster::ClusterConfiguration;
pub use self::cutover::{Obstacle, check_snapshot, still_running};
pub use self::output::{BUNDLE, Options, REPORT, SNAPSHOT};
pub use self::static_pod::{MANIFESTS, StaticPod};
use crate::control_plane::{Component, NamedKey};
use crate::extensions::Extension;
use crate::hcl::Hcl;

/// Everything that was read from a kubeadm cluster. It does not implement `Debug`, because files may hold secrets.
#[derive(Clone)]
pub struct Source {
    /// The static pods of the host that is read.
    pub pods: Vec<StaticPod>,
    /// The content of the ConfigMap `kubeadm-config`. `None` if the API cannot be read, which the caller reports.
    pub configuration: Option<ClusterConfiguration>,
    /// The complete `ClusterConfiguration` and `KubeletConfiguration`, to report their other fields.
    pub documents: Vec<serde_json::Value>,
    /// The add-ons that the cluster has. `None` if the API cannot be read.
    pub addons: Option<Addons>,
    /// The webhook configurations and the APIServices.
    pub extensions: Vec<Extension>,
    /// All control plane hosts, by node name.
    pub hosts: BTreeMap<String, OldHost>,
    /// The text of each file that was asked for, or the reason why it cannot be read. The text of a private key is empty.
    pub files: BTreeMap<String, Result<String, String>>,
    pub now: OffsetDateTime,
}

/// A control plane host of the kubeadm cluster.
#[derive(Clone, Debug)]
pub struct OldHost {
    /// The IP address of its Node object.
    pub address: String,
    /// Its static pods, or the reason why they cannot be read.
    pub pods: Result<Vec<StaticPod>, String>,
}

/// The part of a file that a translation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Text,
    /// The file is a private key, which stays on the host.
    Presence,
}

/// The result of a translation.
#[derive(Debug, Default)]
pub struct Migration {
    /// The files that the source lacks. The other fields are valid only if there are none.
    pub unread: BTreeMap<String, Need>,
    /// The name of the new control plane.
    pub name: String,
    /// The problems that prevent the migration, each with the next action.
    pub blockers: Vec<String>,
    /// The settings that are not carried over, each with the reason.
    pub omissions: Vec<String>,
    /// The path on the host of each key and CA certificate, by its name in a recovery bundle.
    pub key_files: BTreeMap<String, String>,
    /// The keys that existing Secrets may be encrypted with.
    pub encryption_keys: Vec<NamedKey>,
    /// The files that `main.tf` refers to, by name.
    pub files: BTreeMap<String, String>,
    /// The arguments of the module.
    arguments: Vec<(&'static str, Hcl)>,
    /// The argument `authentication`, if it replaces OIDC flags.
    oidc: Option<String>,
}

/// A translation in progress.
struct Translation<'a> {
    source: &'a Source,
    result: Migration,
}

/// Translates a cluster. Add the files in [`Migration::unread`] to the source and call it again, until there are none.
pub fn translate(source: &Source) -> Migration {
    let mut it = Translation { source, result: Migration::default() };
    let mut pods = Vec::new();
    for program in Component::ALL.iter().map(|it| it.program()) {
        let found: Vec<_> = source.pods.iter().filter(|it| it.program == program).collect();
        if let [one] = found[..] {
            pods.push(one.clone());
        } else {
            it.block(format!(
                "{MANIFESTS} has {} manifests of {program} instead of one. The kubelet runs backup copies too: move them to another directory.",
                found.len()
            ));
        }
    }
    let [server, manager, scheduler] = &mut pods[..] else { return it.result };
    it.identity(server, manager);
    it.etcd(server);
    it.network(server, manager);
    it.keys(server, manager);
    it.encryption(server);
    it.login(server);
    it.admission(server);
    it.audit(server);
    it.extras([server, manager, scheduler]);
    it.addons();
    it.other_fields();
    it.other_pods();
    it.extensions();
    it.other_hosts();
    it.result
}

impl Translation<'_> {
    fn set(&mut self, name: &'static str, value: Hcl) {
        self.result.arguments.push((name, value));
    }

    fn block(&mut self, text: impl Into<String>) {
        self.result.blockers.push(text.into());
    }

    fn omit(&mut self, text: impl Into<String>) {
        self.result.omissions.push(text.into());
    }

    /// Adds a file next to `main.tf`, and returns the expression that reads it.
    fn attach(&mut self, name: &str, text: String) -> Hcl {
        self.result.files.insert(name.to_owned(), text);
        Hcl::code(&format!("file(\"${{path.module}}/{name}\")"))
    }

    /// Returns a file by its path in the container of `pod`. A file that cannot be read blocks the migration.
    fn file(&mut self, pod: &mut StaticPod, path: &str, need: Need) -> Option<String> {
        let on_host = pod.take_path(path);
        match self.source.files.get(&on_host) {
            Some(Ok(text)) => return Some(text.clone()),
            Some(Err(why)) => self.block(format!(
                "{on_host} cannot be read: {why}. {} needs it, so put a regular file there.",
                pod.program
            )),
            None => drop(self.result.unread.insert(on_host, need)),
        }
        None
    }

    /// Parses a YAML or JSON file of `pod`. A malformed file blocks the migration.
    fn document<T: DeserializeOwned>(&mut self, pod: &mut StaticPod, path: &str) -> Option<T> {
        let parsed = parse(&self.file(pod, path, Need::Text)?);
        parsed
            .map_err(|why| self.block(format!("{path} cannot be parsed: {why}. Correct the file.")))
            .ok()
    }
}

/// Parses YAML or JSON as Kubernetes does.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let json = crate::yaml::to_json(text).map_err(|it| it.to_string())?;
    serde_json::from_value(json).map_err(|it| it.to_string())
}
