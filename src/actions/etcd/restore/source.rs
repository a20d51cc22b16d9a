//! Where the snapshot comes from: it is proven on one host, and is there from then on.

use std::path::Path;

use formats::backup::{Compression, MOST_MANIFEST, Manifest};
use formats::consumers::Consumers;
use host::messages::{SaveSnapshotRequest, UnpackSnapshotReply, UnpackSnapshotRequest};
use host::{Feed, File, Host, HostError, read_here, sum_here};
use planner::artifacts::Digest;
use planner::etcd::restore::{Found, Origin, descendant_id, proven_snapshot};
use planner::etcd::state_directory;
use planner::kubernetes::Kms;

use super::{Restore, Source};
use crate::actions::is_former;
use crate::engine::most_severe;

impl Restore<'_, '_> {
    pub(super) async fn find(&mut self) -> Result<(), HostError> {
        let (key, reply) = match self.requested.source.clone() {
            Source::Directory { path, snapshot } => {
                self.in_directory(&path, snapshot.as_deref()).await?
            }
            Source::Store { store, snapshot } => self.in_store(&store, snapshot.as_deref()).await?,
            Source::File(path) => self.of_this_machine(&path).await?,
            Source::Survivor => self.of_survivor().await?,
        };
        let digest = reply.digest.to_vec().try_into().map(Digest::new);
        let digest = digest.map_err(|_| self.failed("its digest is none"))?;
        let origin = match &reply.manifest[..] {
            [] => None,
            text => {
                let name = serde_json::from_slice::<Manifest>(text).map(|it| it.name);
                let name = name.map_err(|it| self.failed(&it.to_string()))?;
                let manifest = Manifest::parse(text, &name);
                let manifest = manifest.map_err(|it| self.failed(&it.to_string()))?;
                self.unreadable = unreadable(&manifest, &self.known_clients());
                Some(origin(manifest))
            }
        };
        if let Some(origin) = origin.as_ref().filter(|_| self.has_no_id_yet()) {
            let own = &mut self.cluster.run_config.own;
            own.id = descendant_id(&origin.resource, &own.id);
            own.claim.given = Some(own.id.clone());
        }
        let (size, revision) = (reply.size, reply.revision);
        let key = if is_former(&key) { self.copy_over(&key, (&digest, size)).await? } else { key };
        let found = Found { digest: digest.to_string(), size, revision, origin };
        self.found = Some((found, key));
        Ok(())
    }

    /// From a host that is left to one that stays.
    async fn copy_over(
        &mut self,
        former: &str,
        (digest, size): (&Digest, u64),
    ) -> Result<String, HostError> {
        let path = proven_snapshot(&self.cluster.run_config.desired.name);
        let from = self.host(former).await?;
        let stays = self.cluster.observations.keys().find(|it| !is_former(it)).cloned();
        let stays = stays.ok_or_else(|| self.failed("no wanted host answers"))?;
        let brought = self.cluster.fleet.one(&stays, async |_, host| {
            let feed = Feed::There(from.clone(), path.clone());
            host.put_snapshot(&path, (digest.bytes(), size), feed).await
        });
        brought.await?;
        self.clear(former, &path).await?;
        Ok(stays)
    }

    /// For reading what is there.
    pub(super) async fn host(&mut self, key: &str) -> Result<Host, HostError> {
        let found = self.cluster.fleet.one(key, async |_, host| Ok((*host).clone())).await?;
        found.ok_or_else(|| self.failed("its host is gone"))
    }

    pub(super) fn failed(&self, reason: &str) -> HostError {
        HostError::Failed {
            host: self.cluster.run_config.called.clone(),
            call: format!("use {}", self.requested.wanted.source),
            reason: reason.to_owned(),
        }
    }

    /// Below it is what is not proven yet.
    pub(super) fn unproven(&self) -> String {
        format!("{}/unproven", state_directory(&self.cluster.run_config.desired.name))
    }

