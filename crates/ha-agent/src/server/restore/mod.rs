//! Restoration of the etcd member on this host from a snapshot.
//!
//! `unpack` verifies and unpacks a snapshot of any origin, `transfer` copies it between hosts, `member` builds a data directory from it,
//! and `switch` replaces the existing directory with the new one. `temp_file` is the temporary file that `unpack` and `transfer` write.

mod member;
mod switch;
mod temp_file;
mod transfer;
mod unpack;

pub(super) use self::member::prepare;
pub(super) use self::switch::switch;
pub(super) use self::transfer::{put, read};
pub(super) use self::unpack::unpack_snapshot;
