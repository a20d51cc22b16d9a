//! The attribute `container_runtime`: its schema, its validation, and its conversion into the planner's settings.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use planner::artifacts::Version;
use planner::node_pool::registries::{Credentials, DEFAULT, Registry};
use planner::node_pool::software::ToolVersions;
use planner::node_pool::{Proxy, Runtime, top_level_keys};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;
use url::Url;

use super::ROLLING_RESTART;
use crate::reports::explain::refused;
use crate::resources::node_pool::spec::checks::is_domain;
use crate::validation::checks::{ca_bundle, document_size};

model! {
    /// Settings of containerd.
    pub(crate) struct RuntimeModel {
        /// Version of a containerd release to install instead of the package, such as `2.3.7`. It is downloaded as the provider's
        /// `artifacts` specifies, and verified against its published checksum or the one in `artifacts.checksums`.
        version: Value<String> = optional().changes(ROLLING_RESTART).check(text("a version such as `2.3.4`", is_version)),
        /// Version of the runc release that is installed with `version`. Default: 1.4.3, or the host's own runc if `packages` is set.
        runc_version: Value<String> = optional().changes(ROLLING_RESTART).check(text("a version such as `1.4.3`", is_version)),
        /// Version of the release of the CNI reference plugins that is installed with `version`. Default: 1.9.1, or the host's own plugins
        /// if `packages` is set.
        cni_plugins_version: Value<String> = optional().changes(ROLLING_RESTART).check(text("a version such as `1.9.1`", is_version)),
        /// TOML in configuration version 2 that is appended to the table `plugins."io.containerd.grpc.v1.cri"`. It may also start other
        /// tables, but cannot set top-level keys such as `root`. Set mirrors in `registries`.
        config: Value<String> = optional().changes(ROLLING_RESTART).check(document_size()),
        /// The HTTP proxy through which containerd pulls images. Pods and the kubelet do not use it.
        proxy: Value<ProxyModel> = optional().changes(ROLLING_RESTART),
        /// Mirrors, CAs and credentials, keyed by the registry as image names have it, such as `docker.io` or `images.example.com:5000`.
        /// The mirrors under `_default` apply to all other registries. The pool replaces `hosts.toml` of these registries in
        /// `/etc/containerd/certs.d`, and keeps the files of others.
        registries: Value<BTreeMap<String, RegistryModel>> = optional().changes("files are written on all nodes, without a drain or a restart"),
    }
}

model! {
    /// An HTTP proxy.
    pub(crate) struct ProxyModel {
        /// URL of the proxy, such as `http://10.0.0.5:3128`. It cannot have a user name or a password, because every user of a host can
        /// read it.
        url: Value<String> = required(),
        /// Hosts, domains such as `.example.com`, and address ranges that are reached directly. Localhost, the node's address, the API
        /// endpoint, the ranges of pods and Services, and the cluster's domain are always added.
        no_proxy: Value<Vec<String>> = optional(),
    }
}

model! {
    /// Settings of an image registry.
    pub(crate) struct RegistryModel {
        /// URLs of mirrors, such as `https://mirror.example.com`. They are tried in order, and the registry itself last. For a registry
        /// without TLS, list its own `http://` URL.
        mirrors: Value<Vec<String>> = optional(),
        /// CA certificates in PEM that are trusted for the registry and its mirrors, in addition to those of the host.
        ca_certificate: Value<String> = optional().check(ca_bundle()),
        /// User name for all `mirrors`, or for the registry itself if it has none. Every pod on the node can pull with it. A server that
        /// asks for a token instead of Basic authentication needs containerd 2.1 or later if it is a mirror or has the `pause` image.
        username: Value<String> = optional().check(text("a name without `:` and line breaks", is_username)),
        /// Password or access token of `username`. It is stored only on the nodes, in files that only root can read.
        password_wo: Value<String> = optional().write_only(),
        /// Version of `password_wo`, starting at 1. Raise it to send a new password to the nodes. Kubelets notice it within 5 minutes.
        password_wo_version: Value<i64> = optional().check(at_least(1)),
    }
}

impl RuntimeModel {
    /// Copies the write-only passwords from the configuration.
    pub(crate) fn take_passwords(&mut self, config: &Self) {
        for (name, registry) in self.registries.known_mut().into_iter().flatten() {
            if let Some(written) = config.registries.known().and_then(|it| it.get(name)) {
                registry.password_wo.clone_from(&written.password_wo);
            }
        }
    }