    async fn of_this_machine(
        &mut self,
        path: &Path,
    ) -> Result<(String, UnpackSnapshotReply), HostError> {
        let shown = path.display();
        let unreadable = |it: std::io::Error| self.failed(&format!("{shown}: {it}"));
        let file = path.file_name().map(|it| it.to_string_lossy().into_owned()).unwrap_or_default();
        let name = Compression::before_end(&file)
            .ok_or_else(|| self.failed("its name does not end as that of a snapshot"))?;
        let manifest_file = path.with_file_name(Manifest::file_name_of(name));
        let manifest = read_here(&manifest_file, MOST_MANIFEST).await.map_err(|it| {
            self.failed(&format!("{}, which describes it: {it}", manifest_file.display()))
        })?;
        let parsed = Manifest::parse(&manifest, name);
        parsed.map_err(|it| self.failed(&format!("{}: {it}", manifest_file.display())))?;
        let sum = sum_here(path).await.map_err(unreadable)?;
        let first = self.cluster.observations.keys().find(|it| !is_former(it)).cloned();
        let key = first.ok_or_else(|| self.failed("no wanted host answers"))?;
        let dir = self.unproven();
        let (stored, description) =
            (format!("{dir}/{file}"), format!("{dir}/{}", Manifest::file_name_of(name)));
        let brought = self.cluster.fleet.one(&key, async |_, host| {
            host.put_snapshot(&stored, (&sum.0, sum.1), Feed::Here(path.to_owned())).await?;
            let (path, content) = (description.clone(), manifest.clone());
            host.put(File { path, content, mode: 0o600, ..File::default() }).await
        });
        let brought = brought.await.map(drop);
        self.prove_unproven(key, brought, (&stored, &description)).await
    }

    async fn of_survivor(&mut self) -> Result<(String, UnpackSnapshotReply), HostError> {
        let cluster = &self.cluster;
        let reported = |key: &String| Some((cluster.status_on(key).ok()?, key.clone()));
        let furthest = cluster
            .observations
            .keys()
            .filter_map(reported)
            .max_by_key(|it| (it.0.raft_index, it.0.revision));
        let Some((status, key)) = furthest else { return self.of_stopped_survivor().await };
        let dir = self.unproven();
        let saved = self.cluster.save_on(&key, (&dir, "survivor"), (status.revision, 1)).await;
        self.prove_unproven(key, saved, (&format!("{dir}/survivor.db"), "")).await
    }

    /// A member that was started without a quorum answers no client (`ReadyNotify` in etcd's `embed/serve.go`). So all are stopped,
    /// and the database with the highest revision is taken.
    async fn of_stopped_survivor(&mut self) -> Result<(String, UnpackSnapshotReply), HostError> {
        let all = self.cluster.observations.iter();
        let holders = all.filter(|(_, it)| it.facts.is_ours() && it.facts.data.is_some());
        let keys = holders.map(|it| it.0.clone()).collect();
        self.cluster.stop(&keys).await?;
        let (dir, layouts) = (self.unproven(), &self.cluster.layouts);
        let copies = self.cluster.fleet.some(&keys, async |key, host| {
            let request = SaveSnapshotRequest {
                member: key.clone(),
                database: format!("{}/snap/db", layouts[&key].member_path()).into(),
                directory: dir.clone().into(),
                name: "survivor".to_owned(),
                keep: 1,
                ..SaveSnapshotRequest::default()
            };
            host.save_snapshot(request).await
        });
        // One that cannot be read may be the newest.
        let newest = most_severe(copies.await)?.into_iter().max_by_key(|it| it.1.revision);
        let (key, _) = newest.ok_or_else(|| self.failed("no host has data"))?;
        for other in keys.iter().filter(|it| **it != key) {
            self.clear(other, &dir).await?;
        }
        self.prove_unproven(key, Ok(()), (&format!("{dir}/survivor.db"), "")).await
    }

