//! The resolved provider configuration that all resources share.

use std::sync::Arc;

use formats::backup::ObjectStore;
use host::ssh::{Connection, Keyword, Target};
use host::{Hosts, InstallDirectory};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use super::REQUIRE_HEALTHY;
use super::artifacts::Artifacts;
use super::connections::Connections;
use super::dns::Rfc2136;
use super::inventory::Inventory;
use super::object_stores;
use super::planned_restores::PlannedRestores;
use super::protected_objects::ProtectedObjects;
use super::reader::{Environment, ObjectReader};
use super::recent_checks::RecentChecks;
use super::reported_facts::ReportedFacts;
use super::settings::Settings;
use super::tunnels::Tunnels;
use super::unresolved::{Named, Unknown, Unresolved};

/// The resolved provider configuration. Each part can be unknown until apply, independently of the others.
#[derive(Debug)]
pub struct Client {
    /// Open connections to hosts.
    pub hosts: Arc<Hosts>,
    /// Download sources of binaries.
    pub artifacts: Result<Artifacts, Unresolved>,
    /// True if a refresh fails when it finds drift or would report a warning.
    pub(crate) requires_health: bool,
    /// Local inventory in which resources are saved for the `status` and `support` commands. `None` if nothing is saved.
    pub(crate) inventory: Option<Inventory>,
    /// The health checks of the refreshes so far.
    pub(crate) checks: RecentChecks,
    /// The restores that were planned so far.
    pub(crate) restores: PlannedRestores,
    /// The refreshed objects that have `deletion_protection`.
    pub(crate) protected: ProtectedObjects,
    /// The facts about hosts that a resource has reported so far.
    pub(crate) reported: ReportedFacts,
    /// The open tunnels to API servers.
    pub(crate) tunnels: Tunnels,
    dns: Result<Option<Rfc2136>, Unresolved>,
    recovery_identity: Result<Option<Secret<String>>, Unresolved>,
    connections: Connections,
    install_directory: Result<InstallDirectory, Unresolved>,
    object_stores: Named<ObjectStore>,
}

impl Client {
    /// Reads the provider block.
    ///
    /// # Errors
    /// Returns an error for every invalid value, even if other values are still unknown.
    pub(super) fn read(
        settings: &Settings,
        environment: Environment<'_>,
        hosts: Arc<Hosts>,
    ) -> Result<Self, Diagnostics> {
        let mut reported = Diagnostics::new();
        let mut reader = ObjectReader::new(Path::default(), environment);
        let identity = &settings.recovery_identity;
        let identity = reader.secret("recovery_identity", identity, "HA_RECOVERY_IDENTITY");
        let client = Self {
            hosts,
            requires_health: environment(REQUIRE_HEALTHY).is_some_and(|it| {
                !["0", "false", "no", "off"].contains(&it.trim().to_lowercase().as_str())
            }),
            inventory: None,
            checks: RecentChecks::default(),
            restores: PlannedRestores::default(),
            protected: ProtectedObjects::default(),
            reported: ReportedFacts::default(),
            tunnels: Tunnels::default(),
            artifacts: Artifacts::read(&settings.artifacts, environment, &mut reported),
            dns: Rfc2136::read(&settings.dns, environment, &mut reported),
            recovery_identity: reader.finish(&mut reported).map(|()| identity),
            connections: Connections::read(settings, environment, &mut reported),
            install_directory: install_directory(&settings.install_directory),
            object_stores: object_stores::read(settings, environment, &mut reported),
        };
        if reported.has_errors() { Err(reported) } else { Ok(client) }
    }

    /// Returns the connection `name`, or the default connection (`ssh`) for `None`. Errors point at the attribute `referenced_at`.
    ///
    /// # Errors
    /// The connection does not exist, has no key, or has a value that is not known yet.
    pub fn connection(
        &self,
        name: Option<&str>,
        referenced_at: &Path,
    ) -> Result<Arc<Connection>, Unresolved> {
        self.connections.get(name, referenced_at)
    }

    /// Returns the directory in which hosts keep binaries.
    ///
    /// # Errors
    /// The directory is not known yet.
    pub fn install_directory(&self) -> Result<InstallDirectory, Unresolved> {
        self.install_directory.clone()
    }

    /// Applies the OpenSSH configuration file of the host's connection to `host`.
    ///
    /// The file does not override the keywords in `settled`, which the host sets itself. Errors point at the attribute `referenced_at`.
    ///
    /// # Errors
    /// The file cannot be read, or has an unsupported setting.
    pub fn locate(
        &self,
        host: Target,
        settled: &[Keyword],
        referenced_at: &Path,
    ) -> Result<Target, Unresolved> {
        self.connections.locate(host, settled, referenced_at)
    }

    /// Returns the object store `name`. Errors point at the attribute `referenced_at`.
    ///
    /// # Errors
    /// The object store does not exist, or has a value that is not known yet.
    pub fn object_store(
        &self,
        name: &str,
        referenced_at: &Path,
    ) -> Result<Arc<ObjectStore>, Unresolved> {
        self.object_stores.get(name, referenced_at)
    }

    /// Returns the settings for dynamic DNS updates.
    ///
    /// # Errors
    /// `dns` is not set, or has a value that is not known yet.
    pub fn dns(&self) -> Result<&Rfc2136, Unresolved> {
        self.dns.as_ref().map_err(Clone::clone)?.as_ref().ok_or_else(|| {
            let detail = "The provider block has no `dns`.";
            let error = Diagnostic::error("No DNS server is configured for updates", detail);
            Unresolved::Invalid(error.hint("Add `dns = { rfc2136 = … }` to the provider block."))
        })
    }

    /// Returns the age identity that decrypts recovery bundles and snapshots.
    ///
    /// # Errors
    /// The identity is not set, or is not known yet.
    pub fn recovery_identity(&self) -> Result<&Secret<String>, Unresolved> {
        self.recovery_identity.as_ref().map_err(Clone::clone)?.as_ref().ok_or_else(|| {
            let detail = "Neither `recovery_identity` of the provider block nor HA_RECOVERY_IDENTITY is set.";
            let error = Diagnostic::error("No identity is set to decrypt the recovery bundle", detail);
            Unresolved::Invalid(error.hint("Set one of them while `recover_from` is used."))
        })
    }
}

fn install_directory(written: &Value<String>) -> Result<InstallDirectory, Unresolved> {
    if written.is_unknown() {
        return Err(Unresolved::Unknown(Unknown::Provider(Path::root("install_directory"))));
    }
    // The schema has already validated the configured value.
    Ok(written.known().and_then(|it| InstallDirectory::parse(it)).unwrap_or_default())
}
