//! Bootstrap tokens with which machines outside any pool join the cluster.
#![expect(clippy::disallowed_methods, reason = "computes the expiry time of a token")]

use std::time::{Duration, SystemTime};

use host::HostError;
use planner::node_pool::objects::{self, Change};
use serde_json::json;
use time::OffsetDateTime;

use super::cluster::{apply, changes, settings};
use crate::drivers::control_plane::Session;
use crate::drivers::identity::random_bytes;

/// The credentials for `kubeadm join`. The type does not implement `Debug`, because it contains secrets.
pub struct JoinCredentials {
    /// A bootstrap token.
    pub token: String,
    /// A kubeconfig that contains the token.
    pub discovery_file: String,
    /// Expiry time of the token, in RFC 3339 format.
    pub expires: String,
}

/// Creates a bootstrap token, and updates the objects that kubeadm reads. `format_time` formats a time as RFC 3339.
///
/// # Errors
/// No API server answers, or a request is rejected.
pub async fn create_join_token(
    session: &Session,
    ttl: Duration,
    format_time: fn(OffsetDateTime) -> String,
) -> Result<JoinCredentials, HostError> {
    let cluster = settings(session).await?;
    let bytes: [u8; 22] =
        random_bytes().map_err(|it| session.failed("create a bootstrap token", it))?;
    let letters: String =
        bytes.iter().filter_map(|it| char::from_digit(u32::from(it % 32), 32)).collect();
    let (id, secret) = letters.split_at(6);
    let expires = format_time((SystemTime::now() + ttl).into());

    let mut changes = changes(session, objects::for_kubeadm(&cluster), false).await?;
    changes.push((objects::token(id, secret, &expires), Change::Apply));
    if let Some(refused) = apply(session, &changes).await?.into_iter().next() {
        return Err(session.failed(&refused.write, refused.cause));
    }
    let token = format!("{id}.{secret}");
    let discovery_file =
        objects::kubeconfig(&cluster, Some(&json!({ "token": token }))).to_string();
    Ok(JoinCredentials { token, discovery_file, expires })
}
