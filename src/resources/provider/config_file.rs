//! The configuration file of OpenSSH that a connection may have. It is read when a host is asked for, never to validate.

use std::collections::BTreeMap;
use std::path::{Path as FilePath, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use host::ssh::{self, ConfigFile, Identities, Key, Keyword, Target};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

use super::reading::Reading;
use super::settings::ConnectionSettings;
use super::unresolved::Unresolved;

/// The file at `path`, for what the attributes and variables leave open.
pub(super) fn config_file(
    settings: &ConnectionSettings,
    key: Option<&Key>,
    path: PathBuf,
    home: PathBuf,
    reading: &Reading<'_>,
) -> ConfigFile {
    let has_key = !matches!(key, Some(Key::Identities(_)));
    let settled = [
        (settings.user.is_known(), Keyword::User),
        (settings.port.is_known(), Keyword::Port),
        (has_key, Keyword::IdentityFile),
        (has_key, Keyword::IdentitiesOnly),
        (settings.known_hosts_file.is_known(), Keyword::UserKnownHostsFile),
    ];
    let settled = settled.into_iter().filter(|(is_set, _)| *is_set).map(|(_, it)| it).collect();
    let local_user = reading.variable("USER").unwrap_or_default();
    ConfigFile { path, home, local_user, agent: agent(settings, reading), settled }
}

/// What ssh tries where nothing names a key.
pub(super) fn identities(
    settings: &ConnectionSettings,
    home: &FilePath,
    reading: &Reading<'_>,
) -> Identities {
    let files = ["id_ed25519", "id_ecdsa", "id_rsa"].map(|it| home.join(".ssh").join(it));
    Identities { files: files.to_vec(), agent: agent(settings, reading), is_only: false }
}

fn agent(settings: &ConnectionSettings, reading: &Reading<'_>) -> Option<PathBuf> {
    let is_refused = settings.agent.known() == Some(&false);
    reading.variable("SSH_AUTH_SOCK").filter(|_| !is_refused).map(PathBuf::from)
}

/// Hosts as their configuration files have them. Each is kept: a session is known by the address of its connection in memory.
#[derive(Debug, Default)]
pub(super) struct Located(Mutex<BTreeMap<String, Target>>);

impl Located {
    /// `settled` is what the host itself reports, `asked` where it names its connection.
    pub(super) fn get(
        &self,
        host: Target,
        settled: &[Keyword],
        asked: &Path,
    ) -> Result<Target, Unresolved> {
        let Target { address, port, user, host_key, connection, .. } = &host;
        let key = format!("{user}@{address}:{port} {settled:?} {:p}", Arc::as_ptr(connection));
        let host_key = host_key.clone();
        let summary = format!("`config_file` of the provider block cannot be used for {address}");
        let mut located = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = located.get(&key) {
            return Ok(Target { host_key, ..known.clone() });
        }
        let found = ssh::locate(host, settled).map_err(|error| {
            let error = Diagnostic::error(summary, &error).hint(error.hint());
            Unresolved::Invalid(error.at(asked.clone()))
        })?;
        located.insert(key, found.clone());
        Ok(found)
    }
}
