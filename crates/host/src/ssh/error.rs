//! Errors of connecting to an agent over SSH, and their classification for retries.

use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use russh::ChannelOpenFailure;
use russh::keys::ssh_key;

use super::address::AddressError;
use super::host_key::HostKeyError;
use crate::hello::Noisy;
use crate::{Cause, ConnectError, HostError};

/// An SSH error together with the hop at which it occurred.
#[derive(Clone, Debug)]
pub(super) struct At {
    /// `ops@10.0.0.1`, or `bastion ops@jump:2222`.
    pub(super) hop: String,
    pub(super) error: Arc<SshError>,
}

/// A failure at one hop. Text from the host is truncated, stripped of control characters, and formatted with `printed`.
#[derive(Debug, thiserror::Error)]
pub(super) enum SshError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("the known_hosts file {} cannot be read", path.display())]
    KnownHosts { path: PathBuf, source: io::Error },

    #[error("the private key {} cannot be read", path.display())]
    KeyFile { path: PathBuf, source: io::Error },
    #[error("the private key cannot be parsed")]
    Key(#[source] russh::keys::Error),
    #[error("the private key is encrypted: set `passphrase`")]
    NoPassphrase,
    #[error("the private key cannot be decrypted with this `passphrase`")]
    Passphrase(#[source] russh::keys::Error),
    #[error(
        "the private key is {what}, which the provider does not support: convert it with `{command}`"
    )]
    KeyFormat { what: String, command: String },
    #[error(
        "a public key was given instead of a private key: the private key's file usually has the same name without `.pub`"
    )]
    PublicKey,
    #[error(
        "the private key is stored on a FIDO security key: add it to an ssh-agent with `ssh-add`, and set `agent = true`"
    )]
    HardwareKey,
    #[error(
        "the RSA key has {bits} bits, but at least 2048 are required: generate a new key with `ssh-keygen -t ed25519`"
    )]
    ShortRsaKey { bits: u64 },
    #[error("the certificate {} cannot be read", path.display())]
    Certificate { path: PathBuf, source: ssh_key::Error },
    #[error("the certificate {} does not match the private key", path.display())]
    OtherCertificate { path: PathBuf },
    #[error("the ssh-agent at {} cannot be reached", socket.display())]
    AgentSocket { socket: PathBuf, source: io::Error },
    #[error("the request to the ssh-agent failed")]
    Agent(#[source] russh::keys::Error),
    #[error(
        "there is no key to log in with: neither an `IdentityFile` nor an ssh-agent was found. Set `private_key_file`"
    )]
    NoIdentity,
    #[error("`agent_key` is neither a public key nor a fingerprint `SHA256:…`")]
    AgentKey,
    #[error("the ssh-agent holds no usable key: list its keys with `ssh-add -l`")]
    AgentEmpty,

    #[error(
        "the proxy command may use only the tokens `%h`, `%p`, `%r` and `%n`: write `%%` for a percent sign"
    )]
    ProxyToken,
    #[error(
        "{value:?} cannot be passed to the proxy command: use only letters, digits and `._-@:%`, and do not begin with `-`"
    )]
    ProxyValue { value: String },
    #[error(
        "`{program}` cannot be started for the proxy command: install it on the machine that runs Terraform, or correct its path"
    )]
    ProxyStart { program: String, source: io::Error },
    #[error("the proxy command `{program}` ended{status}{}", printed(text))]
    ProxyEnded { program: String, status: Status, text: String },
    #[error(
        "the SSH login through the proxy command `{program}` timed out after {limit:?}. Check that the command works without a \
         prompt, or raise `connect_timeout`{}",
        printed(text)
    )]
    ProxyTimedOut { program: String, limit: Duration, text: String },

    #[error("the host does not answer")]
    Dial(#[source] io::Error),
    #[error("the SSH login timed out after {limit:?}")]
    TimedOut { limit: Duration },
    #[error("the bastion cannot reach this host ({0:?})")]
    Behind(ChannelOpenFailure),
    #[error(
        "the bastion does not allow TCP forwarding (see AllowTcpForwarding in its sshd_config)"
    )]
    NoForwarding,
    #[error("SSH failed")]
    Ssh(#[from] russh::Error),
    #[error(transparent)]
    HostKey(#[from] HostKeyError),
    #[error(
        "the host has no host key of a supported type (it offers: {theirs}). Run `ssh-keygen -A` on it and \
         restart its sshd: that adds an Ed25519 and an ECDSA key"
    )]
    HostKeyKind { theirs: String },
    #[error(
        "the provider supports none of the host's `{setting}` (it offers: {theirs}). Add {suggestion} to that setting of its sshd"
    )]
    Algorithm { setting: &'static str, suggestion: &'static str, theirs: String },
    #[error("the host closed the connection during login{}", printed(text))]
    Closed { text: String },
    #[error(
        "sshd is temporarily refusing connections from this machine{}. After a few failed logins it blocks an address for up to 10 \
         minutes (PerSourcePenalties, OpenSSH 9.8 and newer); it also limits concurrent logins (MaxStartups). Correct the \
         user or key, wait, and apply again; PerSourcePenaltyExemptList in its sshd_config exempts an address",
        printed(text)
    )]
    ShutOut { text: String },
    #[error("the host rejected the login and disconnected{}", printed(text))]
    Disconnected { text: String },
    #[error("the key is not accepted for this user (the host offers: {offers}){}", printed(text))]
    Denied { offers: String, text: String },
    #[error("the host accepts the key but requires further authentication: {wants}")]
    Partial { wants: String },

    #[error("the random number generator of this machine failed")]
    NoRandomness,
    #[error("the agent binary {} cannot be read", path.display())]
    Binary { path: PathBuf, source: io::Error },
    #[error("the host does not allow this user to run commands over SSH")]
    NoExec,
    #[error(
        "the command that starts the agent gave no response within {limit:?}. A login script (such as `.bashrc`) that reads \
         standard input can cause this{}",
        printed(text)
    )]
    Mute { limit: Duration, text: String },
    #[error(
        "sudo did not start the command within {limit:?}: it is prompting for something other than `sudo_password`, or the host \
         cannot resolve its own name{}",
        printed(text)
    )]
    SudoMute { limit: Duration, text: String },
    #[error("a login script prints too much output")]
    Noisy(#[from] Noisy),
    #[error(
        "the user's shell exited{status} before it ran the provider's command{}",
        printed(text)
    )]
    Shell { status: Status, text: String },
    #[error(
        "sudo exited{status}: allow the user to run `sudo` without a password, or set `sudo_password`. A command reads the password only from HA_SUDO_PASSWORD{}",
        printed(text)
    )]
    Sudo { status: Status, text: String },
    #[error(
        "sudo requires a terminal, which the provider does not use: add the line `Defaults:{user} !requiretty` to sudoers with \
         `visudo`"
    )]
    SudoTerminal { user: String },
    #[error("sudo does not accept `sudo_password`")]
    SudoPassword,
    #[error("the provider includes no agent for the architecture `{machine}`")]
    Machine { machine: String },
    #[error("the agent cannot be installed: {what}{}", printed(text))]
    Install { what: &'static str, text: String },
    #[error("installing the agent timed out after {limit:?}{}", printed(text))]
    InstallSlow { limit: Duration, text: String },
    #[error("the agent exited{status} during startup{}", printed(text))]
    Ended { status: Status, text: String },
    #[error("the connection was lost while starting the agent: {cause}{}", printed(text))]
    Lost { cause: String, text: String },
}

