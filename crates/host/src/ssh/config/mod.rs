//! Support for OpenSSH configuration files (`~/.ssh/config`), which can supply a host's settings and its jump hosts. Terraform
//! attributes take precedence: the file only supplies settings that they leave unset.
//!
//! `search` finds a host's settings according to ssh_config(5). This module turns them into a [`Target`].

mod search;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use self::search::{Search, Setting};
use super::known_hosts::PORT;
use super::{Bastion, Connection, Identities, Key, ProxyCommand, SYSTEM_KNOWN_HOSTS, Target};

/// Maximum nesting depth of `ProxyJump`, which stops cycles between jump hosts.
const MAX_JUMPS: usize = 8;

/// An OpenSSH configuration file that supplies the settings that a connection's attributes leave unset.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The home directory, substituted for `~` and `%d`.
    pub home: PathBuf,
    /// The local user name, substituted for `%u`.
    pub local_user: String,
    /// The shell that runs a `ProxyCommand`.
    pub shell: String,
    /// The socket of an ssh-agent, which may have the keys that the file names.
    pub agent: Option<PathBuf>,
    /// The settings that attributes have already specified, and that the file does not override.
    pub settled: Vec<Keyword>,
}

/// A supported keyword of an OpenSSH configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keyword {
    /// The host's real name or IP address.
    HostName,
    /// The port of the host's SSH server.
    Port,
    /// The user to log in as.
    User,
    /// A private key file. Every occurrence adds a key.
    IdentityFile,
    /// A flag that restricts the ssh-agent to the keys named by `IdentityFile`.
    IdentitiesOnly,
    /// The jump hosts. Also stands for `ProxyCommand`, which is the alternative way to set the route.
    ProxyJump,
    /// The known_hosts files.
    UserKnownHostsFile,
    /// The name under which the host is looked up in the known_hosts files.
    HostKeyAlias,
}

/// An error in applying an OpenSSH configuration file to a host.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ConfigError(#[from] ErrorKind);

/// The specific problem with a configuration file.
#[derive(Debug, thiserror::Error)]
pub(super) enum ErrorKind {
    #[error("{} cannot be read", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{0}: a quote is not closed")]
    Quote(Location),
    #[error("{0}: the value is not UTF-8; save the file as UTF-8")]
    Encoding(Location),
    #[error("{location}: `{keyword:?}` has no valid value")]
    Value { location: Location, keyword: Keyword },
    #[error(
        "{location}: `{token}` is not supported; the provider expands only `%h`, `%p`, `%r`, `%u`, `%d`, `%n` and `%%`"
    )]
    Token { location: Location, token: String },
    #[error("{location}: the provider cannot evaluate `Match {criterion}`, which sets {keyword:?}")]
    Match { location: Location, criterion: String, keyword: Keyword },
    #[error(
        "{0}: `ProxyCommand` must name a program, and may use only the tokens `%h`, `%p`, `%r`, `%n` and `%%`"
    )]
    ProxyCommand(Location),
    #[error("{0}: `Include` directives form a loop or are nested too deeply")]
    Include(Location),
    #[error("{0}: the `ProxyJump` chain forms a loop or is too long")]
    Jumps(Location),
}

/// A file and a line number, for error messages.
#[derive(Clone, Debug)]
pub(super) struct Location {
    pub(super) file: PathBuf,
    pub(super) line: usize,
}

impl ConfigError {
    /// Returns advice on how to fix the error.
    pub fn hint(&self) -> &'static str {
        match self.0 {
            ErrorKind::ProxyCommand(_) => {
                "Correct the line, or set `proxy_command` in the provider block, which takes precedence over the file."
            }
            ErrorKind::Match { .. } => {
                "Set that keyword for the host in a `Host` block above that line, even to its default, such as `Port 22` or `ProxyJump none`."
            }
            ErrorKind::Jumps(_) => {
                "Add `ProxyJump none` to the `Host` block of the jump host that is reached directly."
            }
            _ => "Correct the file, or set `config_file` to another file.",
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, line {}", self.file.display(), self.line)
    }
}

