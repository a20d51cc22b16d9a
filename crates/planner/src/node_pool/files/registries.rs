//! The files with the mirrors, CAs and credentials of registries. They take effect without a restart.
//!
//! containerd reads a registry's `hosts.toml` at each pull. Credentials are an `Authorization` header in that file, which containerd
//! sends only to the host that it is listed under. That is enough for Basic authentication. Only containerd 2.1 and later also send the
//! header to a token service, so the credentials of a registry without mirrors are in the kubelet's credentials file too. Those of mirrors
//! are not, because containerd would also offer them to the registry itself.
//!
//! A refresh does not know the passwords, so files are compared without them. Each file has the version of its password instead.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{HEADER, paths};

/// The registry name whose mirrors apply to every registry that has no settings of its own.
pub const DEFAULT: &str = "_default";

const HOSTS_FILE: &str = "hosts.toml";
/// Name of the CA bundle next to `hosts.toml`. It identifies the file as the pool's.
const CA_FILE: &str = "ha-node-pool-ca.pem";
/// Start of the line in `hosts.toml` that has the password.
const AUTHORIZATION: &str = "Authorization = \"Basic ";
/// Field that marks the pool's entries in the kubelet's credentials file. The kubelet ignores it.
const OWN_ENTRY: &str = "haNodePool";

/// Settings of one registry.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    /// URLs of the mirrors, which are tried in order before the registry itself.
    pub mirrors: Vec<String>,
    /// CA bundle in PEM that is trusted in addition to the host's, for the mirrors and the registry.
    pub ca: Option<String>,
    /// The credentials for the mirrors, or for the registry if it has no mirrors.
    pub credentials: Option<Credentials>,
}

/// A user name and a write-only password.
#[derive(Clone)]
pub struct Credentials {
    /// The user name, which has no colon.
    pub username: String,
    /// The password. It is known only during a create or an update.
    pub password: Option<String>,
    /// Version of the password, raised when the password changes.
    pub version: i64,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({}, version {})", self.username, self.version)
    }
}

impl Credentials {
    fn encoded(&self) -> String {
        let password = self.password.as_deref().unwrap_or_default();
        BASE64_STANDARD.encode(format!("{}:{password}", self.username))
    }

    /// Returns the text that stands for the credentials when files are compared.
    fn description(&self) -> String {
        format!("user {}, password_wo_version {}", quoted(&self.username), self.version)
    }
}

/// A change of one file. It has no debug output, because the content may have a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Change {
    /// Path of the file.
    pub path: String,
    /// The new content, or `None` to remove the file.
    pub content: Option<String>,
}

