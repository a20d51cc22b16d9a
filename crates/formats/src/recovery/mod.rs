//! The age format, for snapshots and recovery bundles.
//!
//! A snapshot is a binary age file of any size. [`Encryptor`] writes it. To read it, a host gets the header with [`read_header`], the
//! machine that has the identity derives the key with `file_key`, and the host passes that key to a [`Decryptor`].
//!
//! A recovery bundle is an encrypted copy of a control plane's keys, for the case that all hosts have lost them.
//! [`Bundle`] is the plaintext. It is [sealed](seal) on a host, so that no key leaves the host unencrypted, and [opened](open) on the
//! machine that has the owner's identity. The sealed form is an ASCII-armoured age file (<https://age-encryption.org/v1>), which any age
//! tool can open (ADR 0018).

mod bundle;
mod etcd_key;
mod header;
#[cfg(feature = "aws-lc-rs")]
mod open;
mod recipient;
mod seal;
mod stream;

pub use self::bundle::Bundle;
pub use self::etcd_key::{etcd_key, etcd_keys_below, is_etcd_key};
pub use self::header::{is_armored, is_encrypted, read_header};
#[cfg(feature = "aws-lc-rs")]
pub use self::open::{FileKeyError, Identity, OpenError, file_key, open, opens_for_any};
pub use self::recipient::{Recipient, RecipientError};
pub use self::seal::{SealError, Share, seal, seal_to};
pub use self::stream::{DecryptError, Decryptor, Encryptor};

/// The symmetric key of an age file, unique to that file.
pub type FileKey = [u8; 16];

/// The two libraries have the same API, and each binary already links one of them.
#[cfg(feature = "aws-lc-rs")]
use aws_lc_rs as crypto;
#[cfg(not(feature = "aws-lc-rs"))]
use ring as crypto;

#[cfg(test)]
mod tests;
