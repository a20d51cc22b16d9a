//! A snapshot of etcd becomes the data of a member on this host.
//!
//! `unpack` proves one that is stored and lays it open, `carry` copies it from host to host, `member` makes a data directory
//! of it, `switch` puts that in the place of the one that is there. `draft` is a file that is not whole yet.

mod carry;
mod draft;
mod member;
mod switch;
mod unpack;

pub(super) use self::carry::{put, read};
pub(super) use self::member::prepare;
pub(super) use self::switch::switch;
pub(super) use self::unpack::unpack_snapshot;
