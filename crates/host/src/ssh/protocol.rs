//! The SSH protocol settings of a session: algorithms, keepalives and buffers.

use std::borrow::Cow;
use std::time::Duration;

use russh::client::Config;
use russh::{AlgorithmKind, Preferred, cipher, compression, kex};

use super::error::{SshError, printable};
use super::host_key::Trust;

/// Interval between keepalives to a silent peer. The peer is given up after the third interval, 12 s.
const KEEPALIVE: Duration = Duration::from_secs(4);
const MAX_MISSED_KEEPALIVES: usize = 2;
/// Inactivity timeout, needed because no keepalive is sent while a write is blocked. Keepalive replies count as activity, so only a dead
/// peer reaches this timeout.
const INACTIVITY: Duration = Duration::from_secs(14);
/// Maximum number of unread messages for each channel. A message has at most 32 KiB.
///
/// A small buffer can deadlock an upload through a bastion. The session with the host runs inside a channel of the session with the
/// bastion, and does not read that channel while it writes. If acknowledgements fill the channel, the bastion's session blocks, and the
/// write never completes. A write has up to 2 MiB, and both servers may acknowledge every 4 KiB, so 1,024 messages can arrive.
const MAX_BUFFERED_MESSAGES: usize = 2048;

/// The key exchanges, the preferred one first. Hosts in FIPS mode offer no X25519, and the NIST curves take a fraction of the processor
/// time of Diffie-Hellman. A group exchange asks for 8192 bits, which is slow, and group 14 is the weakest.
const KEY_EXCHANGES: &[kex::Name] = &[
    kex::MLKEM768X25519_SHA256,
    kex::CURVE25519,
    kex::CURVE25519_PRE_RFC_8731,
    kex::ECDH_SHA2_NISTP256,
    kex::ECDH_SHA2_NISTP384,
    kex::ECDH_SHA2_NISTP521,
    kex::DH_G16_SHA512,
    kex::DH_G15_SHA512,
    kex::DH_G17_SHA512,
    kex::DH_GEX_SHA256,
    kex::DH_G18_SHA512,
    kex::DH_G14_SHA256,
    kex::EXTENSION_SUPPORT_AS_CLIENT,
    kex::EXTENSION_OPENSSH_STRICT_KEX_AS_CLIENT,
];

pub(super) fn config(trust: &Trust) -> Config {
    let preferred = Preferred {
        kex: Cow::Borrowed(KEY_EXCHANGES),
        // Prefer AES-GCM, which server CPUs accelerate in hardware: measured at 290 MiB/s, against 225 MiB/s for ChaCha20.
        cipher: Cow::Borrowed(&[
            cipher::AES_256_GCM,
            cipher::AES_128_GCM,
            cipher::CHACHA20_POLY1305,
            cipher::AES_256_CTR,
            cipher::AES_192_CTR,
            cipher::AES_128_CTR,
        ]),
        compression: Cow::Borrowed(&[compression::NONE]),
        ..Preferred::DEFAULT
    };
    Config {
        preferred: trust.ask(preferred),
        keepalive_interval: Some(KEEPALIVE),
        keepalive_max: MAX_MISSED_KEEPALIVES,
        inactivity_timeout: Some(INACTIVITY),
        channel_buffer_size: MAX_BUFFERED_MESSAGES,
        ..Config::default()
    }
}

/// Returns the error for a host that offers only unsupported algorithms of one kind. The suggested ones are approved by FIPS.
pub(super) fn no_common_algorithm(kind: &AlgorithmKind, theirs: &[String]) -> SshError {
    let theirs = printable(theirs.join(", ").as_bytes());
    let (setting, suggestion) = match kind {
        AlgorithmKind::Key => return SshError::HostKeyKind { theirs },
        AlgorithmKind::Kex => ("KexAlgorithms", "ecdh-sha2-nistp384"),
        AlgorithmKind::Cipher => ("Ciphers", "aes256-gcm@openssh.com"),
        AlgorithmKind::Mac => ("MACs", "hmac-sha2-512-etm@openssh.com"),
        AlgorithmKind::Compression => ("Compression", "none"),
    };
    SshError::Algorithm { setting, suggestion, theirs }
}
