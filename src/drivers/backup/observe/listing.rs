//! Listing of the existing snapshots.

use std::collections::{BTreeMap, BTreeSet};

use formats::backup::{Manifest, ObjectStore, Selection, Settings, Store, UnixSeconds, lineage};
use host::messages::{self, Backup};
use host::{Host, HostError};
use planner::health::Unusable;

use crate::drivers::backup::layout::settings_path;
use crate::drivers::unreachable;
use crate::engine::{Fleet, FleetKey, by_spelling, causes};

/// The snapshots on the hosts of a fleet, or in an object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// Verified snapshots, oldest first, each with the key of its host or the name of the store.
    pub snapshots: Vec<(String, Manifest)>,
    /// Unusable snapshots by name, each with its location and the reason.
    pub unverified: BTreeMap<String, (String, String)>,
    /// The names of the unusable snapshots that have no manifest. Another tool may have written their files.
    pub without_manifest: BTreeSet<String>,
    /// The error of each host that did not answer, or of the store if it could not be read.
    pub unreachable: BTreeMap<String, Unusable>,
    /// Key of the host through which the store was read.
    pub through: Option<FleetKey>,
    /// Hosts with snapshots that still wait for upload, each with the reason.
    pub waits: BTreeMap<String, String>,
}

impl Stored {
    /// Returns the manifest of the newest verified snapshot.
    pub fn newest(&self) -> Option<&Manifest> {
        self.snapshots.last().map(|it| &it.1)
    }

    /// Returns the IDs of the clusters that the cluster `resource` continues, according to the verified snapshots.
    pub fn predecessors(&self, resource: &str) -> BTreeSet<String> {
        let origins = self.snapshots.iter().map(|(_, it)| (it.cluster_resource.as_str(), it.taken));
        lineage::predecessors(resource, origins)
    }

    fn add(&mut self, at: &str, backups: Vec<Backup>) {
        for backup in backups {
            // The agent has already validated the snapshot, but a newer agent may write a manifest that this version cannot read.
            match Manifest::parse(&backup.manifest, &backup.name) {
                Ok(manifest) => self.snapshots.push((at.to_owned(), manifest)),
                Err(error) => {
                    let why =
                        if backup.error.is_empty() { error.to_string() } else { backup.error };
                    if !backup.files.contains(&Manifest::file_name_of(&backup.name)) {
                        self.without_manifest.insert(backup.name.clone());
                    }
                    self.unverified.insert(backup.name, (at.to_owned(), why));
                }
            }
        }
        self.sort();
    }

    fn sort(&mut self) {
        self.snapshots.sort_by_key(|(key, it)| (it.covers(), it.taken, it.revision, key.clone()));
        order_by_revision(&mut self.snapshots);
    }
}

/// Corrects the order of snapshots that are sorted by time, because a host's clock may have been wrong.
///
/// The revisions of an etcd cluster only grow. A restore begins a new cluster ID, whose revisions may be lower than earlier ones, so
/// the IDs of one resource are ordered by the median of their times. Each resource keeps its positions in the list.
fn order_by_revision(snapshots: &mut [(String, Manifest)]) {
    let mut resources = BTreeMap::<String, Vec<usize>>::new();
    let mut times = BTreeMap::<String, Vec<UnixSeconds>>::new();
    for (position, (_, it)) in snapshots.iter().enumerate() {
        resources.entry(it.cluster_resource.clone()).or_default().push(position);
        times.entry(it.cluster_id.clone()).or_default().push(it.covers());
    }
    let median = |id: &String| times[id][(times[id].len() - 1) / 2];
    for positions in resources.into_values() {
        let mut own: Vec<_> = positions.iter().map(|it| snapshots[*it].clone()).collect();
        own.sort_by_key(|(_, it)| (median(&it.cluster_id), it.cluster_id.clone(), it.revision));
        for (position, snapshot) in positions.into_iter().zip(own) {
            snapshots[position] = snapshot;
        }
    }
}

/// Lists the snapshots in a directory on every host.
pub async fn stored(fleet: &Fleet, directory: &str, of: Selection<'_>) -> Stored {
    let of = (of.cluster, of.resource, of.backup);
    let answers = fleet.observe(async |_, host| host.backups(directory, of).await).await;
    let mut found = Stored { unreachable: by_spelling(unreachable(&answers)), ..Stored::default() };
    for (key, answer) in answers {
        let Ok(answer) = answer else { continue };
        found.add(key.as_str(), answer.backups);
        if !answer.waits.is_empty() {
            found.waits.insert(key.to_string(), answer.waits);
        }
    }
    found
}

