//! Calls that take, list, download and remove etcd snapshots on a host or in an object store.

use async_recursion::async_recursion as boxed;

use super::messages::{
    BackUpRequest, Backup, FetchBackupRequest, ForgetBackupsRequest, InstallAgentRequest,
    ListBackupsReply, ListBackupsRequest, ObjectStore, SaveSnapshotReply, SaveSnapshotRequest,
};
use super::{Host, HostError, Locked};

impl Host {
    /// Lists a backup's snapshots in a directory on this host, along with any error from uploading them to the object store. The tuple
    /// holds the cluster's name, its ID and the backup's name; an empty string matches any.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    #[boxed]
    pub async fn backups(
        &self,
        directory: &str,
        (cluster, resource, name): (&str, &str, &str),
    ) -> Result<ListBackupsReply, HostError> {
        let request = ListBackupsRequest {
            directory: directory.to_owned().into(),
            cluster: cluster.to_owned(),
            name: name.to_owned(),
            cluster_resource: resource.to_owned(),
            store: None,
        };
        let call = format!("list {directory}");
        self.call(call, async |mut it| it.list_backups(request).await).await
    }

    /// Lists a backup's snapshots in an object store, which this host queries.
    ///
    /// # Errors
    /// Fails if this host cannot read the store.
    #[boxed]
    pub async fn stored_backups(
        &self,
        store: ObjectStore,
        (cluster, resource, name): (&str, &str, &str),
    ) -> Result<Vec<Backup>, HostError> {
        let request = ListBackupsRequest {
            cluster: cluster.to_owned(),
            name: name.to_owned(),
            cluster_resource: resource.to_owned(),
            store: Some(store),
            ..ListBackupsRequest::default()
        };
        let call = "list the snapshots in the backup store";
        Ok(self.call(call, async |mut it| it.list_backups(request).await).await?.backups)
    }
}

impl Locked {
    /// Saves a snapshot of an etcd member on this host to a file, after verifying its digest. Fills in the request's claim. The duration
    /// grows with the size of the database.
    ///
    /// # Errors
    /// Fails if the member returns no snapshot, the snapshot is damaged, or the disk is full. In that case no file is kept.
    #[boxed]
    pub async fn save_snapshot(
        &self,
        request: SaveSnapshotRequest,
    ) -> Result<SaveSnapshotReply, HostError> {
        let request = SaveSnapshotRequest { claim: self.claim(), ..request };
        let call = format!("save a snapshot of {}", request.member);
        self.long_call(call, async |mut it| it.save_snapshot(request).await).await
    }

    /// Copies the agent's binary to `path`, for services that run the agent. Returns false if it was already in place.
    ///
    /// # Errors
    /// Fails if the connection fails or the file cannot be written.
    #[boxed]
    pub async fn install_agent(&self, path: &str) -> Result<bool, HostError> {
        let request = InstallAgentRequest { claim: self.claim(), path: path.to_owned().into() };
        let call = format!("install the agent at {path}");
        Ok(self.call(call, async |mut it| it.install_agent(request).await).await?.changed)
    }

    /// Takes a snapshot now, as the backup settings file at the path `settings` specifies. With `drill`, the host also runs a restore
    /// drill with that snapshot. Returns the snapshot's manifest.
    ///
    /// # Errors
    /// Fails if the member returns no snapshot, the snapshot is damaged, or the disk is full. In those cases no file is kept. Also
    /// fails if the drill fails.
    #[boxed]
    pub async fn back_up(&self, settings: &str, drill: bool) -> Result<Vec<u8>, HostError> {
        self.back_up_with(settings, BackUpRequest { drill, ..BackUpRequest::default() }).await
    }

    /// Like [`Self::back_up`], with the other fields of `request`.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be taken, verified or stored.
    #[boxed]
    pub async fn back_up_with(
        &self,
        settings: &str,
        request: BackUpRequest,
    ) -> Result<Vec<u8>, HostError> {
        let request =
            BackUpRequest { claim: self.claim(), settings: settings.to_owned().into(), ..request };
        let call = format!("take a snapshot with {settings}");
        let reply = self.long_call(call, async |mut it| it.back_up(request).await).await?;
        Ok(reply.manifest.to_vec())
    }

    /// Downloads the snapshot `name` and its manifest from an object store into `directory`. Returns the manifest, and true unless the
    /// snapshot was already there.
    ///
    /// # Errors
    /// Fails if the store has no usable snapshot of that name, or if the disk is full. In that case no file is kept.
    #[boxed]
    pub async fn fetch_backup(
        &self,
        store: ObjectStore,
        name: &str,
        directory: &str,
    ) -> Result<(Vec<u8>, bool), HostError> {
        let request = FetchBackupRequest {
            claim: self.claim(),
            store: Some(store),
            name: name.to_owned(),
            directory: directory.to_owned().into(),
            foreign: false,
        };
        let call = format!("download the snapshot {name} from the backup store");
        let reply = self.long_call(call, async |mut it| it.fetch_backup(request).await).await?;
        Ok((reply.manifest.to_vec(), reply.changed))
    }

    /// Downloads another tool's object, whose `name` is relative to the store's prefix, into `directory`. Returns the path of the file.
    ///
    /// # Errors
    /// Fails if the store has no such object, or if the disk is full. In that case no file is kept.
    #[boxed]
    pub async fn fetch_object(
        &self,
        store: ObjectStore,
        name: &str,
        directory: &str,
    ) -> Result<String, HostError> {
        let request = FetchBackupRequest {
            claim: self.claim(),
            store: Some(store),
            name: name.to_owned(),
            directory: directory.to_owned().into(),
            foreign: true,
        };
        let call = format!("download the object {name} from the backup store");
        self.long_call(call, async |mut it| it.fetch_backup(request).await).await?;
        Ok(format!("{directory}/snapshot"))
    }

    /// Removes all snapshots of a backup from an object store, and returns their number.
    ///
    /// # Errors
    /// Fails if the snapshots cannot be listed or removed. Some of them may then remain.
    #[boxed]
    pub async fn forget_backups(
        &self,
        store: ObjectStore,
        (cluster, resource, name): (&str, &str, &str),
    ) -> Result<u32, HostError> {
        let request = ForgetBackupsRequest {
            claim: self.claim(),
            store: Some(store),
            cluster: cluster.to_owned(),
            name: name.to_owned(),
            cluster_resource: resource.to_owned(),
        };
        let call = format!("remove the snapshots {name} of {cluster} from the backup store");
        Ok(self.call(call, async |mut it| it.forget_backups(request).await).await?.count)
    }
}
