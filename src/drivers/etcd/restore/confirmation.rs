//! The lookup of a restore's source for a plan. It selects the source as the apply does, and changes nothing on the hosts.

use std::collections::BTreeSet;

use formats::backup::Manifest;
use formats::recovery::opens_for_any;
use host::{check_local_file, local_file_digest};
use planner::etcd::restore::{Origin, refuse_origin};
use planner::etcd::{ClusterName, Hashes, Version};
use planner::name::List;
use sha256::hex;

use super::local_file::manifest_of;
use super::notices::now;
use super::secrets::CLONE_NEEDS_BUNDLE;
use super::selection::{Location, Selected};
use super::survivor::candidates;
use super::{RestoreRequest, Source};
use crate::drivers::etcd::Inspection;
use crate::engine::{Fleet, FleetKey};

/// The snapshot that a restore would use.
#[derive(Debug, Default)]
pub struct PlannedSnapshot {
    /// The manifest. Another tool's file has none.
    pub manifest: Option<Manifest>,
    /// The fleet keys of the hosts that have the snapshot. There are none for a store or a file.
    pub hosts: BTreeSet<String>,
    /// The sentences that say which snapshot `latest` stands for.
    pub latest: Vec<String>,
    /// True if the restore makes a clone, which takes the keys of the Secrets from the snapshot.
    pub is_cloned: bool,
}

/// Returns the origin that a manifest states.
pub(super) fn origin(manifest: Manifest) -> Origin {
    Origin {
        name: manifest.name,
        cluster: manifest.cluster,
        resource: manifest.cluster_resource,
        taken: manifest.taken,
        version: manifest.etcd_version.parse().ok(),
    }
}

impl RestoreRequest {
    /// Selects the snapshot through these hosts, without reading its data. A restore from a survivor has no manifest and no hosts.
    ///
    /// # Errors
    /// Returns the reason why there is no such snapshot.
    pub async fn look_up(&self, fleet: &Fleet, cluster: &str) -> Result<PlannedSnapshot, String> {
        let is_cloned = self.wanted.clone_of.is_some();
        let (location, snapshot) = match &self.source {
            Source::Survivor => return Ok(PlannedSnapshot::default()),
            Source::File(path) => {
                check_local_file(path).await.map_err(|error| error.to_string())?;
                let manifest = manifest_of(path).await?;
                return Ok(PlannedSnapshot { manifest, is_cloned, ..PlannedSnapshot::default() });
            }
            Source::Directory { path, snapshot } => (Location::Directory(path), snapshot),
            Source::Store { store, snapshot } => (Location::Store(store), snapshot),
        };
        let resource = self.wanted.resource.as_deref();
        let cluster = self.wanted.original(cluster);
        let selection = location.select(fleet, (cluster, resource), snapshot.as_deref()).await?;
        let mut planned = PlannedSnapshot { is_cloned, ..PlannedSnapshot::default() };
        match &selection.selected {
            Selected::Latest(candidates) => {
                if let Some((_, newest)) = candidates.verified.first() {
                    planned.latest = candidates.describe(newest, now());
                    planned.manifest = Some(newest.clone());
                }
            }
            Selected::Named { manifest, .. } => planned.manifest = Some(Manifest::clone(manifest)),
            Selected::Unlisted(_) => {}
        }
        if let (Location::Directory(_), Some(manifest)) = (location, &planned.manifest) {
            planned.hosts = selection.hosts_with(&manifest.name);
        }
        Ok(planned)
    }

    /// Checks all that a manifest shows.
    ///
    /// # Errors
    /// Returns the reason why a restore into `cluster` with `version` would refuse the snapshot.
    pub fn check_manifest(
        &self,
        manifest: &Manifest,
        cluster: &ClusterName,
        version: Version,
    ) -> Result<(), String> {
        let identity = self.identity.as_ref().map_or("", |it| it.expose().as_str());
        if manifest.is_encrypted() && !opens_for_any(identity, &manifest.recipients) {
            return Err(format!(
                "the snapshot {} is encrypted, and `recovery_identity` of the provider is not the private key of {}",
                manifest.name,
                manifest.recipients.join(" or ")
            ));
        }
        if self.wanted.clone_of.is_some()
            && !manifest.encryption_keys.is_empty()
            && identity.is_empty()
        {
            return Err(CLONE_NEEDS_BUNDLE.to_owned());
        }
        let refusal = refuse_origin(cluster, version, &self.wanted, &origin(manifest.clone()));
        refusal.map_or(Ok(()), |refusal| Err(refusal.to_string()))
    }

    /// Compares a local file with its manifest. Hosts verify the snapshots in a directory or a store when they write them.
    ///
    /// # Errors
    /// Returns the reason why the file cannot be read or is damaged.
    pub async fn check_content(&self, manifest: &Manifest) -> Result<(), String> {
        let Source::File(path) = &self.source else { return Ok(()) };
        let (digest, _) = local_file_digest(path).await.map_err(|error| error.to_string())?;
        if hex(&digest) == manifest.sha256 {
            return Ok(());
        }
        Err("the file is damaged: its SHA-256 differs from that in its manifest".to_owned())
    }

    /// Compares the members' data, and returns the keys of the members outside `doomed` whose data a restore from a survivor may keep.
    ///
    /// # Errors
    /// Returns the reason why no such member is known to have intact data.
    pub async fn confirm_survivors(
        &self,
        mut inspection: Inspection<'_>,
        doomed: &BTreeSet<FleetKey>,
    ) -> Result<Vec<FleetKey>, String> {
        let evidence = inspection.compare().await;
        let (hosts, round) = (inspection.hosts(), &inspection.round);
        let is_chosen = self.wanted.member.is_some();
        let mut outvoted = hosts.outvoted(round, &evidence).unwrap_or_default();
        outvoted.retain(|key| {
            !doomed.contains(key)
                && self.wanted.member.as_ref().is_none_or(|it| it.as_str() == key.as_str())
        });
        // The apply could not outvote such a member again, because the majority is gone by then.
        if !outvoted.is_empty() {
            let outvoted = Vec::from_iter(outvoted);
            return Err(format!("the data of {} differs from that of a majority", List(&outvoted)));
        }
        let remaining = &candidates(&self.wanted, hosts, round, &evidence)? - doomed;
        let remaining = Vec::from_iter(remaining);
        if remaining.is_empty() {
            return Err("no member would be left to restore from".to_owned());
        }
        let mut intact = remaining.clone();
        intact.retain(|key| round.has(key) || !hosts.observations[key].shows_damage());
        if intact.is_empty() {
            return Err(format!("the data of {} is damaged", List(&remaining)));
        }
        // If no doomed machine shows any data, the remaining members have the best data that can be reached.
        if hosts.holders().is_disjoint(doomed) {
            return Ok(intact);
        }
        let mut compared = intact.clone();
        compared.retain(|key| round.hashes != Hashes::Unknown && round.has(key));
        if compared.is_empty() {
            return Err(format!(
                "the data of {} could not be compared with the others",
                List(&intact)
            ));
        }
        if !is_chosen && !compared.iter().any(|key| round.serves(key)) {
            return Err(format!(
                "{} may lack the latest writes, for want of a quorum. Set `restore.member` to accept that",
                List(&compared)
            ));
        }
        Ok(compared)
    }
}
