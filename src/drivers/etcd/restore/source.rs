//! Retrieval of the snapshot to restore. It is verified on one host before any other gets it.

use formats::backup::Manifest;
use formats::backup::lineage::successor_id;
use formats::recovery::open;
use host::messages::UnpackSnapshotReply;
use host::{Feed, Host, HostError, HostName};
use planner::artifacts::Digest;
use planner::etcd::restore::{Foreign, Found, Origin, verified_snapshot_path};
use planner::etcd::state_directory;

use super::confirmation::origin;
use super::notices::{
    HOLDS_API_SERVERS, UNCERTAIN_KEYS, UNENCRYPTED, UNREADABLE, before_upgrade, now,
};
use super::secrets::{CLONE_NEEDS_BUNDLE, Secrets, missing_keys};
use super::selection::Location;
use super::verification::Verified;
use super::{Restore, Source};
use crate::engine::FleetKey;

impl Restore<'_, '_> {
    pub(super) async fn find(&mut self) -> Result<(), HostError> {
        // The step is repeated after a lost connection.
        self.notices.clear();
        (self.upgrade, self.downloaded) = (None, None);
        let Verified { key, reply } = match self.requested.source.clone() {
            Source::Directory { path, snapshot } => {
                self.in_location(Location::Directory(&path), snapshot.as_deref()).await?
            }
            Source::Store { store, snapshot } => {
                self.in_location(Location::Store(&store), snapshot.as_deref()).await?
            }
            Source::File(path) => self.upload_file(&path).await?,
            Source::Survivor => self.snapshot_survivor().await?,
        };
        let digest = reply.digest.to_vec().try_into().map(Digest::new);
        let digest = digest.map_err(|_| self.failed("the agent returned an invalid digest"))?;
        let (origin, foreign) = match &reply.manifest[..] {
            [] if self.requested.wanted.is_from_survivor => (None, None),
            [] => (None, Some(self.inspect_foreign(&reply)?)),
            _ => (Some(self.inspect_own(&reply)?), None),
        };
        if self.is_clone() {
            self.check_clone(&reply)?;
        }
        if let Some(origin) = origin.as_ref().filter(|it| self.continues(it)) {
            let own = &mut self.cluster.run_config.own;
            own.id = successor_id(&origin.resource, &own.id, now().max(origin.taken));
            own.claim.given = Some(own.id.clone());
        }
        let (size, revision) = (reply.size, reply.revision);
        let key =
            if key.is_former() { self.move_snapshot(&key, (&digest, size)).await? } else { key };
        let found = Found { digest: digest.to_string(), size, revision, origin, foreign };
        self.found = Some((found, key));
        Ok(())
    }

    fn is_clone(&self) -> bool {
        self.requested.wanted.clone_of.is_some()
    }

    /// Returns true if the cluster is being created in the place of the snapshot's cluster. Any other cluster keeps its random ID.
    fn continues(&self, origin: &Origin) -> bool {
        let has_name = origin.cluster == self.cluster.run_config.desired.name.as_str();
        self.has_no_id_yet() && has_name && !self.is_clone()
    }

    /// Checks that the control plane of a clone will be able to read the Secrets. A new control plane may then adopt the objects.
    fn check_clone(&mut self, reply: &UnpackSnapshotReply) -> Result<(), HostError> {
        let is_encrypted =
            !Secrets::of(&reply.secrets, &self.known_clients()).are_all_unencrypted();
        let needs_bundle = is_encrypted || !reply.recovery_bundle.is_empty();
        if needs_bundle && !self.opens_bundle(reply) {
            return Err(self.failed(CLONE_NEEDS_BUNDLE));
        }
        self.is_adoptable = !self.has_clients();
        Ok(())
    }

    /// Reads the origin of a snapshot from its manifest, and warns of Secrets that cannot be decrypted.
    fn inspect_own(&mut self, reply: &UnpackSnapshotReply) -> Result<Origin, HostError> {
        let manifest = Manifest::parse_any(&reply.manifest);
        let manifest = manifest.map_err(|it| self.failed(&it.to_string()))?;
        let known = self.known_clients();
        if !self.brings_keys(reply) {
            self.notify(UNREADABLE, missing_keys(&manifest, &known));
            self.warn_of_unreadable(&Secrets::of(&reply.secrets, &known));
        }
        self.notify(HOLDS_API_SERVERS, before_upgrade(&manifest));
        self.upgrade.clone_from(&manifest.before_upgrade);
        Ok(origin(manifest))
    }

