//! A host by SSH: connect, verify, log in, place the agent, start it, and hand over its standard input and output.
//!
//! Reading order: `session` goes from hop to hop; at each, `wire` carries the bytes, `host_key` judges who answers by
//! what `known_hosts` reports, and `authenticate` logs in, with a
//! `private_key` that was read; for an `rsa` one we sign. At the end `start` runs the `script` that places and starts the
//! agent, and `stdio` is what remains of it all. `error` lists what can go wrong.
//!
//! Before that, [`locate`] asks the configuration file of OpenSSH that a connection may have.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use secrecy::SecretString;

use super::{Binaries, ConnectError, InstallDirectory, Stream};

mod address;
mod authenticate;
mod config;
mod error;
mod host_key;
mod known_hosts;
#[cfg(any(test, feature = "testing"))]
pub mod messages;
mod private_key;
mod rsa;
mod script;
mod session;
mod start;
mod stdio;
mod text;
mod wire;

pub use self::config::{ConfigError, ConfigFile, Keyword, locate};

/// Keys of hosts that the administrator of this machine knows.
pub const SYSTEM_KNOWN_HOSTS: &str = "/etc/ssh/ssh_known_hosts";

/// How to log in, as the provider's configuration sets it once for many hosts.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The user where a host or bastion names none.
    pub user: String,
    /// The port where a host or bastion names none.
    pub port: u16,
    /// What proves who we are.
    pub key: Key,
    /// Opens an encrypted key.
    pub passphrase: Option<SecretString>,
    /// An OpenSSH certificate for the key.
    pub certificate_file: Option<PathBuf>,
    /// Keys of hosts, of all these files; new ones belong into the first. A file that is not there knows none.
    pub known_hosts_files: Vec<PathBuf>,
    /// What those files call the host, where that is not its address.
    pub host_key_alias: Option<String>,
    /// What becomes of hosts without an entry there.
    pub host_key_policy: HostKeyPolicy,
    /// What sudo asks for, where it asks.
    pub sudo_password: Option<SecretString>,
    /// Hosts on the way, in the order of the way. Those of a bastion's own connection are not used.
    pub bastions: Vec<Bastion>,
    /// For each hop: to connect, verify and log in.
    pub connect_timeout: Duration,
    /// How long a create or an update waits for a host that may be starting.
    pub boot_wait: Duration,
    /// Reports what this leaves open, once [`locate`] has asked it.
    pub config: Option<ConfigFile>,
    /// What [`locate`] has taken from there, for texts.
    pub origin: Option<String>,
}

/// A private key, or who has it.
#[derive(Clone, Debug)]
pub enum Key {
    /// In the formats of OpenSSH, PEM and PuTTY.
    Text(SecretString),
    /// The same in a file.
    File(PathBuf),
    /// An ssh-agent signs.
    Agent {
        /// Its socket.
        socket: PathBuf,
        /// The one key to use: a public key, or a fingerprint as `ssh-add -l` prints it. None: all, one by one.
        key: Option<String>,
    },
    /// Several, as ssh has them.
    Identities(Identities),
}

/// Keys to try one by one, as ssh does.
#[derive(Clone, Debug)]
pub struct Identities {
    /// Those that are there, by the agent where they cannot be opened.
    pub files: Vec<PathBuf>,
    /// The socket of an ssh-agent. It may have more keys.
    pub agent: Option<PathBuf>,
    /// Whether those are left alone.
    pub is_only: bool,
}

/// What becomes of a host of which no key is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostKeyPolicy {
    /// It is refused.
    Strict,
    /// Its key is accepted. The caller pins it.
    AcceptNew,
}

/// A host on the way.
#[derive(Clone, Debug)]
pub struct Bastion {
    /// A name or an IP address.
    pub address: String,
    /// Its SSH port.
    pub port: u16,
    /// Who logs in.
    pub user: String,
    /// The one key that it may show, `ssh-ed25519 AAAA…`.
    pub host_key: Option<String>,
    /// How to log in.
    pub connection: Arc<Connection>,
    /// What was reported of this host itself, and is not for a configuration file to specify.
    pub settled: Vec<Keyword>,
}

/// The host itself.
#[derive(Clone, Debug)]
pub struct Target {
    /// A name or an IP address.
    pub address: String,
    /// Its SSH port.
    pub port: u16,
    /// Who logs in: root, or a user with sudo.
    pub user: String,
    /// The one key that it may show, `ssh-ed25519 AAAA…`.
    pub host_key: Option<String>,
    /// How to log in, and by which way.
    pub connection: Arc<Connection>,
    /// Where it keeps binaries, and the agent among them.
    pub install_directory: InstallDirectory,
}

/// A running agent.
pub struct Opened {
    /// Its input and output, from the first byte behind its first line. The agent and the session end when this is
    /// dropped. An error of reading reports how the agent or the session ended, and what was on stderr.
    pub stream: Box<dyn Stream>,
    /// The key that the host has proved to have, `ssh-ed25519 AAAA…`: what to pin.
    pub host_key: String,
    /// The same of the bastions, in the order of the way.
    pub bastion_host_keys: Vec<String>,
}

/// Connects, verifies, logs in, places the agent if it is not there, and starts it, as root or with sudo.
///
/// # Errors
/// Whatever can go wrong, with the hop that it went wrong at. No text holds a secret.
pub async fn open(target: &Target, agents: &Binaries) -> Result<Opened, ConnectError> {
    let transport = session::Route::to(target)?;
    let (session, bastion_host_keys) = transport.go().await?;
    let host_key = session.host_key.clone();
    let password = target.connection.sudo_password.as_ref();
    let directory = &target.install_directory;
    let started = start::start(session, &target.user, password, (agents, directory)).await;
    let stdio = started.map_err(|it| transport.failed(it))?;
    Ok(Opened { stream: Box::new(stdio), host_key, bastion_host_keys })
}