    pub(crate) fn settings(&self) -> Runtime {
        let registries = self.registries.known().into_iter().flatten();
        Runtime {
            version: self.version.known().cloned(),
            tools: ToolVersions {
                runc: self.runc_version.known().cloned(),
                cni_plugins: self.cni_plugins_version.known().cloned(),
            },
            config: with_unix_lines(&self.config.or_default()),
            proxy: self
                .proxy
                .known()
                .map(|it| Proxy { url: it.url.or_default(), no_proxy: it.no_proxy.or_default() }),
            registries: registries.map(|(name, it)| (name.clone(), it.settings())).collect(),
        }
    }
}

impl RegistryModel {
    fn settings(&self) -> Registry {
        Registry {
            mirrors: self.mirrors.or_default(),
            ca: self
                .ca_certificate
                .known()
                .map(|it| with_unix_lines(&crate::validation::pem::readable(it))),
            credentials: self.username.known().map(|it| Credentials {
                username: it.clone(),
                password: self.password_wo.known().cloned(),
                version: self.password_wo_version.or_default(),
            }),
        }
    }
}

/// Removes the byte order mark and the carriage returns of a file that was saved on Windows.
fn with_unix_lines(text: &str) -> String {
    formats::text::decode(text).replace("\r\n", "\n")
}

pub(crate) fn is_version(text: &str) -> bool {
    text.parse::<Version>().is_ok()
}

fn is_username(text: &str) -> bool {
    !text.is_empty() && !text.contains(|it: char| it == ':' || it.is_control())
}

/// Returns true for a DNS name, an IPv4 address or an IPv6 address in brackets, each with an optional port.
fn is_authority(text: &str) -> bool {
    let is_port = |it: &str| !it.starts_with('+') && it.parse::<u16>().is_ok_and(|it| it != 0);
    let host = text.rsplit_once(':').filter(|it| is_port(it.1)).map_or(text, |it| it.0);
    match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => is_domain(&host.to_ascii_lowercase(), 253),
    }
}

/// Parses an HTTP or HTTPS URL. Returns `None` if the URL is invalid or has a user name or a query.
fn plain_url(text: &str) -> Option<Url> {
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"/-._~:[]".contains(&it);
    if !text.bytes().all(is_plain) {
        return None;
    }
    let url = formats::urls::parse_http(text)?;
    (is_authority(url.authority()) && !url.path().contains([':', '[', ']'])).then_some(url)
}

/// Returns true if an image name can begin with this registry. Without a dot or a port, it would be a repository of Docker Hub.
fn is_registry_name(name: &str) -> bool {
    is_authority(name)
        && !name.starts_with('[')
        && (name.contains(['.', ':']) || name == "localhost")
}

