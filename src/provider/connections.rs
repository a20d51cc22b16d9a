//! SSH connections, resolved from the `ssh` and `connections` attributes of the provider block.

use std::collections::BTreeMap;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use host::ssh::{
    Bastion, Connection, HostKeyPolicy, Key, Keyword, ProxyCommand, SYSTEM_KNOWN_HOSTS, Target,
};
use secrecy::SecretString;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use super::config_file::{TargetCache, config_file, identities};
use super::reader::{Environment, ObjectReader, check_name};
use super::settings::{BastionSettings, ConnectionSettings, Settings};
use super::unresolved::{Named, Unknown, Unresolved};
use crate::validation::checks::parse_host_key;

/// The default SSH connection and the named connections.
#[derive(Debug)]
pub(super) struct Connections {
    default: Result<Arc<Connection>, Unresolved>,
    named: Named<Connection>,
    located: TargetCache,
}

impl Connections {
    pub(super) fn read(
        settings: &Settings,
        environment: Environment<'_>,
        reported: &mut Diagnostics,
    ) -> Self {
        let none = BTreeMap::new();
        let mut reader = ConnectionsReader {
            settings: settings.connections.known().unwrap_or(&none),
            is_map_unknown: settings.connections.is_unknown(),
            environment,
            done: BTreeMap::new(),
            in_progress: Vec::new(),
            reported,
        };
        for name in reader.settings.keys() {
            let at = Path::root(CONNECTIONS).key(name);
            check_name("connection", name, &at, reader.reported);
            reader.entry(name);
        }
        let at = Path::root("ssh");
        let default = match &settings.ssh {
            Value::Unknown => Err(Unresolved::Unknown(Unknown::Provider(at))),
            Value::Known(ssh) => reader.connection(ssh, &at),
            // Local hosts need no connection, so errors of an omitted `ssh` are reported only when a host uses it.
            Value::Null => {
                let written = reader.reported.clone();
                let default = reader.connection(&ConnectionSettings::default(), &at);
                *reader.reported = written;
                default
            }
        };
        let ConnectionsReader { done: entries, is_map_unknown, .. } = reader;
        let named = Named { attribute: CONNECTIONS, entries, is_map_unknown };
        Self { default, named, located: TargetCache::default() }
    }

    /// Returns the connection `name`, or the default connection for `None`. Errors point at the attribute `referenced_at`.
    pub(super) fn get(
        &self,
        name: Option<&str>,
        referenced_at: &Path,
    ) -> Result<Arc<Connection>, Unresolved> {
        let found = match name {
            Some(name) => self.named.get(name, referenced_at),
            None => self.default.clone(),
        };
        found.map_err(|unresolved| match unresolved {
            // The error's own path is in the provider block, so it would be meaningless for a resource.
            Unresolved::Invalid(error) => Unresolved::Invalid(error.at(referenced_at.clone())),
            unknown @ Unresolved::Unknown(_) => unknown,
        })
    }

    /// Applies the OpenSSH configuration file of the host's connection to `host`.
    pub(super) fn locate(
        &self,
        host: Target,
        settled: &[Keyword],
        referenced_at: &Path,
    ) -> Result<Target, Unresolved> {
        self.located.get(host, settled, referenced_at)
    }
}

const CONNECTIONS: &str = "connections";
const PORT: u16 = 22;
const KNOWN_HOSTS: &str = "~/.ssh/known_hosts";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const BOOT_WAIT: Duration = Duration::from_mins(5);

/// Reader of all connections. It is recursive, because a bastion of one connection can refer to another connection.
struct ConnectionsReader<'a> {
    settings: &'a BTreeMap<String, Value<ConnectionSettings>>,
    is_map_unknown: bool,
    environment: Environment<'a>,
    done: BTreeMap<String, Result<Arc<Connection>, Unresolved>>,
    /// Stack of the connections being read. Each was reached through a bastion of the previous one.
    in_progress: Vec<String>,
    reported: &'a mut Diagnostics,
}

