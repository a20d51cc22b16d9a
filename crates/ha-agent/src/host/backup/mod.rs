//! Scheduled etcd snapshots, which this host takes according to a settings file.
//!
//! `services::backup` sleeps until a slot (a scheduled backup time) is due. `take` writes one snapshot from the
//! member to disk, `encoding` compresses and encrypts it, and `upload` copies it to the store (an S3 bucket), if one is configured.
//! `drill` restores a snapshot into a temporary etcd. `report` records the results, writes the metrics and runs the failure command.
//! `history` decides which snapshots stay, within the space that `file_system` measures.
//! `snapshot_dir` manages the local directory and `store` the snapshots in the bucket. `objects` is the S3 client, `parts`
//! uploads the data, `member` asks etcd, and `s3_error` interprets errors. `server::backup` has the client's calls.

pub(crate) mod drill;
mod encoding;
#[cfg(test)]
pub(crate) mod fake_bucket;
mod file_system;
mod history;
pub(crate) mod member;
mod objects;
pub(crate) mod partial_file;
mod parts;
mod private_dir;
pub(crate) mod report;
mod s3_error;
pub(crate) mod snapshot;
pub(crate) mod snapshot_dir;
pub(crate) mod store;
pub(crate) mod take;
pub(crate) mod upload;

use tokio::task::spawn_blocking;

pub(crate) use self::encoding::Hashing;
use crate::error::AgentError;

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, AgentError> + Send + 'static,
) -> Result<T, AgentError> {
    spawn_blocking(work).await.map_err(AgentError::failed("complete a background task"))?
}
