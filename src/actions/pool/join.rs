//! Lets machines join that others have made.
#![expect(clippy::disallowed_methods, reason = "a token expires by the clock")]

use std::time::{Duration, SystemTime};

use host::HostError;
use planner::pool::objects::{self, Change};
use serde_json::json;
use time::OffsetDateTime;

use super::cluster::{apply, changes, settings};
use crate::actions::identity::random_bytes;
use crate::actions::kubernetes::Session;

/// What `kubeadm join` needs. Not printable.
pub struct Invitation {
    /// A bootstrap token.
    pub token: String,
    /// A kubeconfig with it.
    pub discovery_file: String,
    /// When it expires.
    pub expires: String,
}

/// Creates a token, and brings up to date what kubeadm reads. `print` spells a time after RFC 3339.
///
/// # Errors
/// No API server answers, or it refuses.
pub async fn invite(
    session: &Session,
    ttl: Duration,
    print: fn(OffsetDateTime) -> String,
) -> Result<Invitation, HostError> {
    let cluster = settings(session).await?;
    let bytes: [u8; 22] = random_bytes().map_err(|it| session.failed("create a token", it))?;
    let letters: String =
        bytes.iter().filter_map(|it| char::from_digit(u32::from(it % 32), 32)).collect();
    let (id, secret) = letters.split_at(6);
    let expires = print((SystemTime::now() + ttl).into());

    let mut changes = changes(session, objects::for_kubeadm(&cluster), false).await?;
    changes.push((objects::token(id, secret, &expires), Change::Apply));
    apply(session, &changes).await?;
    let token = format!("{id}.{secret}");
    let discovery_file =
        objects::kubeconfig(&cluster, Some(&json!({ "token": token }))).to_string();
    Ok(Invitation { token, discovery_file, expires })
}
