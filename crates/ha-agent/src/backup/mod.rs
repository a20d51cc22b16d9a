//! Snapshots of etcd that this host takes automatically, as a file of settings specifies.
//!
//! `backup_daemon` is the service: it sleeps until a slot is due. `take` takes one snapshot, from the member to the disk, and
//! `upload` copies it to a store if there is one. `snapshot_dir` is the directory where they are, `store` the bucket, `objects` the
//! client of its service, and `s3_error` what that answers; `calls` is what a client may ask for, and `fetch` the way back
//! from a store.

mod backup_daemon;
mod calls;
#[cfg(test)]
mod fake_bucket;
mod fetch;
mod objects;
mod s3_error;
mod snapshot_dir;
mod store;
mod take;
mod upload;

pub(super) use self::backup_daemon::stay;
pub(super) use self::calls::{back_up, forget, list};
pub(super) use self::fetch::fetch;
pub(super) use self::take::{Hashing, unpack};