    /// Reads the version and the Secrets of a snapshot that has no manifest, and warns of problems that the planner does not refuse.
    fn inspect_foreign(&mut self, reply: &UnpackSnapshotReply) -> Result<Foreign, HostError> {
        let minor = match reply.etcd_version.as_str() {
            "" => None,
            version => {
                let minor = version.strip_prefix("3.").and_then(|it| it.parse().ok());
                let why = format!("it was taken with etcd {version}, which is not supported");
                Some(minor.ok_or_else(|| self.failed(&why))?)
            }
        };
        let known = self.known_clients();
        let mut secrets = Secrets::of(&reply.secrets, &known);
        self.is_adoptable = !self.has_clients() && secrets.are_all_unencrypted();
        if self.brings_keys(reply) {
            secrets.unreadable.clear();
        }
        if self.requested.allows_unreadable_secrets {
            self.warn_of_unreadable(&secrets);
            secrets.unreadable.clear();
        }
        if !secrets.uncertain.is_empty() && !self.is_clone() {
            let line = format!(
                "The snapshot has encrypted Secrets ({}), and no manifest that identifies their keys. They are readable only if the snapshot is from a control plane that uses this cluster",
                secrets.uncertain.join(", ")
            );
            self.notify(UNCERTAIN_KEYS, vec![line]);
        }
        if 0 < secrets.unencrypted && secrets.unreadable.is_empty() {
            let line = format!(
                "Unencrypted Secrets in the snapshot: {}. API servers can read them. To encrypt them, raise `rotations.encryption_key` of the control plane after this apply",
                secrets.unencrypted
            );
            self.notify(UNENCRYPTED, vec![line]);
        }
        Ok(Foreign { minor, unreadable: secrets.unreadable })
    }

    fn has_clients(&self) -> bool {
        self.cluster.observations.values().any(|it| !it.consumers.is_empty())
    }

    /// Returns true if the control plane will take keys from the bundle in the snapshot. One that already uses the cluster does so only
    /// for a clone.
    fn brings_keys(&self, reply: &UnpackSnapshotReply) -> bool {
        (self.is_clone() || !self.has_clients()) && self.opens_bundle(reply)
    }

    fn opens_bundle(&self, reply: &UnpackSnapshotReply) -> bool {
        let identity = self.requested.identity.as_ref().and_then(|it| it.expose().parse().ok());
        identity.is_some_and(|it| open(&reply.recovery_bundle, &it).is_ok())
    }

    fn warn_of_unreadable(&mut self, secrets: &Secrets) {
        if !secrets.unreadable.is_empty() {
            let line = format!(
                "When etcd was restored, the key of some Secrets was missing: {}. The control plane can recover it from the bundle in `recover_from` or in the snapshot, if `recovery_identity` of the provider opens that bundle. Otherwise API servers cannot read these Secrets. `terraform-provider-ha status` names any Secret that they cannot decrypt",
                secrets.unreadable.join(", ")
            );
            self.notify(UNREADABLE, vec![line]);
        }
    }

    /// Moves the verified snapshot from a host that is being removed to a configured host. Returns the key of that host.
    async fn move_snapshot(
        &mut self,
        former: &FleetKey,
        (digest, size): (&Digest, u64),
    ) -> Result<FleetKey, HostError> {
        let path = verified_snapshot_path(&self.cluster.run_config.desired.name);
        let from = self.host(former).await?;
        let stays = self.cluster.observations.keys().find(|it| !it.is_former()).cloned();
        let stays = stays.ok_or_else(|| self.failed("no host in `members` is reachable"))?;
        let brought = self.cluster.fleet.one(&stays, async |_, host| {
            let feed = Feed::There(from.clone(), path.clone());
            host.put_snapshot(&path, (digest.bytes(), size), feed).await
        });
        brought.await?;
        self.clear(former, &path).await?;
        Ok(stays)
    }

    /// Returns a connection to the host, for reading its files.
    pub(super) async fn host(&mut self, key: &FleetKey) -> Result<Host, HostError> {
        let found = self.cluster.fleet.one(key, async |_, host| Ok((*host).clone())).await?;
        found.ok_or_else(|| self.failed("the host that has the snapshot is no longer available"))
    }

    pub(super) fn failed(&self, reason: &str) -> HostError {
        let (host, call) = self.called();
        HostError::Failed { host, call, reason: reason.to_owned() }
    }

    /// Returns the name of the cluster and of the operation in errors.
    pub(super) fn called(&self) -> (HostName, String) {
        (
            self.cluster.run_config.called.clone(),
            format!("restore {}", self.requested.wanted.source),
        )
    }

    /// Returns the staging directory for snapshots that are not verified yet.
    pub(super) fn staging_dir(&self) -> String {
        format!("{}/unproven", state_directory(&self.cluster.run_config.desired.name))
    }

    pub(super) async fn clear(&mut self, key: &FleetKey, dir: &str) -> Result<(), HostError> {
        let cleared = self.cluster.fleet.one(key, async |_, host| host.remove(dir, true).await);
        cleared.await.map(drop)
    }
}
