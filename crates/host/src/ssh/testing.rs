//! One example of each SSH error, for the catalogue of messages.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io;
use std::time::Duration;

use russh::ChannelOpenFailure;
use russh::keys::ssh_key;

use super::address::AddressError;
use super::config::{ConfigError, ErrorKind, Keyword, Location};
use super::error::{At, SshError, Status};
use super::host_key::HostKeyError;
use super::known_hosts::Key;
use crate::ConnectError;
use crate::hello::Noisy;

const ONE: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f";
const OTHER: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIP9rMlDHw9+CRoOBB0b/kZqVTHVXJTdBzHMO8zmcHcFG";

/// Returns one example of each connection error.
pub fn all() -> Vec<ConnectError> {
    let at = |error| At { hop: "ops@10.0.0.11".to_owned(), error: std::sync::Arc::new(error) };
    [on_this_machine(), while_connecting(), host_keys(), on_the_host()]
        .into_iter()
        .flatten()
        .map(|it| at(it).into())
        .collect()
}

/// Returns one example of each error in an OpenSSH configuration file.
pub fn of_config() -> Vec<ConfigError> {
    let location = || Location { file: "/home/ada/.ssh/config".into(), line: 7 };
    let source = io::Error::from(io::ErrorKind::NotFound);
    let all = [
        ErrorKind::File { path: "/home/ada/.ssh/config".into(), source },
        ErrorKind::Quote(location()),
        ErrorKind::Encoding(location()),
        ErrorKind::Value { location: location(), keyword: Keyword::Port },
        ErrorKind::Token { location: location(), token: s("%C") },
        ErrorKind::Match { location: location(), criterion: s("exec"), keyword: Keyword::Port },
        ErrorKind::ProxyCommand(location()),
        ErrorKind::Include(location()),
        ErrorKind::Jumps(location()),
    ];
    all.into_iter().map(ConfigError::from).collect()
}

fn s(text: &str) -> String {
    text.to_owned()
}

fn on_this_machine() -> Vec<SshError> {
    use SshError as E;
    let missing = || io::Error::from(io::ErrorKind::NotFound);
    let corrupt = || russh::keys::Error::KeyIsCorrupt;
    vec![
        AddressError::Address(s("10.0.0.11:22")).into(),
        AddressError::User(s("-l")).into(),
        AddressError::Pin.into(),
        E::KnownHosts { path: "/home/ada/.ssh/known_hosts".into(), source: missing() },
        E::KeyFile { path: "/home/ada/.ssh/id_ed25519".into(), source: missing() },
        E::Key(corrupt()),
        E::NoPassphrase,
        E::Passphrase(corrupt()),
        E::key_format("encrypted with DES-EDE3-CBC", "ssh-keygen -p -f FILE")
            .of_file("/home/ada/.ssh/id_ecdsa".as_ref()),
        E::PublicKey,
        E::HardwareKey,
        E::ShortRsaKey { bits: 1024 },
        E::Certificate {
            path: "/home/ada/.ssh/id_ed25519-cert.pub".into(),
            source: ssh_key::Error::FormatEncoding,
        },
        E::OtherCertificate { path: "/home/ada/.ssh/id_ed25519-cert.pub".into() },
        E::AgentSocket { socket: "/run/user/1000/agent".into(), source: missing() },
        E::Agent(russh::keys::Error::AgentFailure),
        E::NoIdentity,
        E::AgentKey,
        E::AgentEmpty,
        E::NoRandomness,
        E::Binary { path: "/usr/local/bin/ha-agent_linux_amd64".into(), source: missing() },
    ]
}

fn while_connecting() -> Vec<SshError> {
    use SshError as E;
    vec![
        E::Dial(io::Error::from(io::ErrorKind::ConnectionRefused)),
        E::TimedOut { limit: Duration::from_secs(10) },
        E::Behind(ChannelOpenFailure::ConnectFailed),
        E::NoForwarding,
        E::ProxyToken,
        E::ProxyValue { value: s("EXAMPLE\\ops") },
        E::ProxyStart { program: s("aws"), source: io::Error::from(io::ErrorKind::NotFound) },
        E::ProxyEnded {
            program: s("aws"),
            status: Status::Exit(255),
            text: s("Token has expired"),
        },
        E::ProxyTimedOut { program: s("tsh"), limit: Duration::from_secs(10), text: String::new() },
        E::Ssh(russh::Error::KeepaliveTimeout),
        E::Closed { text: s("System is booting up") },
        E::ShutOut { text: s("Not allowed at this time") },
        E::Disconnected { text: s("Too many authentication failures") },
        E::Denied { offers: s("publickey"), text: String::new() },
        E::Partial { wants: s("keyboard-interactive") },
    ]
}

fn host_keys() -> Vec<SshError> {
    use HostKeyError as E;
    let key = |text: &str| Key::parse(text).unwrap();
    let file = || "/home/ada/.ssh/known_hosts".into();
    let all = [
        E::Unknown { shown: key(ONE), file: file() },
        E::NotPinned { pinned: key(OTHER), shown: key(ONE) },
        E::Changed { known: vec![key(OTHER)], shown: key(ONE), file: file() },
        E::OtherKind { known: vec![key(OTHER)], shown: key(ONE), file: file() },
        E::Revoked { shown: key(ONE), file: file() },
        E::Certificate { id: s("host-1"), why: "it is not a host certificate", shown: key(ONE) },
        E::Unwritable,
    ];
    let kinds = SshError::HostKeyKind { theirs: s("ssh-rsa") };
    all.into_iter().map(SshError::from).chain([kinds]).collect()
}

fn on_the_host() -> Vec<SshError> {
    use SshError as E;
    let (limit, text) = (Duration::from_secs(10), String::new);
    vec![
        E::NoExec,
        E::Mute { limit, text: text() },
        E::SudoMute { limit, text: text() },
        E::Noisy(Noisy),
        E::Shell { status: Status::Exit(1), text: s("This account is not available.") },
        E::Sudo { status: Status::Exit(1), text: s("sudo: a password is required") },
        E::SudoTerminal { user: s("ops") },
        E::SudoPassword,
        super::protocol::no_common_algorithm(&russh::AlgorithmKind::Cipher, &[s("aes256-cbc")]),
        E::Machine { machine: s("riscv64") },
        E::Install { what: "the binary cannot be written", text: text() },
        E::InstallSlow { limit, text: text() },
        E::Ended { status: Status::Signal(s("KILL")), text: text() },
        E::Lost { cause: s("the connection to the host was closed"), text: text() },
    ]
}