/// Lists the snapshots in an object store, through the first host that can read it.
pub async fn stored_in(fleet: &Fleet, store: &ObjectStore, of: Selection<'_>) -> Stored {
    let of = (of.cluster, of.resource, of.backup);
    let asked =
        async |key, host: host::Host| Ok((key, host.stored_backups(message(store), of).await?));
    let mut found = Stored::default();
    match fleet.first(asked).await {
        Ok((key, backups)) => {
            found.add(&store.name, backups);
            found.through = Some(key);
        }
        Err(why) => {
            found.unreachable.insert(store.name.clone(), causes(&why).into());
        }
    }
    found
}

/// Lists the snapshots of the backup with this title, at the destination that the settings on its hosts name. Those that its
/// cluster has inherited are included.
pub async fn stored_by(fleet: &Fleet, title: &str) -> Stored {
    let path = settings_path(title);
    let answers = fleet.observe(async |key, host| {
        let Ok((settings, _)) = Settings::parse(&host.read(&path, 0).await?.content) else {
            return Ok(Stored::default());
        };
        let of = settings.selection().of_any_resource();
        let (of, mut found) = ((of.cluster, of.resource, of.backup), Stored::default());
        for directory in [&settings.directory, &settings.superseded().directory] {
            found.add(&format!("{key}:{directory}"), host.backups(directory, of).await?.backups);
        }
        if let Some(store) = &settings.store {
            let backups = host.stored_backups(store_on(&host, store).await?, of).await?;
            found.add(&format!("s3://{}/{}", store.bucket.name, store.bucket.prefix), backups);
        }
        let own = &settings.cluster.resource;
        let earlier = found.predecessors(own);
        found.snapshots.retain(|(_, it)| {
            it.cluster_resource == *own || earlier.contains(&it.cluster_resource)
        });
        Ok(found)
    });
    let answers = answers.await;
    let mut all = Stored { unreachable: by_spelling(unreachable(&answers)), ..Stored::default() };
    for found in answers.into_values().flatten() {
        all.snapshots.extend(found.snapshots);
        all.unverified.extend(found.unverified);
    }
    all.sort();
    // Each host lists the same store.
    all.snapshots.dedup();
    all
}

/// Converts the store in a host's settings to the message that is sent to agents, with the credentials on that host.
pub(crate) async fn store_on(
    host: &Host,
    store: &Store,
) -> Result<messages::ObjectStore, HostError> {
    let keys = match &store.keys {
        Some(file) => host.read(file, 0).await?.content,
        None => bytes::Bytes::new(),
    };
    Ok(messages::ObjectStore { bucket: store.bucket.print().unwrap_or_default().into(), keys })
}

/// Converts a store to the message that is sent to agents.
pub(crate) fn message(store: &ObjectStore) -> messages::ObjectStore {
    let keys = store.keys.as_ref().and_then(|it| it.print().ok()).unwrap_or_default();
    let bucket = store.bucket.print().unwrap_or_default();
    messages::ObjectStore { bucket: bucket.into(), keys: keys.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the names in the order of the listing. Each snapshot has a name, a cluster ID, a revision and a time.
    fn order(all: &[(&str, &str, u64, UnixSeconds)]) -> String {
        let backup = |&(name, id, revision, taken): &(&str, &str, u64, UnixSeconds)| {
            let (name, cluster_id) = (name.to_owned(), id.to_owned());
            let manifest =
                Manifest { name: name.clone(), cluster_id, revision, taken, ..Manifest::empty() };
            Backup { name, manifest: manifest.print().unwrap().into(), ..Backup::default() }
        };
        let mut stored = Stored::default();
        stored.add("a", all.iter().map(backup).collect());
        stored.snapshots.into_iter().map(|it| it.1.name).collect()
    }

    #[test]
    fn orders_by_data_despite_wrong_clock() {
        let (a, ahead) = (("a", "1", 5, 100), ("b", "1", 6, 9000));
        assert_eq!(order(&[a, ahead, ("c", "1", 7, 300)]), "abc");
        assert_eq!(order(&[a, ("b", "1", 6, 1)]), "ab");
        // After a restore, even with a lower revision.
        assert_eq!(order(&[a, ahead, ("c", "0", 2, 300)]), "abc");
    }
}