/// The exit status of a command, for error messages. Displays as nothing if the host reported no status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Unreported,
    Exit(u32),
    Signal(String),
}

/// The exit status with which sshd, without PAM, ends a session while `/etc/nologin` exists (`do_nologin` in session.c).
const NO_LOGIN: Status = Status::Exit(254);

impl SshError {
    /// Creates the error for an unsupported key format. `FILE` in the conversion `command` stands for the key's path.
    pub(super) fn key_format(what: impl Into<String>, command: &str) -> Self {
        Self::KeyFormat { what: what.into(), command: command.to_owned() }
    }

    /// Creates the error for a sudo that has exited after printing `text`.
    pub(super) fn sudo(user: &str, status: Status, text: String) -> Self {
        // Translations of "you must have a tty to run sudo" keep the word "tty". The message that mentions askpass is about a password.
        let mut words = text.split(|it: char| !it.is_ascii_alphanumeric());
        if words.any(|it| it.eq_ignore_ascii_case("tty")) && !text.contains("askpass") {
            return Self::SudoTerminal { user: user.to_owned() };
        }
        Self::Sudo { status, text }
    }

    /// Replaces `FILE` in a conversion command with `path`, quoted for a shell. Returns other errors unchanged.
    pub(super) fn of_file(self, path: &Path) -> Self {
        let (what, command) = match self {
            Self::KeyFormat { what, command } => (what, command),
            other => return other,
        };
        let path = path.display().to_string();
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "/._-+@".contains(it);
        let path = if path.chars().all(is_plain) {
            path
        } else {
            format!("'{}'", path.replace('\'', r"'\''"))
        };
        Self::KeyFormat { what, command: command.replace("FILE", &path) }
    }