/// Applies the OpenSSH configuration files of their connections to the target and its bastions. `settled` lists the settings that were
/// given explicitly for this host.
///
/// # Errors
/// Fails if a file cannot be read, or contains an invalid or unsupported setting.
pub fn locate(target: Target, settled: &[Keyword]) -> Result<Target, ConfigError> {
    let connection = Arc::clone(&target.connection);
    if connection.config.is_none()
        && connection.bastions.iter().all(|it| it.connection.config.is_none())
    {
        return Ok(target);
    }
    let Target { address, port, user, host_key, previous_host_key, install_directory, .. } = target;
    let settled = settled.to_vec();
    let (host, mut bastions) =
        hop(&Bastion { address, port, user, host_key, connection, settled }, 0)?;
    bastions.extend(route(&target.connection.bastions, 0)?);
    let connection = Arc::new(Connection { bastions, ..(*host.connection).clone() });
    let Bastion { address, port, user, host_key, .. } = host;
    Ok(Target { address, port, user, host_key, previous_host_key, connection, install_directory })
}

/// Applies each hop's configuration file to that hop. Only the first hop may gain jump hosts from its file, because each later hop is
/// reached through the previous one.
fn route(hops: &[Bastion], depth: usize) -> Result<Vec<Bastion>, ErrorKind> {
    let mut route = Vec::new();
    for it in hops {
        let mut it = it.clone();
        if !route.is_empty() {
            it.settled.push(Keyword::ProxyJump);
        }
        let (hop, before) = hop(&it, depth)?;
        route.extend(before);
        route.push(hop);
    }
    Ok(route)
}

/// Applies the host's configuration file. Returns the resolved host and the jump hosts that the file names for it.
fn hop(host: &Bastion, depth: usize) -> Result<(Bastion, Vec<Bastion>), ErrorKind> {
    let base = &host.connection;
    let Some(file) = &base.config else { return Ok((host.clone(), Vec::new())) };
    let mut settled = [file.settled.as_slice(), &host.settled].concat();
    if base.proxy_command.is_some() {
        settled.push(Keyword::ProxyJump);
    }
    let found = Search::of(file, &host.address, &host.user, settled)?;
    let first = |keyword: Keyword| found.iter().find(|it| it.keyword == keyword);

    let (address, port, user) = (host.address.clone(), host.port, host.user.clone());
    let mut tokens = Tokens { file, host: &host.address, address, port, user };
    if let Some(it) = first(Keyword::HostName) {
        tokens.address = tokens.replace(it, it.value())?;
    }
    if let Some(it) = first(Keyword::Port) {
        tokens.port =
            it.value().parse::<u16>().ok().filter(|it| *it != 0).ok_or_else(|| it.invalid())?;
    }
    if let Some(it) = first(Keyword::User) {
        tokens.user = tokens.replace(it, it.value())?;
    }
    let mut connection = Connection { bastions: Vec::new(), config: None, ..(**base).clone() };
    let is_yes =
        |it: &Setting| ["yes", "true"].iter().any(|yes| it.value().eq_ignore_ascii_case(yes));
    let is_only = first(Keyword::IdentitiesOnly).is_some_and(is_yes);
    match (&mut connection.key, tokens.paths(&found, Keyword::IdentityFile)?) {
        (Key::Identities(it), files) => {
            it.is_only = is_only;
            if let Some(files) = files {
                it.files = files;
            }
        }
        (key, Some(files)) => {
            *key = Key::Identities(Identities { files, is_only, agent: file.agent.clone() });
        }
        (_, None) => (),
    }
    if let Some(mut files) = tokens.paths(&found, Keyword::UserKnownHostsFile)? {
        files.push(SYSTEM_KNOWN_HOSTS.into());
        connection.known_hosts_files = files;
    }
    connection.host_key_alias = first(Keyword::HostKeyAlias).map(|it| it.value().to_owned());
    connection.origin = Some(origin(file, &host.address, &found));

    let mut before = Vec::new();
    if let Some(it) = first(Keyword::ProxyJump).filter(|it| it.is_command) {
        let command = ProxyCommand::in_shell(&file.shell, it.value());
        if !command.is_valid() {
            return Err(ErrorKind::ProxyCommand(it.location.clone()));
        }
        connection.proxy_command = Some(command);
    } else if let Some(it) = first(Keyword::ProxyJump).filter(|it| it.value() != "none") {
        if depth == MAX_JUMPS {
            return Err(ErrorKind::Jumps(it.location.clone()));
        }
        before = route(&jumps(it, &tokens, base)?, depth + 1)?;
    }
    if let Some(command) = &mut connection.proxy_command {
        command.original_host = Some(host.address.clone());
    }
    let Tokens { address, port, user, .. } = tokens;
    let (connection, settled) = (Arc::new(connection), Vec::new());
    let host_key = host.host_key.clone();
    Ok((Bastion { address, port, user, host_key, connection, settled }, before))
}

