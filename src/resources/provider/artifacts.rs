//! Where binaries come from.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::reading::{Environment, Reading};
use super::unresolved::{Unknown, Unresolved};
use crate::resources::{checks, pem};

model! {
    /// Where binaries come from.
    pub struct ArtifactsSettings {
        /// URL of etcd's archives, with `{version}`, `{os}`, `{arch}` and `{name}` filled in.
        etcd_url: Value<String> = optional().check(checks::url()),
        /// URL of the Kubernetes binaries, with `{version}`, `{os}`, `{arch}` and `{name}` filled in.
        kubernetes_url: Value<String> = optional().check(checks::url()),
        /// URLs of files with checksums, by project: `etcd`, `kubernetes`. The same placeholders.
        checksums_url: Value<BTreeMap<String, String>> = optional(),
        /// SHA-256 digests by the name of the file, in hexadecimal digits. They take precedence over files with checksums.
        checksums: Value<BTreeMap<String, String>> = optional(),
        /// Directory with the files, on the machine that runs Terraform. They are uploaded to the hosts.
        directory: Value<String> = optional().check(not_empty()),
        /// Who downloads: each `host` on its own, or the `provider`, which uploads. Default: `host`.
        fetch_from: Value<String> = optional().check(one_of(&["host", "provider"])),
        /// URL of the proxy for downloads.
        proxy: Value<String> = optional().check(checks::url()),
        /// Certificates in PEM that downloads trust, instead of those of the system.
        ca_certificate: Value<String> = optional().check(checks::ca_bundle()).check(checks::document_size()),
    }
}

/// Where binaries come from. By default from the releases of the projects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Artifacts {
    /// Template of etcd's archives.
    pub etcd_url: Option<String>,
    /// Template of the Kubernetes binaries.
    pub kubernetes_url: Option<String>,
    /// Templates of files with checksums, by project.
    pub checksums_url: BTreeMap<String, String>,
    /// SHA-256 by the name of the file, in 64 lower-case digits.
    pub checksums: BTreeMap<String, String>,
    /// On this machine.
    pub directory: Option<PathBuf>,
    /// Who downloads.
    pub fetch_from: FetchFrom,
    /// For downloads.
    pub proxy: Option<String>,
    /// PEM, instead of the certificates of the system.
    pub ca_certificate: Option<String>,
}

/// Who downloads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FetchFrom {
    /// Each host on its own.
    #[default]
    Host,
    /// The provider, which uploads.
    Provider,
}

const PROJECTS: [&str; 2] = ["etcd", "kubernetes"];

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
        let mut reading = Reading::new(at, environment);
        let fetch_from = match reading.known("fetch_from", &settings.fetch_from).as_deref() {
            Some("provider") => FetchFrom::Provider,
            _ => FetchFrom::Host,
        };
        let artifacts = Self {
            etcd_url: reading.known("etcd_url", &settings.etcd_url),
            kubernetes_url: reading.known("kubernetes_url", &settings.kubernetes_url),
            checksums_url: checksums_url(settings, &mut reading),
            checksums: checksums(settings, &mut reading),
            directory: reading.path("directory", &settings.directory),
            fetch_from,
            proxy: reading.known("proxy", &settings.proxy),
            ca_certificate: reading
                .known("ca_certificate", &settings.ca_certificate)
                .as_deref()
                .map(pem::readable),
        };
        reading.end(reported)?;
        Ok(artifacts)
    }
}

/// A map, and no object: Terraform would drop a misspelt project of an object silently.
fn checksums_url(
    settings: &ArtifactsSettings,
    reading: &mut Reading<'_>,
) -> BTreeMap<String, String> {
    let urls = reading.known("checksums_url", &settings.checksums_url).unwrap_or_default();
    for (project, url) in &urls {
        let at = reading.at().attribute("checksums_url").key(project);
        if !PROJECTS.contains(&project.as_str()) {
            let detail = "There are `etcd` and `kubernetes`.";
            reading.error_at(
                at,
                Diagnostic::error(format!("{project:?} is not a known project"), detail),
            );
        } else if !checks::url().accepts(&url.as_str().into()) {
            let detail = format!("`{at}` must be {}.", checks::url().wanted());
            let summary = format!("`{at}` has a wrong value");
            reading.error_at(at, Diagnostic::error(summary, detail));
        }
    }
    urls
}

fn checksums(settings: &ArtifactsSettings, reading: &mut Reading<'_>) -> BTreeMap<String, String> {
    let checksums = reading.known("checksums", &settings.checksums).unwrap_or_default();
    for (file, digest) in &checksums {
        let at = reading.at().attribute("checksums").key(file);
        if digest.len() != 64 || !digest.bytes().all(|it| it.is_ascii_hexdigit()) {
            let detail = format!("A SHA-256 has 64 hexadecimal digits, and this is {digest:?}.");
            let summary = format!("`{at}` is not a SHA-256");
            reading.error_at(at, Diagnostic::error(summary, detail));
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
                "artifacts.checksums_url[\"etcd\"]: `artifacts.checksums_url[\"etcd\"]` has a wrong value",
                "artifacts.checksums_url[\"etdc\"]: \"etdc\" is not a known project",
                "artifacts.checksums[\"a.tar.gz\"]: `artifacts.checksums[\"a.tar.gz\"]` is not a SHA-256",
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
