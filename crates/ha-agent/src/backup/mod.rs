//! Scheduled etcd snapshots, which this host takes according to a settings file.
//!
//! `backup_daemon` is the service, which sleeps until a slot (a scheduled backup time) is due. `take` writes one snapshot from the
//! member to disk, `encoding` compresses and encrypts it, and `upload` copies it to the store (an S3 bucket), if one is configured.
//! `drill` restores a snapshot into a temporary etcd. `report` records the results, writes the metrics and runs the failure command.
//! `snapshot_dir` manages the local directory and `store` the snapshots in the bucket. `objects` is the S3 client, `parts`
//! uploads the data, and `s3_error` interprets errors. `calls` has the client's calls, and `fetch` downloads a snapshot from a store.

mod backup_daemon;
mod calls;
mod drill;
mod encoding;
#[cfg(test)]
mod fake_bucket;
mod fetch;
mod objects;
pub(crate) mod partial_file;
mod parts;
mod private_dir;
mod report;
mod s3_error;
pub(crate) mod snapshot;
mod snapshot_dir;
mod store;
mod take;
mod upload;

pub(super) use self::backup_daemon::stay;
pub(super) use self::calls::{back_up, forget, list};
pub(super) use self::encoding::Hashing;
pub(super) use self::fetch::fetch;
