//! What the provider block means, for all resources.

use std::sync::Arc;

use formats::backup::ObjectStore;
use host::ssh::{Connection, Keyword, Target};
use host::{Hosts, InstallDirectory};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use super::artifacts::Artifacts;
use super::connections::Connections;
use super::dns::Rfc2136;
use super::object_stores;
use super::reading::{Environment, Reading};
use super::settings::Settings;
use super::unresolved::{Named, Unknown, Unresolved};
use crate::resources::health::REQUIRE_HEALTHY;
use crate::resources::inventory::Inventory;

/// What the provider block means. Each part may be known only after apply.
#[derive(Debug)]
pub struct Client {
    /// The connections that stand.
    pub hosts: Arc<Hosts>,
    /// Where binaries come from.
    pub artifacts: Result<Artifacts, Unresolved>,
    /// A refresh fails if it finds drift or a reason to warn.
    pub(in crate::resources) requires_health: bool,
    /// Where objects are noted for `status` and `support`. None: nowhere.
    pub(in crate::resources) inventory: Option<Inventory>,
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
    /// Everything in it that cannot be used, whatever else is unknown.
    pub(super) fn read(
        settings: &Settings,
        environment: Environment<'_>,
        hosts: Arc<Hosts>,
    ) -> Result<Self, Diagnostics> {
        let mut reported = Diagnostics::new();
        let mut reading = Reading::new(Path::default(), environment);
        let identity = &settings.recovery_identity;
        let identity = reading.secret("recovery_identity", identity, "HA_RECOVERY_IDENTITY");
        let client = Self {
            hosts,
            requires_health: environment(REQUIRE_HEALTHY).is_some_and(|it| {
                !["0", "false", "no", "off"].contains(&it.trim().to_lowercase().as_str())
            }),
            inventory: None,
            artifacts: Artifacts::read(&settings.artifacts, environment, &mut reported),
            dns: Rfc2136::read(&settings.dns, environment, &mut reported),
            recovery_identity: reading.end(&mut reported).map(|()| identity),
            connections: Connections::read(settings, environment, &mut reported),
            install_directory: install_directory(&settings.install_directory),
            object_stores: object_stores::read(settings, environment, &mut reported),
        };
        if reported.has_errors() { Err(reported) } else { Ok(client) }
    }

    /// The way to log in that is named at `asked`; without a name the usual one.
    ///
    /// # Errors
    /// There is no such connection, it has no key, or something about it is not known yet.
    pub fn connection(
        &self,
        name: Option<&str>,
        asked: &Path,
    ) -> Result<Arc<Connection>, Unresolved> {
        self.connections.get(name, asked)
    }

    /// Where hosts keep binaries.
    ///
    /// # Errors
    /// It is not known yet.
    pub fn install_directory(&self) -> Result<InstallDirectory, Unresolved> {
        self.install_directory.clone()
    }

    /// The host as the configuration file of its connection has it, which `asked` names. `settled` is what the host itself reports.
    ///
    /// # Errors
    /// The file cannot be read or followed.
    pub fn locate(
        &self,
        host: Target,
        settled: &[Keyword],
        asked: &Path,
    ) -> Result<Target, Unresolved> {
        self.connections.locate(host, settled, asked)
    }

    /// The object store that is named at `asked`.
    ///
    /// # Errors
    /// There is none of this name, or something about it is not known yet.
    pub fn object_store(&self, name: &str, asked: &Path) -> Result<Arc<ObjectStore>, Unresolved> {
        self.object_stores.get(name, asked)
    }

    /// The server that takes updates of DNS records.
    ///
    /// # Errors
    /// There is none, or something about it is not known yet.
    pub fn dns(&self) -> Result<&Rfc2136, Unresolved> {
        self.dns.as_ref().map_err(Clone::clone)?.as_ref().ok_or_else(|| {
            let detail = "The provider block has no `dns`.";
            let error = Diagnostic::error("No DNS server is known that takes updates", detail);
            Unresolved::Invalid(error.hint("Add `dns = { rfc2136 = … }` to it."))
        })
    }

    /// The age identity that opens recovery bundles.
    ///
    /// # Errors
    /// There is none, or it is not known yet.
    pub fn recovery_identity(&self) -> Result<&Secret<String>, Unresolved> {
        self.recovery_identity.as_ref().map_err(Clone::clone)?.as_ref().ok_or_else(|| {
            let detail = "Neither `recovery_identity` of the provider block nor HA_RECOVERY_IDENTITY is set.";
            let error = Diagnostic::error("The recovery bundle cannot be opened", detail);
            Unresolved::Invalid(error.hint("Set one of them while `recover_from` is used."))
        })
    }
}

fn install_directory(written: &Value<String>) -> Result<InstallDirectory, Unresolved> {
    if written.is_unknown() {
        return Err(Unresolved::Unknown(Unknown::Provider(Path::root("install_directory"))));
    }
    // What is written was checked.
    Ok(written.known().and_then(|it| InstallDirectory::parse(it)).unwrap_or_default())
}