impl ConnectionsReader<'_> {
    /// Reads the connection `name` unless it was already read. A null connection counts as undefined.
    fn entry(&mut self, name: &str) {
        if self.done.contains_key(name) {
            return;
        }
        let at = Path::root(CONNECTIONS).key(name);
        let read = match self.settings.get(name) {
            None | Some(Value::Null) => return,
            Some(Value::Unknown) => Err(Unresolved::Unknown(Unknown::Provider(at))),
            Some(Value::Known(settings)) => {
                self.in_progress.push(name.to_owned());
                let read = self.connection(settings, &at);
                self.in_progress.pop();
                read
            }
        };
        self.done.insert(name.to_owned(), read);
    }

    fn connection(
        &mut self,
        settings: &ConnectionSettings,
        at: &Path,
    ) -> Result<Arc<Connection>, Unresolved> {
        let mut reader = ObjectReader::new(at.clone(), self.environment);
        let file = reader.path("config_file", &settings.config_file);
        let home = file.as_ref().and_then(|_| reader.expand("config_file", "~"));
        let key = key(settings, home.as_deref(), &mut reader);
        let config = file
            .zip(home)
            .map(|(path, home)| config_file(settings, key.as_ref().ok(), path, home, &reader));
        let known_hosts = reader.known("known_hosts_file", &settings.known_hosts_file);
        let known_hosts = known_hosts.as_deref().unwrap_or(KNOWN_HOSTS);
        let known_hosts_file = reader.expand("known_hosts_file", known_hosts).unwrap_or_default();
        let policy = reader.known("host_key_policy", &settings.host_key_policy);
        let user = reader.known("user", &settings.user).unwrap_or_else(|| "root".to_owned());
        let host_key_policy = match policy.as_deref() {
            Some("accept-new") => HostKeyPolicy::AcceptNew,
            _ => HostKeyPolicy::Strict,
        };
        let port = reader.known("port", &settings.port).unwrap_or(PORT);
        let passphrase = reader.known("passphrase", &settings.passphrase).map(|it| secret(&it));
        let certificate_file = reader.path("certificate_file", &settings.certificate_file);
        let sudo_password = &settings.sudo_password;
        let sudo_password = reader.secret("sudo_password", sudo_password, "HA_SUDO_PASSWORD");
        let sudo_password = sudo_password.map(|it| secret(&it));
        let connect_timeout = reader.known("connect_timeout", &settings.connect_timeout);
        let boot_wait = reader.known("boot_wait", &settings.boot_wait).unwrap_or(BOOT_WAIT);
        let proxy_command = reader.known("proxy_command", &settings.proxy_command);
        let direct = key.map(|key| Connection {
            user,
            port,
            key,
            passphrase,
            certificate_file,
            known_hosts_files: vec![known_hosts_file, PathBuf::from(SYSTEM_KNOWN_HOSTS)],
            host_key_alias: None,
            host_key_policy,
            sudo_password,
            bastions: Vec::new(),
            proxy_command: proxy_command.map(ProxyCommand::new),
            connect_timeout: connect_timeout.unwrap_or(CONNECT_TIMEOUT),
            boot_wait,
            config,
            origin: None,
        });
        let bastions = reader.known("bastions", &settings.bastions).unwrap_or_default();
        let hops = bastions.iter().enumerate().map(|(index, it)| {
            let at = at.attribute("bastions").index(index);
            self.bastion(it, at, direct.as_ref())
        });
        let hops: Vec<_> = hops.collect();
        let mut bastions: Vec<Bastion> =
            hops.into_iter().filter_map(|it| reader.require(it)).collect();
        reader.finish(self.reported)?;
        direct.map(|mut it| {
            if let Some(config) = it.config.as_mut().filter(|_| settings.bastions.is_known()) {
                config.settled.push(Keyword::ProxyJump);
            }
            // The command reaches the first bastion, unless the connection that the bastion names has its own command.
            if let (Some(command), Some(first)) = (&it.proxy_command, bastions.first_mut()) {
                Arc::make_mut(&mut first.connection)
                    .proxy_command
                    .get_or_insert_with(|| command.clone());
            }
            Arc::new(Connection { bastions, ..it })
        })
    }

    /// Reads a bastion. If it names no connection, it uses `enclosing`, the connection that lists it.
    fn bastion(
        &mut self,
        settings: &BastionSettings,
        at: Path,
        enclosing: Result<&Connection, &Unresolved>,
    ) -> Result<Bastion, Unresolved> {
        let mut reader = ObjectReader::new(at, self.environment);
        let address = reader.known("address", &settings.address).unwrap_or_default();
        let port = reader.known("port", &settings.port);
        let user = reader.known("user", &settings.user);
        let host_key = reader.known("host_key", &settings.host_key);
        let host_key = host_key.as_deref().and_then(parse_host_key);
        let connection = match reader.known("connection", &settings.connection) {
            Some(name) => self.bastion_connection(&name, &mut reader),
            None => enclosing.cloned().map(Arc::new).map_err(Clone::clone),
        };
        reader.finish(self.reported)?;
        let connection = connection?;
        let settled = [port.map(|_| Keyword::Port), user.as_ref().map(|_| Keyword::User)];
        let settled = settled.into_iter().flatten().collect();
        let port = port.unwrap_or(connection.port);
        let user = user.unwrap_or_else(|| connection.user.clone());
        Ok(Bastion { address, port, user, host_key, connection, settled })
    }

    /// Resolves the connection that a bastion names, and detects loops.
    fn bastion_connection(
        &mut self,
        name: &str,
        reader: &mut ObjectReader<'_>,
    ) -> Result<Arc<Connection>, Unresolved> {
        if let Some(first) = self.in_progress.iter().position(|it| it == name) {
            let cycle = [&self.in_progress[first..], &[name.to_owned()]].concat().join(" → ");
            let detail = format!("The connection can only be reached through itself: {cycle}.");
            let error = Diagnostic::error("Bastions form a loop", detail)
                .hint("Give this bastion a connection without bastions.");
            return Err(reader.error("connection", error));
        }
        self.entry(name);
        if let Some(read) = self.done.get(name) {
            return read.clone();
        }
        if self.is_map_unknown {
            return Err(Unresolved::Unknown(Unknown::Provider(Path::root(CONNECTIONS))));
        }
        let missing = Path::root(CONNECTIONS).key(name);
        let error = Diagnostic::error(
            "A bastion refers to an unknown connection",
            format!("The provider block has no `{missing}`."),
        );
        Err(reader.error(
            "connection",
            error.hint("Add that connection, or set `connection` to an existing one."),
        ))
    }
}

