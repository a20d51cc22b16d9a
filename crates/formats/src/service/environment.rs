//! Environment file with the variables that users set for a service.
//!
//! Every user of a host can read a unit and query it from systemd, so these variables are in a file next to the unit that only root can
//! read. Quoting follows `EnvironmentFile=` in systemd.exec(5).

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use sha256::{Sha256, hex};

use super::{Definition, Service};

/// Name prefixes of the provider's own variables, which are not secret and stay in the unit.
const OWN: [&str; 4] = ["ETCD_INITIAL_CLUSTER", "HA_ETCD_GENERATION", VERSION, TRIGGERS];

/// Variable that holds a digest of `restart_triggers`.
const TRIGGERS: &str = "HA_RESTART_TRIGGERS";
/// Variable that holds the version of the [`Secrets`] that a process was started with.
const VERSION: &str = "HA_ENVIRONMENT_VERSION";
/// Comment line that precedes the secret variables in the file.
const SECRET: &str = "# environment_wo\n";

/// Variables whose values are stored only in the service's environment file. Changes are therefore detected by version, not by value.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    /// Version of the values, increased when they change. 0 means that there are none.
    pub version: i64,
    /// Values by variable name. Empty if the current run does not have to write them.
    pub values: BTreeMap<String, String>,
}

impl Secrets {
    /// Returns the version variable that represents the secrets in the unit, or `None` if there are no secrets.
    pub fn variable(&self) -> Option<(String, String)> {
        (self.version != 0).then(|| (VERSION.to_owned(), self.version.to_string()))
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secrets({})", self.version)
    }
}

/// Returns the variable that represents `restart_triggers` in a unit, or `None` if there are no triggers.
pub fn trigger_variable(triggers: &BTreeMap<String, String>) -> Option<(String, String)> {
    let mut all = Sha256::new();
    for text in triggers.iter().flat_map(|(name, value)| [name, value]) {
        all.update((text.len() as u64).to_le_bytes());
        all.update(text);
    }
    (!triggers.is_empty()).then(|| (TRIGGERS.to_owned(), hex(&all.finalize()[..8])))
}

/// Returns true if the service has variables that exist only in its environment file, which makes that file indispensable.
pub fn has_secrets(service: &Service) -> bool {
    service.environment.contains_key(VERSION)
}

/// Returns the path of the environment file for a unit name.
pub fn environment_path(unit: &str) -> String {
    format!("/etc/systemd/system/{}.env", unit.trim_end_matches(".service"))
}

/// Returns true if a variable belongs in the environment file instead of the unit.
pub(super) fn is_in_file(name: &str) -> bool {
    !OWN.iter().any(|it| name.starts_with(it))
}

/// Renders the environment file. The result is empty if the user has set no variables.
pub fn render_environment(definition: &Definition, secrets: &Secrets) -> String {
    let mut text = lines(definition.environment.iter().filter(|(name, _)| is_in_file(name)));
    if !secrets.values.is_empty() {
        text.push_str(SECRET);
        text.push_str(&lines(secrets.values.iter()));
    }
    text
}

fn lines<'a>(variables: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let mut text = String::new();
    for (name, value) in variables {
        let mut quoted = String::new();
        for sign in value.chars() {
            // Inside double quotes, systemd treats these characters specially, as a shell does.
            if matches!(sign, '"' | '\\' | '`' | '$') {
                quoted.push('\\');
            }
            quoted.push(sign);
        }
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name}=\"{quoted}\"");
    }
    text
}

/// Removes the marker before the secret variables, so that [`parse`](super::parse) includes them. The supervisor needs them to start the
/// service.
pub fn with_secrets(text: &str) -> String {
    text.replacen(SECRET, "", 1)
}

/// Parses the output of [`render_environment`], without the secrets. Lines in any other syntax are skipped, so a comparison shows them
/// as differences.
pub(super) fn parse_environment(text: &str) -> BTreeMap<String, String> {
    let variable = |line: &str| {
        let (name, value) = line.split_once('=')?;
        let mut signs = value.strip_prefix('"')?.strip_suffix('"')?.chars();
        let mut value = String::new();
        while let Some(sign) = signs.next() {
            value.push(if sign == '\\' { signs.next()? } else { sign });
        }
        Some((name.to_owned(), value))
    };
    let plain = text.split(SECRET).next().unwrap_or_default();
    plain.lines().filter_map(variable).collect()
}
