//! The confirmation that a snapshot exists and would be accepted, for a plan that cannot rely on the current data.

use std::path::Path;

use formats::backup::Manifest;
use formats::recovery::opens_for_any;
use host::local_file_digest;
use planner::etcd::restore::{Origin, refuse_origin};
use planner::etcd::{ClusterName, Version};
use sha256::hex;

use super::{RestoreRequest, Source};
use crate::engine::Fleet;

/// Returns the origin that a manifest states.
pub(super) fn origin(manifest: Manifest) -> Origin {
    Origin {
        name: manifest.name,
        cluster: manifest.cluster,
        resource: manifest.cluster_resource,
        version: manifest.etcd_version.parse().ok(),
    }
}

impl RestoreRequest {
    /// Looks for the snapshot through these hosts, and checks all that its manifest shows. Changes nothing on the hosts.
    ///
    /// # Errors
    /// Returns the reason why the snapshot is not known to be there, or why a restore into `cluster` with `version` would refuse it.
    pub async fn confirm(
        &self,
        fleet: &Fleet,
        cluster: &ClusterName,
        version: Version,
    ) -> Result<(), String> {
        let Some(manifest) = self.look_up(fleet, cluster.as_str()).await?.0 else {
            return self.confirm_unlisted(fleet).await;
        };
        if let Source::File(path) = &self.source {
            confirm_content(path, &manifest).await?;
        }
        let identity = self.identity.as_ref().map_or("", |it| it.expose().as_str());
        if manifest.is_encrypted() && !opens_for_any(identity, &manifest.recipients) {
            return Err(format!(
                "it is encrypted, and `recovery_identity` of the provider is not the private key of {}",
                manifest.recipients.join(" or ")
            ));
        }
        let refusal = refuse_origin(cluster, version, &self.wanted, &origin(manifest));
        refusal.map_or(Ok(()), |it| Err(it.to_string()))
    }

    /// Looks for a file without a manifest. Only an apply can check its content.
    async fn confirm_unlisted(&self, fleet: &Fleet) -> Result<(), String> {
        match &self.source {
            Source::Directory { path, snapshot: Some(name) } => {
                let listed = fleet.observe(async |_, host| host.names(path).await).await;
                let is_there = listed.into_values().flatten().flatten().any(|it| it == *name);
                if is_there { Ok(()) } else { Err("no host that remains has it".to_owned()) }
            }
            Source::File(_) => Ok(()),
            _ => Err("a plan can find only snapshots that have a manifest there".to_owned()),
        }
    }
}

async fn confirm_content(path: &Path, manifest: &Manifest) -> Result<(), String> {
    let (digest, _) = local_file_digest(path).await.map_err(|it| it.to_string())?;
    if hex(&digest) == manifest.sha256 {
        return Ok(());
    }
    Err("the file is damaged: its SHA-256 differs from that in its manifest".to_owned())
}