    /// Returns the [`ConnectError`] variant for this error, which determines whether the connection is retried.
    fn kind(&self) -> fn(Cause) -> ConnectError {
        match self {
            Self::Dial(_)
            | Self::TimedOut { .. }
            | Self::ProxyTimedOut { .. }
            | Self::Behind(_)
            | Self::Lost { .. } => ConnectError::NoAnswer,
            // A shell exits with 126 or 127 if it cannot start the program. Any other status may mean that the machine is still booting.
            Self::ProxyEnded { status, .. } if !matches!(status, Status::Exit(126 | 127)) => {
                ConnectError::Closed
            }
            Self::Closed { .. } | Self::ShutOut { .. } => ConnectError::Closed,
            Self::Shell { status, .. } if *status == NO_LOGIN => ConnectError::Closed,
            Self::Ssh(error) if is_loss(error) => ConnectError::Closed,
            Self::Denied { .. } | Self::Disconnected { .. } => ConnectError::Denied,
            _ => ConnectError::Refused,
        }
    }
}

impl From<russh::SendError> for SshError {
    fn from(_: russh::SendError) -> Self {
        russh::Error::SendError.into()
    }
}

/// Returns true if the error means that the connection was lost, as opposed to a protocol error.
pub(super) fn is_loss(error: &russh::Error) -> bool {
    use russh::Error as Ssh;
    matches!(
        error,
        Ssh::IO(_)
            | Ssh::HUP
            | Ssh::Disconnect
            | Ssh::ConnectionTimeout
            | Ssh::KeepaliveTimeout
            | Ssh::InactivityTimeout
            | Ssh::SendError
            | Ssh::RecvError
            | Ssh::Elapsed(_)
    )
}

impl From<At> for ConnectError {
    fn from(at: At) -> Self {
        at.error.kind()(Box::new(at))
    }
}

/// Splits an SSH error into the hop at which it occurred and the failure there. Returns `None` for any other error.
pub(crate) fn hop_of(error: &Cause) -> Option<(&str, &(dyn Error + 'static))> {
    let at = error.downcast_ref::<At>()?;
    Some((&at.hop, &*at.error))
}

/// A host key that is neither known nor contradicted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownKey {
    /// The key, such as `ssh-ed25519 AAAA…`.
    pub text: String,
    /// Its fingerprint, such as `SHA256:…`.
    pub fingerprint: String,
}

impl HostError {
    /// Returns the key that the host has presented, if the connection has failed only because that key is not known. The key of a
    /// bastion does not count.
    pub fn unknown_key(&self) -> Option<UnknownKey> {
        let Self::Unreachable { source, .. } = self else { return None };
        let (hop, error) = source.downcast_ref::<ConnectError>()?.login()?;
        match error.downcast_ref()? {
            SshError::HostKey(HostKeyError::Unknown { shown, .. })
                if !hop.starts_with("bastion ") =>
            {
                Some(UnknownKey { text: shown.text(), fingerprint: shown.fingerprint() })
            }
            _ => None,
        }
    }
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.hop, self.error)
    }
}

impl Error for At {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.error.source()
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreported => Ok(()),
            Self::Exit(code) => write!(f, " with status {code}"),
            Self::Signal(name) => write!(f, " by signal {name}"),
        }
    }
}

/// Formats a peer's output as a suffix for an error message: ": text", or nothing if the output is blank.
pub(super) fn printed(text: &str) -> String {
    match text.trim() {
        "" => String::new(),
        text => format!(": {text}"),
    }
}

