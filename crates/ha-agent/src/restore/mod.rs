//! Restoration of the etcd member on this host from a snapshot.
//!
//! `unpack` verifies and decompresses a stored snapshot, `carry` transfers it between hosts, `member` builds a data directory from it,
//! and `switch` replaces the existing directory with the new one. `draft` is the temporary file that `unpack` and `carry` write.

mod carry;
mod draft;
mod member;
mod switch;
mod unpack;

pub(super) use self::carry::{put, read};
pub(super) use self::member::prepare;
pub(super) use self::switch::switch;
pub(super) use self::unpack::unpack_snapshot;
