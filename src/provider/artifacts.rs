//! The `artifacts` attribute of the provider block: download sources and checksums of binaries.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::reader::{Environment, ObjectReader};
use super::unresolved::{Unknown, Unresolved};
use crate::validation::checks;
use crate::validation::pem;

model! {
    /// Download sources of etcd, Kubernetes, containerd, runc and the CNI plugins.
    pub struct ArtifactsSettings {
        /// URL template of etcd's archives. The placeholders are `{version}`, `{os}`, `{arch}` and `{name}`.
        etcd_url: Value<String> = optional().check(checks::url()),
        /// URL template of the Kubernetes binaries. The placeholders are `{version}`, `{os}`, `{arch}` and `{name}`.
        kubernetes_url: Value<String> = optional().check(checks::url()),
        /// URL template of containerd's release archives, for pools that set `container_runtime.version`. It has the same placeholders as
        /// `etcd_url`.
        containerd_url: Value<String> = optional().check(checks::url()),
        /// URL template of the runc binaries that are installed with a containerd release. It has the same placeholders as `etcd_url`.
        runc_url: Value<String> = optional().check(checks::url()),
        /// URL template of the archives of the CNI plugins that are installed with a containerd release. It has the same placeholders as
        /// `etcd_url`.
        cni_plugins_url: Value<String> = optional().check(checks::url()),
        /// URL templates of checksum files, by project: `etcd`, `kubernetes`, `containerd`, `runc` or `cni_plugins`. They have the same
        /// placeholders as `etcd_url`.
        checksums_url: Value<BTreeMap<String, String>> = optional(),
        /// Hexadecimal SHA-256 digests by file name. They take precedence over checksum files.
        checksums: Value<BTreeMap<String, String>> = optional(),
        /// Directory on the machine that runs Terraform that contains the archives and binaries. The provider uploads them to the hosts.
        directory: Value<String> = optional().check(not_empty()),
        /// Machine that downloads the files. With `host`, each host downloads its own. With `provider`, the provider downloads them and
        /// uploads them to the hosts. Default: `host`.
        fetch_from: Value<String> = optional().check(one_of(&["host", "provider"])),
        /// URL of the proxy for downloads.
        proxy: Value<String> = optional().check(checks::url()),
        /// CA certificates in PEM format that verify download servers, instead of the system's CA certificates.
        ca_certificate: Value<String> = optional().check(checks::ca_bundle()).check(checks::document_size()),
    }
}

/// Download sources of binaries. The default is the official releases of the projects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Artifacts {
    /// URL template of etcd's archives.
    pub etcd_url: Option<String>,
    /// URL template of the Kubernetes binaries.
    pub kubernetes_url: Option<String>,
    /// URL template of containerd's archives.
    pub containerd_url: Option<String>,
    /// URL template of the runc binaries.
    pub runc_url: Option<String>,
    /// URL template of the archives of the CNI plugins.
    pub cni_plugins_url: Option<String>,
    /// URL templates of checksum files, by project.
    pub checksums_url: BTreeMap<String, String>,
    /// SHA-256 digests by file name, as 64 lower-case hexadecimal digits.
    pub checksums: BTreeMap<String, String>,
    /// Directory with the files, on the machine that runs Terraform.
    pub directory: Option<PathBuf>,
    pub fetch_from: FetchFrom,
    /// URL of the proxy for downloads.
    pub proxy: Option<String>,
    /// CA certificates in PEM format that replace those of the system.
    pub ca_certificate: Option<String>,
}

/// The machine that downloads binaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FetchFrom {
    /// Each host downloads its own files.
    #[default]
    Host,
    /// The provider downloads the files and uploads them to the hosts.
    Provider,
}

const PROJECTS: [&str; 5] = ["etcd", "kubernetes", "containerd", "runc", "cni_plugins"];