/// Describes the settings that were taken from the file, for error messages.
fn origin(file: &ConfigFile, host: &str, found: &[Setting]) -> String {
    let path = file.path.display();
    if found.is_empty() {
        return format!("{path} has no settings for {host}");
    }
    let describe = |it: &Setting| {
        // The arguments of a command may hold a secret.
        if it.is_command {
            "ProxyCommand".to_owned()
        } else {
            format!("{:?} {}", it.keyword, it.words.join(" "))
        }
    };
    let settings: Vec<_> = found.iter().map(describe).collect();
    format!("{path} sets for {host}: {}", settings.join(", "))
}

/// Parses the hosts of a `ProxyJump` setting. No attributes describe these hosts, so the file's settings take precedence for them.
fn jumps(
    setting: &Setting,
    tokens: &Tokens<'_>,
    base: &Connection,
) -> Result<Vec<Bastion>, ErrorKind> {
    let config = Some(ConfigFile { settled: Vec::new(), ..tokens.file.clone() });
    let connection = Arc::new(Connection { bastions: Vec::new(), config, ..base.clone() });
    let jump = |text: &str| -> Result<Bastion, ErrorKind> {
        let text = text.trim().trim_start_matches("ssh://").trim_end_matches('/');
        let (user, rest) =
            text.rsplit_once('@').map_or((None, text), |(it, rest)| (Some(it), rest));
        let (address, port) = match rest.rsplit_once(':') {
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                (host, Some(port.parse::<u16>().map_err(|_| setting.invalid())?))
            }
            _ => (rest, None),
        };
        let settled = [port.map(|_| Keyword::Port), user.map(|_| Keyword::User)];
        Ok(Bastion {
            address: address.to_owned(),
            port: port.unwrap_or(PORT),
            user: user.unwrap_or(&base.user).to_owned(),
            host_key: None,
            connection: Arc::clone(&connection),
            settled: settled.into_iter().flatten().collect(),
        })
    };
    tokens.replace(setting, setting.value())?.split(',').map(jump).collect()
}

/// The values for `%` tokens in a setting.
struct Tokens<'a> {
    file: &'a ConfigFile,
    /// The host's name in the Terraform configuration, before `HostName` is applied.
    host: &'a str,
    address: String,
    port: u16,
    user: String,
}

impl Tokens<'_> {
    fn replace(&self, setting: &Setting, text: &str) -> Result<String, ErrorKind> {
        let unknown =
            |token: String| ErrorKind::Token { location: setting.location.clone(), token };
        if text.contains("${") {
            return Err(unknown("${…}".to_owned()));
        }
        let (mut replaced, mut signs) = (String::new(), text.chars());
        while let Some(sign) = signs.next() {
            match (sign, signs.clone().next()) {
                ('%', Some('%')) => replaced.push('%'),
                ('%', Some('h')) => replaced.push_str(&self.address),
                ('%', Some('n')) => replaced.push_str(self.host),
                ('%', Some('p')) => replaced.push_str(&self.port.to_string()),
                ('%', Some('r')) => replaced.push_str(&self.user),
                ('%', Some('u')) => replaced.push_str(&self.file.local_user),
                ('%', Some('d')) => replaced.push_str(&self.file.home.to_string_lossy()),
                ('%', other) => return Err(unknown(['%'].into_iter().chain(other).collect())),
                _ => {
                    replaced.push(sign);
                    continue;
                }
            }
            signs.next();
        }
        Ok(replaced)
    }

    /// Returns the paths that `keyword` names, which may be an empty list, or `None` if the keyword is not set.
    fn paths(
        &self,
        found: &[Setting],
        keyword: Keyword,
    ) -> Result<Option<Vec<PathBuf>>, ErrorKind> {
        let named: Vec<_> = found.iter().filter(|it| it.keyword == keyword).collect();
        let mut paths = Vec::new();
        for setting in &named {
            for word in setting.words.iter().filter(|it| *it != "none") {
                paths.push(self.file.expand(&self.replace(setting, word)?));
            }
        }
        Ok((!named.is_empty()).then_some(paths))
    }
}

impl ConfigFile {
    /// Expands a leading `~` to the home directory.
    fn expand(&self, text: &str) -> PathBuf {
        match text.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => {
                self.home.join(rest.trim_start_matches('/'))
            }
            _ => PathBuf::from(text),
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "writes the files that are read")]
mod tests;
