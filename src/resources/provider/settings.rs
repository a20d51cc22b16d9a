//! The provider block as it is written, but for the parts that have a file of their own.

use std::collections::BTreeMap;
use std::time::Duration;

use host::InstallDirectory;
use tfplugin::model;
use tfplugin::model::parse_duration;
use tfplugin::schema::{Check, text};
use tfplugin::value::{Secret, Value};

use super::artifacts::ArtifactsSettings;
use super::dns::DnsSettings;
use super::object_stores::ObjectStoreSettings;
use crate::resources::checks;

model! {
    /// Highly available Kubernetes control planes on hosts that exist already.
    ///
    /// Secrets are set here, or by environment variables, and nowhere else: resources choose them by name. Every value may be
    /// known only after apply, such as a key that is made in the same run.
    pub struct Settings {
        /// How to log in by SSH at every host that names no connection.
        ssh: Value<ConnectionSettings> = optional(),
        /// Other ways to log in, chosen by `host.connection`.
        connections: Value<BTreeMap<String, Value<ConnectionSettings>>> = optional(),
        /// Directory of hosts for binaries, such as `/opt/ha` where `/usr` is read-only. Not for hosts with `transport = "local"`.
        /// A host keeps the one that it has: another one is refused while services run from it. Default: `/usr/local/lib/ha`.
        install_directory: Value<String> = optional().check(install_directory()),
        /// Source of etcd and Kubernetes binaries. Default: the releases of the projects.
        artifacts: Value<ArtifactsSettings> = optional(),
        /// The server that takes updates of DNS records, exactly one backend. For the server of another zone use an alias of
        /// the provider.
        dns: Value<DnsSettings> = optional(),
        /// Where backups go and restores come from, exactly one kind each. Only hosts speak to them.
        object_stores: Value<BTreeMap<String, Value<ObjectStoreSettings>>> = optional(),
        /// Age identity that opens a recovery bundle; needed only while `recover_from` is used. Default: the environment variable
        /// `HA_RECOVERY_IDENTITY`.
        recovery_identity: Value<Secret<String>> = optional().sensitive().check(not_empty()),
    }
}

model! {
    /// How to log in by SSH. At most one of `private_key`, `private_key_file` and `agent`.
    pub struct ConnectionSettings {
        /// Who logs in, unless the host specifies otherwise. Default: `root`.
        user: Value<String> = optional().check(checks::user()),
        /// Port of the SSH server, unless the host specifies otherwise. Default: `22`.
        port: Value<u16> = optional().check(checks::port()),
        /// Text of a private key: Ed25519, ECDSA, or RSA with at least 2048 bits. The environment variable `HA_SSH_PRIVATE_KEY`
        /// when no key is chosen.
        private_key: Value<Secret<String>> = optional().sensitive().check(private_key()).check(checks::document_size()),
        /// File with a private key.
        private_key_file: Value<String> = optional().check(not_empty()),
        /// Whether the keys of an SSH agent are used. `true` when no key is chosen and `SSH_AUTH_SOCK` is set.
        agent: Value<bool> = optional(),
        /// Which key of the agent, by its public key or fingerprint, when it holds many.
        agent_key: Value<String> = optional().check(not_empty()),
        /// Opens an encrypted private key.
        passphrase: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// OpenSSH certificate for the key.
        certificate_file: Value<String> = optional().check(not_empty()),
        /// Keys of hosts, as OpenSSH keeps them. Default: `~/.ssh/known_hosts`. `/etc/ssh/ssh_known_hosts` is read as well.
        known_hosts_file: Value<String> = optional().check(not_empty()),
        /// What to do about a host without a known key: `strict` refuses it, `accept-new` accepts its key once and remembers it.
        /// Default: `strict`.
        host_key_policy: Value<String> = optional().check(one_of(&["strict", "accept-new"])),
        /// Password for `sudo`, where it asks for one. Default: the environment variable `HA_SUDO_PASSWORD`.
        sudo_password: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Jump hosts, in the order in which they are used.
        bastions: Value<Vec<BastionSettings>> = optional(),
        /// Configuration file of OpenSSH, such as `~/.ssh/config`, for what neither this object nor the host specifies. Default: none
        /// is read.
        config_file: Value<String> = optional().check(not_empty()),
        /// Time limit for connecting and logging in. Default: `10s`.
        connect_timeout: Value<Duration> = optional().check(connects()),
        /// How long a create or an update waits for a host that is still starting. Default: `5m`.
        boot_wait: Value<Duration> = optional(),
    }
}

model! {
    /// A host on the way to others.
    pub struct BastionSettings {
        /// A name or an IP address.
        address: Value<String> = required().check(checks::address()),
        /// Port of its SSH server. Default: that of its connection.
        port: Value<u16> = optional().check(checks::port()),
        /// Who logs in there. Default: the user of its connection.
        user: Value<String> = optional().check(checks::user()),
        /// Its public key, like `ssh-ed25519 AAAA…`. It takes precedence over known hosts.
        host_key: Value<String> = optional().check(checks::host_key()),
        /// Name in `connections` with the settings for the bastion. Default: the connection that lists it.
        connection: Value<String> = optional().check(not_empty()),
    }
}

fn install_directory() -> Check {
    text("an absolute path of letters, digits, `-`, `_` and `.`, without `..`", |it| {
        InstallDirectory::parse(it).is_some()
    })
}

/// The user that mistakes it for the name of a file gets an error at once.
fn private_key() -> Check {
    text("the text of a private key, which begins with `-----BEGIN`", |it| {
        it.contains("-----BEGIN ") || it.contains("PuTTY-User-Key-File-")
    })
}

/// No session with its keys and its user comes about sooner.
fn connects() -> Check {
    text("longer than `10ms`, such as `10s`", |it| {
        parse_duration(it).is_ok_and(|it| Duration::from_millis(10) < it)
    })
}

/// What is no duration at all is reported when the model is read.
pub(super) fn not_zero() -> Check {
    text("longer than `0s`", |it| parse_duration(it) != Ok(Duration::ZERO))
}
