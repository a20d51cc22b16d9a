//! The variables that users have set for a service. Everybody on a host may read a unit, and ask systemd for what it reports, so they
//! are in a file next to it that only root reads. How values are quoted is from `EnvironmentFile=` in systemd.exec(5).

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use super::{Definition, Service};

/// Variables of the provider, which are in the unit and no secret: how these names begin.
const OWN: [&str; 3] = ["ETCD_INITIAL_CLUSTER", "HA_ETCD_GENERATION", VERSION];
/// Which [`Secrets`] a process was started with.
const VERSION: &str = "HA_ENVIRONMENT_VERSION";
/// Before the variables that only the file knows.
const SECRET: &str = "# environment_wo\n";

/// Variables whose values are stored nowhere but in the file of their service. So they are not compared, but their version.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    /// Is raised when there are new values. 0: there are none.
    pub version: i64,
    /// By name. Empty where no run has to write them.
    pub values: BTreeMap<String, String>,
}

impl Secrets {
    /// What stands for them in a unit.
    pub fn variable(&self) -> Option<(String, String)> {
        (self.version != 0).then(|| (VERSION.to_owned(), self.version.to_string()))
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secrets({})", self.version)
    }
}

/// Whether variables of a service are in its file alone: then it cannot do without it.
pub fn has_secrets(service: &Service) -> bool {
    service.environment.contains_key(VERSION)
}

/// Where the file of a service is, by the name of its unit.
pub fn environment_path(unit: &str) -> String {
    format!("/etc/systemd/system/{}.env", unit.trim_end_matches(".service"))
}

/// Whether a variable is in the file, and not in the unit.
pub(super) fn is_in_file(name: &str) -> bool {
    !OWN.iter().any(|it| name.starts_with(it))
}

/// The file. Empty: no user has set anything.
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
            // Within quotes these mean something else to a shell, and so to systemd.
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

/// The file for the service manager: [`parse`](super::parse) leaves the secret variables out otherwise.
pub fn with_secrets(text: &str) -> String {
    text.replacen(SECRET, "", 1)
}

/// Reads what [`render_environment`] wrote. What it would write in another way is left out, and so found to differ.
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