/// Converts a secret to the type that the `host` crate uses.
fn secret(secret: &Secret<String>) -> SecretString {
    secret.expose().as_str().into()
}

/// Returns the configured key, or else the key that the environment provides. If `home` is given, the fallback is OpenSSH's default
/// identities.
fn key(
    settings: &ConnectionSettings,
    home: Option<&FilePath>,
    reader: &mut ObjectReader<'_>,
) -> Result<Key, Unresolved> {
    let text = reader.known("private_key", &settings.private_key);
    let file = reader.path("private_key_file", &settings.private_key_file);
    let agent = reader.known("agent", &settings.agent);
    let agent_key = reader.known("agent_key", &settings.agent_key);
    let written = [
        ("private_key", settings.private_key.is_known()),
        ("private_key_file", settings.private_key_file.is_known()),
        ("agent", agent == Some(true)),
    ];
    let mut written = written.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name);
    let chosen = written.next();
    if let (Some(first), Some(second)) = (chosen, written.next()) {
        let detail = format!("`{first}` and `{second}` are both set.");
        let error = Diagnostic::error("A connection has more than one SSH key", detail);
        return Err(reader.error(second, error.hint("Remove one of them.")));
    }
    if agent_key.is_some() && (agent == Some(false) || chosen.is_some_and(|it| it != "agent")) {
        let detail =
            "`agent_key` selects a key of an SSH agent, but this connection uses no agent.";
        let error = Diagnostic::error("`agent_key` is set without an SSH agent", detail);
        return Err(
            reader.error("agent_key", error.hint("Remove `agent_key`, or set `agent = true`."))
        );
    }
    if settings.passphrase.is_known() && agent == Some(true) {
        let detail = "The keys in an SSH agent are already decrypted, so they need no passphrase.";
        let error = Diagnostic::error("`passphrase` conflicts with `agent`", detail);
        return Err(reader.error("passphrase", error.hint("Remove `passphrase`.")));
    }
    if let Some(unresolved) = reader.unresolved() {
        return Err(unresolved);
    }
    if let Some(key) = text.map(|it| Key::Text(secret(&it))).or(file.map(Key::File)) {
        return Ok(key);
    }
    let is_agent_wanted = agent == Some(true) || agent_key.is_some();
    if !is_agent_wanted && let Some(text) = reader.variable("HA_SSH_PRIVATE_KEY") {
        return Ok(Key::Text(text.into()));
    }
    if let Some(home) = home.filter(|_| !is_agent_wanted) {
        return Ok(Key::Identities(identities(settings, home, reader)));
    }
    match reader.variable("SSH_AUTH_SOCK") {
        Some(socket) if agent != Some(false) => {
            Ok(Key::Agent { socket: socket.into(), key: agent_key })
        }
        _ if is_agent_wanted => {
            let detail = "The connection needs an SSH agent, but SSH_AUTH_SOCK is not set.";
            let error = Diagnostic::error("No SSH agent was found", detail)
                .hint("Start an SSH agent, or set `private_key_file`.");
            Err(reader.error("agent", error))
        }
        _ => {
            let at = reader.at().clone();
            let error = Diagnostic::error(
                format!("`{at}` of the provider block has no SSH key"),
                "The connection sets no key, and the environment provides none through HA_SSH_PRIVATE_KEY or SSH_AUTH_SOCK.",
            )
            .hint("Set `private_key_file`, `private_key` or `agent`, or one of these environment variables.");
            Err(reader.error_at(at, error))
        }
    }
}
