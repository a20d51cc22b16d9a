//! Selection of a snapshot from a backup directory or an object store, and its verification on a host.

use formats::backup::{Manifest, ObjectStore, Selection};
use host::HostError;
use host::messages::UnpackSnapshotReply;
use planner::etcd::restore::are_related;

use super::Restore;
use crate::actions::backup::{Stored, message, stored, stored_in};

impl Restore<'_, '_> {
    pub(super) async fn in_directory(
        &mut self,
        directory: &str,
        snapshot: Option<&str>,
    ) -> Result<(String, UnpackSnapshotReply), HostError> {
        let found = stored(self.cluster.fleet, directory, Selection::default()).await;
        let (key, manifest) =
            self.select_snapshot(found, snapshot, "no reachable host has a verified snapshot")?;
        let path = format!("{directory}/{}", manifest.file());
        let manifest_file = format!("{directory}/{}", Manifest::file_name_of(&manifest.name));
        let reply = self.verify(&key, &path, &manifest_file).await?;
        Ok((key, reply))
    }

    /// Selects a snapshot in an object store. The host that could list the store downloads and verifies the snapshot.
    pub(super) async fn in_store(
        &mut self,
        store: &ObjectStore,
        snapshot: Option<&str>,
    ) -> Result<(String, UnpackSnapshotReply), HostError> {
        // The name of every snapshot begins with the name of its cluster, which never changes.
        let cluster = self.cluster.run_config.desired.name.to_string();
        let of = Selection { cluster: &cluster, ..Selection::default() };
        let found = stored_in(self.cluster.fleet, store, of).await;
        let Some(key) = found.through.clone() else {
            let why: Vec<_> = found.unreachable.into_values().collect();
            return Err(self.failed(&why.join("; ")));
        };
        let (_, manifest) =
            self.select_snapshot(found, snapshot, "the store has no verified snapshot")?;
        let dir = self.staging_dir();
        let brought = self.cluster.fleet.one(&key, async |_, host| {
            host.fetch_backup(message(store), &manifest.name, &dir).await
        });
        let brought = brought.await.map(drop);
        let path = format!("{dir}/{}", manifest.file());
        let manifest_file = format!("{dir}/{}", Manifest::file_name_of(&manifest.name));
        self.verify_staged(key, brought, (&path, &manifest_file)).await
    }

    /// Selects the snapshot to restore, and returns it with its location. `none` is the beginning of the error message if no snapshot
    /// matches.
    fn select_snapshot(
        &self,
        mut found: Stored,
        snapshot: Option<&str>,
        none: &str,
    ) -> Result<(String, Manifest), HostError> {
        if let Some(name) = snapshot {
            // A named snapshot may belong to any cluster. The planner checks its origin after verification.
            let named = found.snapshots.into_iter().find(|it| it.1.name == name);
            return named.ok_or_else(|| {
                self.failed(&match found.unverified.remove(name) {
                    Some((_, why)) => format!("{name} is not a verified snapshot: {why}"),
                    None => format!("{none} named {name}"),
                })
            });
        }
        let cluster = self.cluster.run_config.desired.name.to_string();
        let resource = self.requested.wanted.resource.as_ref();
        let has_own = found.snapshots.iter().any(|it| Some(&it.1.cluster_resource) == resource);
        let is_ours = |it: &Manifest| match resource {
            Some(resource) if has_own => it.cluster_resource == *resource,
            Some(resource) => are_related(resource, &it.cluster_resource),
            None => it.cluster == cluster,
        };
        found.snapshots.retain(|it| is_ours(&it.1));
        let newest = found.snapshots.pop();
        // If the snapshots come from several clusters, the newest may belong to a clone that runs elsewhere.
        let is_other = |it: &&(String, Manifest)| {
            newest.as_ref().is_some_and(|newest| newest.1.cluster_resource != it.1.cluster_resource)
        };
        if let Some((_, other)) = found.snapshots.iter().find(is_other) {
            let why = format!(
                "{} and the newest snapshot come from two different clusters named {cluster}. Set `restore.snapshot` to the snapshot to restore",
                other.name
            );
            return Err(self.failed(&why));
        }
        newest.ok_or_else(|| self.failed(&format!("{none} of the cluster {cluster}")))
    }
}
