//! The manifest of a static pod, reduced to the command line, the environment and the mounts of its first container.

use std::collections::{BTreeMap, BTreeSet};

use crate::kubernetes::api_types;

/// The directory from which the kubelet of a kubeadm host runs static pods.
pub const MANIFESTS: &str = "/etc/kubernetes/manifests";

api_types! {
    struct Manifest {
        spec: Spec,
    }

    struct Spec {
        containers: Vec<Container>,
        init_containers: Vec<Container>,
        host_aliases: Vec<HostAlias>,
        volumes: Vec<Volume>,
    }

    struct Container {
        name: String,
        image: String,
        command: Vec<String>,
        args: Vec<String>,
        env: Vec<Variable>,
        volume_mounts: Vec<Mount>,
    }

    struct HostAlias {
        ip: String,
    }

    struct Variable {
        name: String,
        value: String,
    }

    struct Mount {
        name: String,
        #[serde(rename = "mountPath")]
        path: String,
        sub_path: String,
    }

    struct Volume {
        name: String,
        host_path: HostPath,
    }

    struct HostPath {
        path: String,
    }
}

/// A static pod. A translation removes each flag that it has dealt with.
#[derive(Clone, Debug)]
pub struct StaticPod {
    /// The name of the manifest file.
    pub file: String,
    /// The name of the first container. kubeadm names it after its program.
    pub program: String,
    pub(super) image: String,
    /// The values of each flag, by its name without the leading dashes.
    pub(super) flags: BTreeMap<String, Vec<String>>,
    pub(super) environment: BTreeMap<String, String>,
    /// Descriptions of further containers and of host aliases.
    pub(super) additions: Vec<String>,
    /// The path on the host of each mount, by its path in the container.
    mounts: BTreeMap<String, String>,
    /// The mounts through which a translated flag reaches its file.
    used_mounts: BTreeSet<String>,
}

impl StaticPod {
    /// Parses the manifest in the file named `file`.
    pub fn parse(file: &str, text: &str) -> Result<Self, String> {
        let Manifest { spec } = super::parse(text)?;
        let (first, others) = spec.containers.split_first().ok_or("it has no container")?;
        let mount = |it: &Mount| {
            let volume = spec.volumes.iter().find(|volume| volume.name == it.name)?;
            let on_host =
                format!("{}/{}", volume.host_path.path.trim_end_matches('/'), it.sub_path);
            Some([&it.path, &on_host].map(|it| it.trim_end_matches('/').to_owned()).into())
        };
        let containers = others
            .iter()
            .chain(&spec.init_containers)
            .map(|it| format!("the container {}", it.name));
        let aliases = spec.host_aliases.iter().map(|it| format!("the host alias for {}", it.ip));
        Ok(Self {
            file: file.to_owned(),
            program: first.name.clone(),
            image: first.image.clone(),
            flags: flags(first.command.iter().chain(&first.args)),
            environment: first.env.iter().map(|it| (it.name.clone(), it.value.clone())).collect(),
            additions: containers.chain(aliases).collect(),
            mounts: first.volume_mounts.iter().filter_map(mount).collect(),
            used_mounts: BTreeSet::new(),
        })
    }

    /// Returns the last value of a flag, unless it is empty.
    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.get(name)?.last().map(String::as_str).filter(|it| !it.is_empty())
    }

    /// Converts a path in the container to the path on the host.
    pub fn host_path(&self, path: &str) -> String {
        match self.mount_of(path) {
            Some((inside, on_host)) => format!("{on_host}{}", &path[inside.len()..]),
            None => path.to_owned(),
        }
    }

    /// Returns the version in the image's tag, without a leading `v` and a suffix such as `-0`.
    pub(super) fn version(&self) -> &str {
        let tagged = self.image.split('@').next().unwrap_or_default();
        let tag = tagged.rsplit(':').next().unwrap_or_default().trim_start_matches('v');
        tag.split(['-', '_']).next().unwrap_or_default()
    }

    /// Removes a flag, and returns its last value unless that is empty.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.flags.remove(name)?.pop().filter(|it| !it.is_empty())
    }

    /// Removes a flag whose values are comma-separated lists, and returns all their items.
    pub(super) fn take_list(&mut self, name: &str) -> Vec<String> {
        let values = self.flags.remove(name).unwrap_or_default();
        let items = values.iter().flat_map(|it| it.split(',')).map(str::trim);
        items.filter(|it| !it.is_empty()).map(str::to_owned).collect()
    }

    /// Works like [`Self::host_path`], and marks the mount as used.
    pub(super) fn take_path(&mut self, path: &str) -> String {
        let mount = self.mount_of(path).map(|it| it.0.clone());
        self.used_mounts.extend(mount);
        self.host_path(path)
    }

    /// Removes flags that the provider sets by itself.
    pub(super) fn discard(&mut self, names: &[&str]) {
        for name in names {
            if let Some(value) = self.take(name) {
                self.take_path(&value);
            }
        }
    }

    /// Returns the paths in the container of the mounts that no translated flag uses.
    pub(super) fn unused_mounts(&self) -> impl Iterator<Item = &str> {
        self.mounts.keys().filter(|it| !self.used_mounts.contains(*it)).map(String::as_str)
    }

    /// Finds the innermost mount that contains a path.
    fn mount_of(&self, path: &str) -> Option<(&String, &String)> {
        let contains =
            |mount| path.strip_prefix(mount).is_some_and(|it| it.is_empty() || it.starts_with('/'));
        self.mounts.iter().rfind(|it| contains(it.0.as_str()))
    }
}

/// Parses `--flag=value`, `--flag value` and `--flag`. Like the binaries, it reads `_` in a name as `-`.
fn flags<'a>(words: impl Iterator<Item = &'a String>) -> BTreeMap<String, Vec<String>> {
    let mut words = words.skip_while(|it| !it.starts_with('-')).peekable();
    let mut flags = BTreeMap::<_, Vec<_>>::new();
    while let Some(word) = words.next() {
        let (name, value) = word.split_once('=').unwrap_or_else(|| {
            (word, words.next_if(|it| !it.starts_with('-')).map_or("true", String::as_str))
        });
        flags
            .entry(name.trim_start_matches('-').replace('_', "-"))
            .or_default()
            .push(value.to_owned());
    }
    flags
}

/// Returns true for the spellings that Go reads as the Boolean `false`.
pub(super) fn is_false(value: &str) -> bool {
    ["false", "f", "0"].iter().any(|it| it.eq_ignore_ascii_case(value.trim()))
}
