//! The SSH protocol settings of a session: algorithms, keepalives and buffers.

use std::borrow::Cow;
use std::time::Duration;

use russh::client::Config;
use russh::{Preferred, cipher, compression};

use super::host_key::Trust;

/// Interval between keepalives to a silent peer. The peer is given up after the third interval, 12 s.
const KEEPALIVE: Duration = Duration::from_secs(4);
const MAX_MISSED_KEEPALIVES: usize = 2;
/// Inactivity timeout, needed because no keepalive is sent while a write is blocked. Keepalive replies count as activity, so only a dead
/// peer reaches this timeout.
const INACTIVITY: Duration = Duration::from_secs(14);
/// Maximum number of unread messages for each channel. A message has at most 32 KiB.
const MAX_BUFFERED_MESSAGES: usize = 64;

pub(super) fn config(trust: &Trust) -> Config {
    let preferred = Preferred {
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
