//! Recovery bundles: encrypted copies of a control plane's keys, for the case that all hosts have lost them.
//!
//! [`Bundle`] is the plaintext. It is [sealed](seal) on a host, so that no key leaves the host unencrypted, and [opened](open) on the
//! machine that has the owner's identity. The sealed form is an ASCII-armoured age file (<https://age-encryption.org/v1>), which any age
//! tool can open (ADR 0018).

mod bundle;
mod header;
#[cfg(feature = "aws-lc-rs")]
mod open;
mod recipient;
mod seal;

pub use self::bundle::Bundle;
#[cfg(feature = "aws-lc-rs")]
pub use self::open::{Identity, OpenError, open};
pub use self::recipient::{Recipient, RecipientError};
pub use self::seal::{SealError, Share, seal};

/// The symmetric key of an age file, unique to that file.
pub type FileKey = [u8; 16];

/// The two libraries have the same API, and each binary already links one of them.
#[cfg(feature = "aws-lc-rs")]
use aws_lc_rs as crypto;
#[cfg(not(feature = "aws-lc-rs"))]
use ring as crypto;

#[cfg(test)]
mod tests;
