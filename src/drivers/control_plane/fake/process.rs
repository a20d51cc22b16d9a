//! A simulated process and the settings that it was started with.

use crate::drivers::ca_rotation::{ROTATION_FILE, RotationFile};

use std::net::SocketAddr;

use formats::service;
use planner::control_plane::{Component, Version};
use planner::pki::Certificate;
use sha256::Sha256;
use tokio::time::Instant;

use testkit::hosts::FakeHost;

#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) number: u32,
    pub(super) since: Instant,
    pub(super) version: Version,
    pub(super) arguments: Vec<String>,
    environment: String,
    /// True if its environment file has `DENY_WRITES`, even among the write-only values.
    pub(super) denies_writes: bool,
    /// The encryption keys that it was started with. The first one encrypts.
    pub(super) secrets: Vec<String>,
}

impl Process {
    /// Starts a process from the text of its unit file.
    ///
    /// # Errors
    /// Returns the message with which the real process would exit.
    pub(super) fn read(
        host: &FakeHost,
        unit: &str,
        (number, text): (u32, &[u8]),
        since: Instant,
    ) -> Result<Self, String> {
        let text = std::str::from_utf8(text).map_err(|it| it.to_string())?;
        let environment = host.file(&service::environment_path(unit)).unwrap_or_default();
        let environment = String::from_utf8_lossy(&environment);
        let service = service::parse(unit.trim_end_matches(".service"), text, &environment);
        let service = service.map_err(|it| it.to_string())?;
        let version = service.program.rsplit('/').nth(1).and_then(|it| it.parse::<Version>().ok());
        let version = version.ok_or_else(|| format!("{} is not a program", service.program))?;
        if !host.has_installed("kubernetes", &version.to_string()) {
            return Err(format!("there is no Kubernetes {version}"));
        }
        let arguments = service.arguments.clone();
        let denies_writes = environment.contains("DENY_WRITES");
        let environment = format!("{:?}", service.environment);
        let mut it = Self {
            number,
            since,
            version,
            arguments,
            environment,
            denies_writes,
            secrets: Vec::new(),
        };
        let config = it.flag("encryption-provider-config").and_then(|it| host.file(it));
        let config = String::from_utf8(config.unwrap_or_default()).unwrap_or_default();
        it.secrets
            .extend(config.lines().filter_map(|it| Some(it.split_once("secret: ")?.1.to_owned())));
        if let Some(missing) = it.files().find(|path| host.file(path).is_none()) {
            return Err(format!("there is no {missing}"));
        }
        let signer = it.flag("cluster-signing-cert-file").and_then(|it| host.file(it));
        if signer.is_some_and(|it| Certificate::parse_all(&it).is_ok_and(|all| all.len() != 1)) {
            return Err("error reading CA cert file: expected 1 certificate".to_owned());
        }
        Ok(it)
    }

    /// Lists the files that the arguments refer to, all of which must exist.
    fn files(&self) -> impl Iterator<Item = &str> {
        let paths = self.arguments.iter().filter_map(|it| Some(it.split_once("=/etc/")?.0));
        let all = paths.filter_map(|flag| self.flag(flag.trim_start_matches("--")));
        all.filter(|it| it.starts_with("/etc/"))
    }

    pub(super) fn flag(&self, name: &str) -> Option<&str> {
        let prefix = format!("--{name}=");
        self.arguments.iter().find_map(|it| it.strip_prefix(&prefix))
    }

    /// Returns the address on which the process listens.
    pub(super) fn socket(&self, component: Component) -> Option<SocketAddr> {
        let usual = match component {
            Component::ApiServer => "6443",
            Component::ControllerManager => "10257",
            Component::Scheduler => "10259",
        };
        let port = self.flag("secure-port").unwrap_or(usual);
        format!("{}:{port}", self.flag("bind-address")?).parse().ok()
    }

    /// Returns a digest of the CA key and the service account key that the process uses.
    pub(super) fn keys(&self, host: &FakeHost) -> String {
        let mut all = Sha256::new();
        let file = |flag| self.flag(flag).and_then(|it| host.file(it)).unwrap_or_default();
        // A rotation keeps the key of the first CA as its identity.
        let ring = self
            .flag("client-ca-file")
            .and_then(|it| RotationFile::parse(&host.file(&it.replace("ca.crt", ROTATION_FILE))?));
        let first = Certificate::parse(&file("client-ca-file")).ok().map(|it| it.public_key);
        all.update(
            ring.and_then(|it| Some(it.cas.get("ca")?.identity)).or(first).unwrap_or_default(),
        );
        // A rotation of the service account key leaves the first key in its file.
        let first = self.flag("client-ca-file").map(|it| it.replace("ca.crt", "sa.pub"));
        all.update(first.and_then(|it| host.file(&it)).unwrap_or_default());
        format!("{:x?}", all.finalize())
    }

    /// Describes the process without its number and start time, for comparisons.
    pub(super) fn in_words(&self) -> String {
        format!("{} {:?} {}", self.version, self.arguments, self.environment)
    }
}