/// The kubelet's credentials file, which has the format of Docker's `config.json`.
#[derive(Default, Serialize, Deserialize)]
struct KubeletCredentials {
    #[serde(default)]
    auths: BTreeMap<String, Value>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// Returns the paths that [`changes`] has to know, given the names in [`paths::REGISTRIES`].
pub fn paths_to_read(directories: &[String]) -> Vec<String> {
    let files = |name: &String| {
        [HOSTS_FILE, CA_FILE].map(|it| format!("{}/{name}/{it}", paths::REGISTRIES))
    };
    directories.iter().flat_map(files).chain([paths::KUBELET_CREDENTIALS.to_owned()]).collect()
}

/// Returns the changes that give a host these registries, in an order in which no file names a missing one. `found` has the content of
/// the existing files among [`paths_to_read`].
///
/// The `hosts.toml` of a configured registry is replaced, whoever wrote it. All other files and credentials of the user are kept.
pub fn changes(
    registries: &BTreeMap<String, Registry>,
    found: &BTreeMap<String, String>,
) -> Vec<Change> {
    let mut wanted = Vec::new();
    for (name, registry) in registries {
        let directory = directory(name);
        wanted.extend(registry.ca.clone().map(|it| (format!("{directory}/{CA_FILE}"), it)));
        wanted.push((format!("{directory}/{HOSTS_FILE}"), hosts_file(name, registry)));
    }
    let kept: BTreeSet<_> = wanted.iter().map(|it| it.0.clone()).collect();
    let is_own = |path: &str, content: &str| {
        path.ends_with(CA_FILE) || path.ends_with(HOSTS_FILE) && content.starts_with(HEADER)
    };
    wanted.retain(|(path, content)| {
        found.get(path).is_none_or(|it| without_passwords(it).ne(without_passwords(content)))
    });
    let written = wanted.into_iter().map(|(path, it)| Change { path, content: Some(it) });
    // In reverse order, `hosts.toml` comes before the CA bundle that it names.
    let removed = found.iter().rev().filter(|it| is_own(it.0, it.1) && !kept.contains(it.0));
    let removed = removed.map(|it| Change { path: it.0.clone(), content: None });
    let credentials = kubelet_credentials(registries, found.get(paths::KUBELET_CREDENTIALS));
    written.chain(removed).chain(credentials).collect()
}

/// Returns the directory of a registry. containerd prefers `host_port_` to `host:port`.
fn directory(name: &str) -> String {
    match name.rsplit_once(':') {
        Some((host, port)) => format!("{}/{host}_{port}_", paths::REGISTRIES),
        None => format!("{}/{name}", paths::REGISTRIES),
    }
}

/// Quotes text for TOML, whose basic strings have the escapes of JSON.
fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

fn without_passwords(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(|it| if it.starts_with(AUTHORIZATION) { AUTHORIZATION } else { it })
}

fn hosts_file(name: &str, registry: &Registry) -> String {
    let ca = registry.ca.as_ref().map(|_| format!("ca = \"{CA_FILE}\""));
    let header = |table: &str| {
        registry.credentials.as_ref().map(|it| {
            format!("\n[{table}]\n# {}\n{AUTHORIZATION}{}\"", it.description(), it.encoded())
        })
    };
    let mut lines = vec![HEADER.to_owned()];
    if registry.mirrors.is_empty() {
        // Name the server, because containerd would use plain HTTP for a registry on localhost.
        let host = if name == "docker.io" { "registry-1.docker.io" } else { name };
        lines.push(format!("server = {}", quoted(&format!("https://{host}"))));
        lines.extend(ca.clone());
        lines.extend(header("header"));
        // containerd 1 ignores a file without this table.
        lines.push("\n[host]".to_owned());
    } else {
        lines.extend(ca.clone());
    }
    for mirror in &registry.mirrors {
        let table = format!("host.{}", quoted(mirror));
        lines.push(format!("\n[{table}]\ncapabilities = [\"pull\", \"resolve\"]"));
        // containerd would append `/v2` to a path such as `/v2/project`, under which Harbor and ECR offer their caches.
        if mirror.split('/').skip(3).any(|it| it == "v2") {
            lines.push("override_path = true".to_owned());
        }
        lines.extend(ca.clone());
        lines.extend(header(&format!("{table}.header")));
    }
    lines.join("\n") + "\n"
}

/// Returns the change that replaces the pool's entries in the kubelet's credentials file, if they differ.
fn kubelet_credentials(
    registries: &BTreeMap<String, Registry>,
    found: Option<&String>,
) -> Option<Change> {
    let mut file: KubeletCredentials =
        found.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
    let direct = registries.iter().filter(|it| it.1.mirrors.is_empty());
    let wanted: Vec<_> =
        direct.filter_map(|(name, it)| Some((name, it.credentials.as_ref()?))).collect();
    let own = file.auths.iter().filter_map(|(name, it)| Some((name, it.get(OWN_ENTRY)?.clone())));
    if own.eq(wanted.iter().map(|(name, it)| (*name, Value::from(it.description())))) {
        return None;
    }
    file.auths.retain(|_, it| it.get(OWN_ENTRY).is_none());
    for (name, it) in wanted {
        file.auths
            .insert(name.clone(), json!({ "auth": it.encoded(), OWN_ENTRY: it.description() }));
    }
    let is_empty = file.auths.is_empty() && file.others.is_empty();
    let content = (!is_empty).then(|| format!("{:#}\n", json!(file)));
    Some(Change { path: paths::KUBELET_CREDENTIALS.to_owned(), content })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HUB: &str = "/etc/containerd/certs.d/docker.io/hosts.toml";

    fn registry(mirrors: &[&str], password: Option<&str>, version: i64) -> Registry {
        let password = password.map(str::to_owned);
        Registry {
            mirrors: mirrors.iter().map(|it| (*it).to_owned()).collect(),
            ca: Some("PEM\n".to_owned()),
            credentials: Some(Credentials { username: "pull".to_owned(), password, version }),
        }
    }

    fn one(name: &str, registry: Registry) -> BTreeMap<String, Registry> {
        [(name.to_owned(), registry)].into()
    }

    /// Applies the changes, and returns their paths.
    fn apply(
        registries: &BTreeMap<String, Registry>,
        files: &mut BTreeMap<String, String>,
    ) -> Vec<String> {
        let mut paths = Vec::new();
        for Change { path, content } in changes(registries, files) {
            match content {
                Some(content) => files.insert(path.clone(), content),
                None => files.remove(&path),
            };
            paths.push(path);
        }
        assert!(changes(registries, files).is_empty());
        paths
    }

    #[test]
    fn sends_credentials_to_mirrors_only() {
        let mirrors = ["https://a.test", "https://b.test/v2/hub"];
        let mut files = BTreeMap::new();
        let written = apply(&one("docker.io", registry(&mirrors, Some("secret"), 1)), &mut files);
        assert_eq!(written, ["/etc/containerd/certs.d/docker.io/ha-node-pool-ca.pem", HUB]);
        let expected = r#"
ca = "ha-node-pool-ca.pem"

[host."https://a.test"]
capabilities = ["pull", "resolve"]
ca = "ha-node-pool-ca.pem"

[host."https://a.test".header]
# user "pull", password_wo_version 1
Authorization = "Basic cHVsbDpzZWNyZXQ="

[host."https://b.test/v2/hub"]
capabilities = ["pull", "resolve"]
override_path = true
ca = "ha-node-pool-ca.pem"

[host."https://b.test/v2/hub".header]
# user "pull", password_wo_version 1
Authorization = "Basic cHVsbDpzZWNyZXQ="
"#;
        assert_eq!(files[HUB], format!("{HEADER}{expected}"));
    }

    #[test]
    fn gives_credentials_of_registry_to_containerd_and_kubelet() {
        let mut files = BTreeMap::new();
        apply(&one("images.test:5000", registry(&[], Some("secret"), 1)), &mut files);
        let expected = r#"
server = "https://images.test:5000"
ca = "ha-node-pool-ca.pem"

[header]
# user "pull", password_wo_version 1
Authorization = "Basic cHVsbDpzZWNyZXQ="

[host]
"#;
        let hosts = &files["/etc/containerd/certs.d/images.test_5000_/hosts.toml"];
        assert_eq!(*hosts, format!("{HEADER}{expected}"));
        let kubelet: Value = files[paths::KUBELET_CREDENTIALS].parse().unwrap();
        assert_eq!(kubelet["auths"]["images.test:5000"]["auth"], "cHVsbDpzZWNyZXQ=");
    }

    #[test]
    fn compares_version_instead_of_password() {
        let mut files = BTreeMap::new();
        let hub = |password, version| one("docker.io", registry(&[], password, version));
        apply(&hub(Some("secret"), 1), &mut files);
        assert!(files[HUB].contains("server = \"https://registry-1.docker.io\""));
        assert!(changes(&hub(None, 1), &files).is_empty());
        assert!(changes(&hub(Some("other"), 1), &files).is_empty());
        assert_eq!(apply(&hub(Some("other"), 2), &mut files), [HUB, paths::KUBELET_CREDENTIALS]);
        files.get_mut(HUB).unwrap().push_str("skip_verify = true\n");
        assert_eq!(changes(&hub(None, 2), &files).len(), 1);
    }

    #[test]
    fn removes_only_own_files_and_credentials() {
        let credentials = json!({ "auths": { "quay.io": { "auth": "eDp5" } }, "other": 1 });
        let theirs = BTreeMap::from([
            ("/etc/containerd/certs.d/quay.io/hosts.toml".to_owned(), "[host]\n".to_owned()),
            (paths::KUBELET_CREDENTIALS.to_owned(), format!("{credentials:#}\n")),
        ]);
        for before in [BTreeMap::new(), theirs] {
            let mut files = before.clone();
            assert!(apply(&BTreeMap::new(), &mut files).is_empty());
            apply(&one("docker.io", registry(&[], Some("secret"), 1)), &mut files);
            assert_eq!(apply(&BTreeMap::new(), &mut files)[0], HUB);
            assert_eq!(files, before);
        }
    }

    #[test]
    fn keeps_hostile_text_out_of_syntax() {
        let hostile = "\"]\nskip_verify = true\n#\\";
        let credentials = Credentials {
            username: hostile.to_owned(),
            password: Some(format!("secret{hostile}")),
            version: 1,
        };
        assert!(!format!("{credentials:?}").contains("secret"));
        let mirrors = vec![hostile.to_owned()];
        let text =
            hosts_file("a.test", &Registry { mirrors, ca: None, credentials: Some(credentials) });
        assert!(!text.contains("\nskip_verify") && !text.contains("secret"), "{text}");
        assert!(text.contains(r#"[host."\"]\nskip_verify = true\n#\\"]"#), "{text}");
    }
}