/// Validates the configuration. Unknown values are skipped. No message repeats a URL, which may have a password.
pub(crate) fn check(runtime: &RuntimeModel) -> Diagnostics {
    let (root, mut errors) = (Path::root("container_runtime"), Diagnostics::new());
    let tools = [
        ("runc_version", &runtime.runc_version),
        ("cni_plugins_version", &runtime.cni_plugins_version),
    ];
    for (name, _) in tools.iter().filter(|it| it.1.is_known() && runtime.version.is_null()) {
        let why = format!(
            "`{name}` applies only if the provider downloads a release of containerd. Set `container_runtime.version`, or remove `{name}`."
        );
        errors.push(refused(
            "The version of containerd is missing",
            Some(root.attribute(name)),
            why,
        ));
    }
    let (proxy, at) = (runtime.proxy.or_default(), root.attribute("proxy"));
    if let Some(url) =
        proxy.url.known().filter(|it| plain_url(it).is_none_or(|url| url.path() != "/"))
    {
        let why = if url.contains('@') {
            "The URL has a user name or a password, which every user of a node could read with `systemctl show`. Let the proxy accept the addresses of the nodes instead."
        } else {
            "Use a URL with a host and an optional port, such as `http://10.0.0.5:3128`."
        };
        errors.push(refused("Invalid proxy URL", Some(at.attribute("url")), why));
    }
    for (index, entry) in proxy.no_proxy.or_default().iter().enumerate() {
        let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-._:/*[]".contains(&it);
        if entry.is_empty() || !entry.bytes().all(is_plain) {
            let why = "Write each host, domain or address range as its own item, such as `[\".example.com\", \"10.0.0.0/8\"]`.";
            errors.push(refused(
                "Invalid entry in `no_proxy`",
                Some(at.attribute("no_proxy").index(index)),
                why,
            ));
        }
    }
    for (name, registry) in runtime.registries.known().into_iter().flatten() {
        errors.extend(check_registry(name, registry, &root.attribute("registries").key(name)));
    }
    errors
}

fn check_registry(name: &str, registry: &RegistryModel, at: &Path) -> Diagnostics {
    let mut errors = Diagnostics::new();
    let mut refuse = |title: &str, at: Path, why: &str| errors.push(refused(title, Some(at), why));
    let mirrors = registry.mirrors.or_default();
    if name != DEFAULT && !is_registry_name(name) {
        let why = "Use the registry as image names have it, without `https://` and without a path, such as `docker.io` or `images.example.com:5000`.";
        refuse("Invalid registry name", at.clone(), why);
    } else if name == DEFAULT && mirrors.is_empty() && !registry.mirrors.is_unknown() {
        let why = "`_default` stands for every registry and names no server, so its settings can apply only to mirrors. Set `mirrors`.";
        refuse("The default registry has no mirrors", at.attribute("mirrors"), why);
    }
    for (index, mirror) in mirrors.iter().enumerate() {
        let url = plain_url(mirror);
        let why = if url.is_none() {
            "Use a URL such as `https://mirror.example.com`, with an optional port and path. Set credentials in `username` and `password_wo`."
        } else if mirrors[..index].contains(mirror) {
            "An earlier mirror has the same URL. Remove one of them."
        } else if url.is_some_and(|it| it.scheme() == "http") && registry.username.is_known() {
            "The password would be sent to this mirror unencrypted. Use `https://`, or remove the credentials."
        } else {
            continue;
        };
        refuse("Invalid registry mirror", at.attribute("mirrors").index(index), why);
    }
    let RegistryModel { username, password_wo: password, password_wo_version: version, .. } =
        registry;
    let is_missing = [
        ("username", username.is_null()),
        ("password_wo", password.is_null() || password.known().is_some_and(String::is_empty)),
        ("password_wo_version", version.is_null()),
    ];
    if (username.is_known() || password.is_known() || version.is_known())
        && let Some((missing, _)) = is_missing.into_iter().find(|it| it.1)
    {
        let why = format!(
            "`{missing}` has no value. Set `username`, `password_wo` and `password_wo_version` together, and raise the version whenever the password changes."
        );
        refuse("Incomplete registry credentials", at.attribute(missing), &why);
    }
    errors
}

/// Refuses each top-level key of containerd in `config` that is new or has changed, and warns of the others.
pub(crate) fn check_top_level_keys(prior: &RuntimeModel, planned: &RuntimeModel) -> Diagnostics {
    let [before, now] = [prior, planned].map(|it| top_level_keys(&it.settings().config));
    let judge = |(key, value): (&String, &String)| {
        if before.get(key) == Some(value) {
            return ignored_key_warning(key);
        }
        let at = Path::root("container_runtime").attribute("config");
        refused("A top-level key of containerd cannot be set", Some(at), ignored_key(key))
    };
    now.iter().map(judge).collect()
}

pub(crate) fn ignored_key_warning(key: &str) -> Diagnostic {
    Diagnostic::warning("A top-level key of containerd has no effect", ignored_key(key))
        .hint("Any change of `config` drains the nodes, so this can wait for the next one.")
        .at(Path::root("container_runtime").attribute("config"))
}

fn ignored_key(key: &str) -> String {
    let advice = match key.split_once('.') {
        Some(_) => "Move it below the header of its table, such as `[debug]`.",
        None if key == "root" => {
            "Remove it. To put the data on another disk, make /var/lib/containerd a link, as the guide \"containerd and registries\" shows."
        }
        None => "Remove it.",
    };
    format!(
        "`config` continues the table of the CRI plugin, where containerd ignores `{key}`. {advice}"
    )
}

/// Refuses mirrors in `config`, with which containerd cannot serve the kubelet. A pool that already has them can still be planned.
pub(crate) fn check_new_mirrors(
    prior: &RuntimeModel,
    planned: &RuntimeModel,
) -> Option<Diagnostic> {
    let has_mirrors = |runtime: &RuntimeModel| {
        let is_mirror =
            |line: &str| line.split('#').next().is_some_and(|it| it.contains("registry.mirrors."));
        runtime.config.or_default().lines().any(is_mirror)
    };
    let why = "containerd does not accept `registry.mirrors` together with the directory /etc/containerd/certs.d, which the pool uses. Move the mirrors to `container_runtime.registries`.";
    let at = Path::root("container_runtime").attribute("config");
    (has_mirrors(planned) && !has_mirrors(prior))
        .then(|| refused("Registry mirrors cannot be set in `config`", Some(at), why))
}