/// Converts a host's output to text that is safe for a terminal, by removing control characters other than newline and tab.
pub(super) fn printable(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text.chars().filter(|it| !it.is_control() || matches!(it, '\n' | '\t')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(error: SshError, is_transient: bool, text: &str) {
        let error = ConnectError::from(At { hop: "ops@h".to_owned(), error: error.into() });
        assert_eq!(error.is_transient(), is_transient, "{error}");
        assert!(error.to_string().contains(text), "{error}");
    }

    #[test]
    fn marks_retryable_errors() {
        let broken = || io::Error::from(io::ErrorKind::BrokenPipe);
        let text = String::new;
        check(SshError::Dial(broken()), true, "ops@h: the host does not answer");
        check(
            SshError::TimedOut { limit: Duration::from_secs(10) },
            true,
            "the SSH login timed out after 10s",
        );
        check(SshError::Behind(ChannelOpenFailure::ConnectFailed), true, "ConnectFailed");
        check(
            SshError::Closed { text: "booting".to_owned() },
            true,
            "closed the connection during login: booting",
        );
        check(SshError::Lost { cause: "silence".to_owned(), text: text() }, true, "silence");
        check(russh::Error::KeepaliveTimeout.into(), true, "SSH failed");
        check(broken_ssh(broken()), true, "SSH failed");
        check(russh::Error::WrongServerSig.into(), false, "SSH failed");
        check(SshError::NoForwarding, false, "does not allow TCP forwarding");
        check(
            SshError::Denied { offers: "publickey".to_owned(), text: text() },
            false,
            "publickey)",
        );
        check(SshError::SudoPassword, false, "sudo_password");
        check(
            SshError::Sudo { status: Status::Exit(1), text: text() },
            false,
            "sudo exited with status 1: ",
        );
        check(SshError::Noisy(Noisy), false, "too much output");
        check(AddressError::User("-l".to_owned()).into(), false, "is not a valid user name");
    }

    #[test]
    fn recognises_requiretty() {
        for (text, expected) in [
            ("sudo: sorry, you must have a tty to run sudo", "`Defaults:ops !requiretty`"),
            ("sudo: Sie müssen ein TTY haben, um sudo zu verwenden", "`Defaults:ops !requiretty`"),
            ("sudo: no tty present and no askpass program specified", "set `sudo_password`"),
            ("sudo: a password is required", "HA_SUDO_PASSWORD"),
            (
                "sudo: unable to resolve host betty\nsudo: a password is required",
                "set `sudo_password`",
            ),
        ] {
            check(SshError::sudo("ops", Status::Exit(1), text.to_owned()), false, expected);
        }
    }

    fn broken_ssh(error: io::Error) -> SshError {
        russh::Error::from(error).into()
    }

    #[test]
    fn distinguishes_booting_host_from_denied_login() {
        let kind = |error: SshError| {
            let error = ConnectError::from(At { hop: "ops@h".to_owned(), error: error.into() });
            match error {
                ConnectError::NoAnswer(_) => "no answer",
                ConnectError::Closed(_) => "closed",
                ConnectError::Denied(_) => "denied",
                ConnectError::Refused(_) => "refused",
            }
        };
        let text = || "System is booting up. See pam_nologin(8)".to_owned();
        let shell = |code| SshError::Shell { status: Status::Exit(code), text: text() };
        assert_eq!(kind(SshError::Closed { text: text() }), "closed");
        assert_eq!(kind(SshError::ShutOut { text: text() }), "closed");
        assert_eq!(kind(shell(254)), "closed");
        assert_eq!(kind(shell(1)), "refused");
        assert_eq!(kind(SshError::Denied { offers: text(), text: text() }), "denied");
        assert_eq!(kind(SshError::Disconnected { text: text() }), "denied");
        assert_eq!(kind(SshError::Dial(io::ErrorKind::ConnectionRefused.into())), "no answer");
    }

    #[test]
    fn prints_causes() {
        let error =
            At { hop: "h".to_owned(), error: Arc::new(russh::Error::WrongServerSig.into()) };
        assert_eq!(error.source().unwrap().to_string(), "Wrong server signature");
    }

    #[test]
    fn hides_control_characters() {
        assert_eq!(printable(b"\x1b[31mred\x07\r\n\tb\xff"), "[31mred\n\tb\u{fffd}");
    }
}