    pub(super) async fn prove(
        &mut self,
        key: &str,
        path: &str,
        manifest: &str,
    ) -> Result<UnpackSnapshotReply, HostError> {
        let into = proven_snapshot(&self.cluster.run_config.desired.name);
        let proven = self.cluster.fleet.one(key, async |_, host| {
            let request = UnpackSnapshotRequest {
                path: path.to_owned().into(),
                manifest: manifest.to_owned().into(),
                into: into.clone().into(),
                ..UnpackSnapshotRequest::default()
            };
            host.unpack_snapshot(request).await
        });
        proven.await?.ok_or_else(|| self.failed("its host is gone"))
    }

    /// The same of what was brought into the directory for that. It does not stay there, whatever came of it.
    pub(super) async fn prove_unproven(
        &mut self,
        key: String,
        brought: Result<(), HostError>,
        (path, manifest): (&str, &str),
    ) -> Result<(String, UnpackSnapshotReply), HostError> {
        let reply = match brought {
            Ok(()) => self.prove(&key, path, manifest).await,
            Err(error) => Err(error),
        };
        let dir = self.unproven();
        let swept = self.clear(&key, &dir).await;
        let reply = reply?;
        swept.map(|()| (key, reply))
    }

    async fn clear(&mut self, key: &str, dir: &str) -> Result<(), HostError> {
        let cleared = self.cluster.fleet.one(key, async |_, host| host.remove(dir, true).await);
        cleared.await.map(drop)
    }
}

/// Describes each key in the manifest that the control plane no longer has. Both list their keys with commas between them.
fn unreadable(manifest: &Manifest, known: &Consumers) -> Vec<String> {
    let (known, snapshot) = (known.encryption_keys(), &manifest.name);
    let mut found = Vec::new();
    for (control_plane, keys) in &manifest.encryption_keys {
        let Some(now) = known.get(control_plane) else { continue };
        let missing = keys.split(',').filter(|key| !now.split(',').any(|it| it == *key));
        found.extend(missing.map(|key| match key {
            Kms::NAME => format!(
                "the Secrets of {control_plane} in {snapshot} are encrypted by a KMS plugin: run the plugin, and keep `kms.socket` set until an apply has encrypted them again"
            ),
            key => format!(
                "the Secrets of {control_plane} in {snapshot} are encrypted with the key {key}, and its nodes have {now}: they can be read again where a recovery bundle of that time brings the key back"
            ),
        }));
    }
    found
}

fn origin(manifest: Manifest) -> Origin {
    Origin {
        name: manifest.name,
        cluster: manifest.cluster,
        resource: manifest.cluster_resource,
        version: manifest.etcd_version.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use formats::consumers::Consumer;

    use super::*;

    #[test]
    fn reports_changed_secrets_key() {
        let key = |it: &str| BTreeMap::from([("prod".to_owned(), it.to_owned())]);
        let of = |keys| Manifest {
            name: "p.n.1".to_owned(),
            encryption_keys: keys,
            ..Manifest::empty()
        };
        let known = |key: Option<&str>| {
            let (name, hosts) = ("prod".to_owned(), serde_json::Map::new());
            let encryption_key = key.map(str::to_owned);
            Consumers([("1".to_owned(), Consumer { name, hosts, encryption_key })].into())
        };
        let reported = unreadable(&of(key("old")), &known(Some("new")));
        assert!(
            reported[0].starts_with("the Secrets of prod in p.n.1 are encrypted with"),
            "{reported:?}"
        );
        let reported = unreadable(&of(key("ha-kms,one")), &known(Some("one")));
        assert!(matches!(&reported[..], [it] if it.contains("`kms.socket`")), "{reported:?}");
        assert_eq!(unreadable(&of(key("two,one")), &known(Some("one"))).len(), 1);
        for (manifest, known) in [
            (of(key("one")), known(Some("two,one"))),
            (of(key("one")), known(Some("one"))),
            (of(key("one")), known(None)),
            (of(key("one")), Consumers::default()),
            (of(BTreeMap::new()), known(Some("one"))),
        ] {
            assert_eq!(unreadable(&manifest, &known), [""; 0]);
        }
    }
}
