//! Schema of the provider block. The `artifacts`, `dns` and `object_stores` attributes have their own modules.

use std::collections::BTreeMap;
use std::time::Duration;

use host::InstallDirectory;
use host::ssh::ProxyCommand;
use tfplugin::model;
use tfplugin::model::parse_duration;
use tfplugin::schema::{Check, text};
use tfplugin::value::{Secret, Value};

use super::artifacts::ArtifactsSettings;
use super::dns::DnsSettings;
use super::object_stores::ObjectStoreSettings;
use crate::validation::checks;

model! {
    /// Highly available Kubernetes control planes on existing hosts.
    ///
    /// The provider builds etcd, API servers and load balancers over SSH, and then scales, repairs, upgrades, backs up and restores them.
    /// Most configurations need only [the module](https://github.com/terraform-ha/terraform-provider-ha/blob/main/modules/control-plane/README.md),
    /// which combines the resources below. [Getting started](guides/getting-started.md) builds a first cluster with it.
    ///
    /// Credentials for SSH, DNS and object stores are set in the provider block or in environment variables. Resources take their own
    /// secrets, such as the key of a CA, in write-only arguments whose names end in `_wo`. Neither kind is stored in the state. Any value
    /// may be unknown until apply, such as a key that is created in the same run.
    pub struct Settings {
        /// Default SSH settings, for every host that does not name a connection.
        ssh: Value<ConnectionSettings> = optional(),
        /// Additional SSH settings by name. A host selects an entry with `host.connection`.
        connections: Value<BTreeMap<String, Value<ConnectionSettings>>> = optional(),
        /// Directory for binaries on the hosts, such as `/opt/ha` if `/usr` is read-only. It does not apply to hosts with `transport =
        /// "local"`. A change is refused while services on a host run from the current directory. Default: `/usr/local/lib/ha`.
        install_directory: Value<String> = optional().check(install_directory()),
        /// Download sources of etcd and Kubernetes binaries. Default: the official releases of the projects.
        artifacts: Value<ArtifactsSettings> = optional(),
        /// DNS server that accepts record updates. Set exactly one backend. For a zone on another server, use a provider alias.
        dns: Value<DnsSettings> = optional(),
        /// Object stores for backups and restores, by name. Set exactly one backend in each. Only the hosts connect to them.
        object_stores: Value<BTreeMap<String, Value<ObjectStoreSettings>>> = optional(),
        /// The age identity that decrypts recovery bundles and encrypted snapshots. It is needed only to recover a control plane
        /// whose hosts have no keys, and for a `restore` of an encrypted snapshot. It is never sent to a host. Default: the
        /// environment variable `HA_RECOVERY_IDENTITY`.
        recovery_identity: Value<Secret<String>> = optional().sensitive().check(not_empty()),
    }
}