impl Artifacts {
    pub(super) fn read(
        settings: &Value<ArtifactsSettings>,
        environment: Environment<'_>,
        reported: &mut Diagnostics,
    ) -> Result<Self, Unresolved> {
        let at = Path::root("artifacts");
        let settings = match settings {
            Value::Null => return Ok(Self::default()),
            Value::Unknown => return Err(Unresolved::Unknown(Unknown::Provider(at))),
            Value::Known(settings) => settings,
        };
        let mut reader = ObjectReader::new(at, environment);
        let fetch_from = match reader.known("fetch_from", &settings.fetch_from).as_deref() {
            Some("provider") => FetchFrom::Provider,
            _ => FetchFrom::Host,
        };
        let artifacts = Self {
            etcd_url: reader.known("etcd_url", &settings.etcd_url),
            kubernetes_url: reader.known("kubernetes_url", &settings.kubernetes_url),
            containerd_url: reader.known("containerd_url", &settings.containerd_url),
            runc_url: reader.known("runc_url", &settings.runc_url),
            cni_plugins_url: reader.known("cni_plugins_url", &settings.cni_plugins_url),
            checksums_url: checksums_url(settings, &mut reader),
            checksums: checksums(settings, &mut reader),
            directory: reader.path("directory", &settings.directory),
            fetch_from,
            proxy: reader.known("proxy", &settings.proxy),
            ca_certificate: reader
                .known("ca_certificate", &settings.ca_certificate)
                .as_deref()
                .map(pem::readable),
        };
        reader.finish(reported)?;
        Ok(artifacts)
    }
}

/// Reads `checksums_url`. The attribute is a map because Terraform would silently drop a misspelt attribute of an object.
fn checksums_url(
    settings: &ArtifactsSettings,
    reader: &mut ObjectReader<'_>,
) -> BTreeMap<String, String> {
    let urls = reader.known("checksums_url", &settings.checksums_url).unwrap_or_default();
    for (project, url) in &urls {
        let at = reader.at().attribute("checksums_url").key(project);
        if !PROJECTS.contains(&project.as_str()) {
            let detail =
                "The valid keys are `etcd`, `kubernetes`, `containerd`, `runc` and `cni_plugins`.";
            reader.error_at(at, Diagnostic::error(format!("Unknown project {project:?}"), detail));
        } else if !checks::url().accepts(&url.as_str().into()) {
            let detail = format!("`{at}` must be {}.", checks::url().wanted());
            let summary = format!("Invalid value for `{at}`");
            reader.error_at(at, Diagnostic::error(summary, detail));
        }
    }
    urls
}

fn checksums(
    settings: &ArtifactsSettings,
    reader: &mut ObjectReader<'_>,
) -> BTreeMap<String, String> {
    let checksums = reader.known("checksums", &settings.checksums).unwrap_or_default();
    for (file, digest) in &checksums {
        let at = reader.at().attribute("checksums").key(file);
        if digest.len() != 64 || !digest.bytes().all(|it| it.is_ascii_hexdigit()) {
            let detail =
                format!("A SHA-256 digest has 64 hexadecimal digits, but the value is {digest:?}.");
            let summary = format!("Invalid SHA-256 digest in `{at}`");
            reader.error_at(at, Diagnostic::error(summary, detail));
        }
    }
    checksums.into_iter().map(|(file, it)| (file, it.to_ascii_lowercase())).collect()
}

#[cfg(test)]
#[allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]
mod tests {
    use serde_json::json;

    use super::super::tests::{USUAL, check, client};
    use super::*;

    #[test]
    fn identifies_artifacts_by_digest() {
        let digest = "AB".repeat(32);
        check(
            json!({"artifacts": {
                "checksums_url": {"etdc": "https://a/{version}", "etcd": "a", "kubernetes": "https://a/{name}"},
                "checksums": {"a.tar.gz": "ab", "b.tar.gz": digest},
            }}),
            &[],
            &[
                "artifacts.checksums_url[\"etcd\"]: Invalid value for `artifacts.checksums_url[\"etcd\"]`",
                "artifacts.checksums_url[\"etdc\"]: Unknown project \"etdc\"",
                "artifacts.checksums[\"a.tar.gz\"]: Invalid SHA-256 digest in `artifacts.checksums[\"a.tar.gz\"]`",
            ],
        );
        let artifacts = json!({"artifacts": {
            "checksums": {"b.tar.gz": digest}, "directory": "~/files", "fetch_from": "provider",
        }});
        let artifacts = client(artifacts, USUAL).artifacts.unwrap();
        assert_eq!(artifacts.checksums["b.tar.gz"], "ab".repeat(32));
        assert_eq!(artifacts.directory, Some("/home/ada/files".into()));
        assert_eq!(artifacts.fetch_from, FetchFrom::Provider);
    }
}