model! {
    /// SSH login settings. Set at most one of `private_key`, `private_key_file` and `agent`.
    pub struct ConnectionSettings {
        /// SSH user, unless the host specifies another. Default: `root`.
        user: Value<String> = optional().check(checks::user()),
        /// Port of the SSH server, unless the host specifies otherwise. Default: `22`.
        port: Value<u16> = optional().check(checks::port()),
        /// Contents of a private key: Ed25519, ECDSA, or RSA with at least 2048 bits. Default: the environment variable
        /// `HA_SSH_PRIVATE_KEY`, if no other key is configured.
        private_key: Value<Secret<String>> = optional().sensitive().check(private_key()).check(checks::document_size()),
        /// Path of a private key file.
        private_key_file: Value<String> = optional().check(not_empty()),
        /// Authenticates with the keys of an SSH agent. Default: `true` if no other key is configured and `SSH_AUTH_SOCK` is set.
        agent: Value<bool> = optional(),
        /// Public key or fingerprint that selects one key of an SSH agent that holds several.
        agent_key: Value<String> = optional().check(not_empty()),
        /// Passphrase of an encrypted private key.
        passphrase: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Path of an OpenSSH certificate for the key.
        certificate_file: Value<String> = optional().check(not_empty()),
        /// Path of an OpenSSH `known_hosts` file. Default: `~/.ssh/known_hosts`. `/etc/ssh/ssh_known_hosts` is read as well.
        known_hosts_file: Value<String> = optional().check(not_empty()),
        /// Policy for a host whose key is not known: `strict` refuses the host, `accept-new` accepts its key on first use and remembers
        /// it. Default: `strict`.
        host_key_policy: Value<String> = optional().check(one_of(&["strict", "accept-new"])),
        /// Password for `sudo`, on hosts where it requires one. Default: the environment variable `HA_SUDO_PASSWORD`.
        sudo_password: Value<Secret<String>> = optional().sensitive().check(not_empty()),
        /// Jump hosts, in the order in which they are used.
        bastions: Value<Vec<BastionSettings>> = optional(),
        /// Program and arguments whose standard input and output carry the connection to the host, or to the first of `bastions`. It
        /// runs without a shell. `%h` is replaced with the address, `%p` with the port, `%r` with the user, `%n` with the address before
        /// `config_file` is applied, and `%%` with `%`. The arguments are saved for `status` and `support`, so pass secrets in
        /// environment variables. Default: the `ProxyCommand` in `config_file`, otherwise a TCP connection.
        proxy_command: Value<Vec<String>> = optional().check(proxy_command()),
        /// Path of an OpenSSH configuration file, such as `~/.ssh/config`. It supplies the settings that neither this connection nor the
        /// host specifies, including a `ProxyCommand` to run. Default: no file is read.
        config_file: Value<String> = optional().check(not_empty()),
        /// Time limit for connecting and logging in. Default: `10s`. A check of an existing host waits only 35 % of it, but at least
        /// 3.5 seconds, for the TCP connection; the provider then keeps trying in the background.
        connect_timeout: Value<Duration> = optional().check(min_connect_timeout()),
        /// Maximum time that a create or an update waits for a host that is still booting. Default: `5m`.
        boot_wait: Value<Duration> = optional(),
    }
}

model! {
    /// A jump host through which other hosts are reached.
    pub struct BastionSettings {
        /// Host name or IP address of the bastion.
        address: Value<String> = required().check(checks::address()),
        /// SSH port of the bastion. Default: the port of its connection.
        port: Value<u16> = optional().check(checks::port()),
        /// SSH user on the bastion. Default: the user of its connection.
        user: Value<String> = optional().check(checks::user()),
        /// Public host key of the bastion, such as `ssh-ed25519 AAAA…`. It takes precedence over `known_hosts` files.
        host_key: Value<String> = optional().check(checks::host_key()),
        /// Entry of `connections` with the SSH settings for the bastion. Default: the connection that lists the bastion.
        connection: Value<String> = optional().check(not_empty()),
    }
}

fn install_directory() -> Check {
    text("an absolute path of letters, digits, `-`, `_` and `.`, without `..`", |it| {
        InstallDirectory::parse(it).is_some()
    })
}

fn proxy_command() -> Check {
    let wanted =
        "a program and its arguments, with no tokens other than `%h`, `%p`, `%r`, `%n` and `%%`";
    Check::new(wanted, |value| {
        let words = value.items().unwrap_or_default().iter();
        let words = words.map(|it| it.as_str().unwrap_or_default().to_owned());
        ProxyCommand::new(words.collect()).is_valid()
    })
}

/// Requires the contents of a key, so that a file name given by mistake is rejected during validation.
fn private_key() -> Check {
    text("the text of a private key, which begins with `-----BEGIN`", |it| {
        it.contains("-----BEGIN ") || it.contains("PuTTY-User-Key-File-")
    })
}

/// Requires more than 10 ms, because no SSH key exchange and login completes faster.
fn min_connect_timeout() -> Check {
    text("longer than `10ms`, such as `10s`", |value| {
        parse_duration(value).is_ok_and(|it| Duration::from_millis(10) < it)
    })
}

/// Rejects a zero duration. Text that is not a duration passes here and is reported when the model is decoded.
pub(super) fn not_zero() -> Check {
    text("longer than `0s`", |it| parse_duration(it) != Ok(Duration::ZERO))
}
