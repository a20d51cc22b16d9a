//! The snapshot store: an S3 bucket that holds snapshots and their manifests.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use formats::backup::{
    Bucket, Found, Keys, MAX_MANIFEST, Manifest, Selection, object, own, together,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::AmazonS3Builder;
use object_store::{Error, GetResult, ObjectStore as _, ObjectStoreExt as _, PutMode, PutOptions};
use tokio::sync::mpsc;

use super::objects::{Objects, failed};
use super::parts;
use super::s3_error::{is_absent, is_not_implemented};
use crate::error::AgentError;
use crate::host::log::log;

/// The number of snapshots whose manifests are fetched, or whose objects are removed, at the same time.
const ASKED: usize = 16;

/// The snapshots in one S3 bucket.
pub(crate) struct Store {
    objects: Objects,
    keys: Option<Keys>,
}

/// The result of uploading a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Brought {
    /// The snapshot is in the bucket under this name.
    Stored(String),
    /// Another host of the cluster has already uploaded a snapshot for the same slot, and that snapshot is kept.
    OnOtherHost,
}

/// An object whose content has not been read yet.
pub(crate) struct Download {
    response: GetResult,
    /// The operation, for error messages.
    doing: String,
}

impl Download {
    /// Returns the size of the object in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.response.meta.size
    }

    /// Streams the content into `to`. Stops early if the receiver is dropped.
    pub(crate) async fn send(self, to: mpsc::Sender<Bytes>) -> Result<(), AgentError> {
        let mut parts = self.response.into_stream();
        while let Some(part) = parts.try_next().await.map_err(failed(self.doing.clone()))? {
            if to.send(part).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

impl Store {
    /// Creates the client without contacting the server. Without `keys`, it uses the credentials of the machine's role.
    pub(crate) fn open(bucket: Bucket, keys: Option<Keys>) -> Result<Self, AgentError> {
        Ok(Self { objects: Objects::open(bucket, keys.clone(), AmazonS3Builder::new())?, keys })
    }

    /// Returns a client that sends no checksum header, if that header may be why a write has failed. Some services reject it, or only
    /// on the parts of a large object. The signature of each request still covers its content.
    fn fallback<T>(&self, result: &Result<T, AgentError>) -> Option<Self> {
        let Err(AgentError::Failed { source, .. }) = result else { return None };
        if source.kind() != ErrorKind::Unsupported || self.objects.bucket.skip_checksum {
            return None;
        }
        log(&format!("trying the upload without a checksum header: {source}"));
        let bucket = Bucket { skip_checksum: true, ..self.objects.bucket.clone() };
        Self::open(bucket, self.keys.clone()).ok()
    }

    /// Verifies that the bucket will also accept snapshots that have grown too large for one request.
    pub(super) async fn try_parts(&self, manifest: &Manifest) -> Result<(), AgentError> {
        let result = parts::try_out(&self.objects, manifest).await;
        match self.fallback(&result) {
            Some(store) => parts::try_out(&store.objects, manifest).await,
            None => result,
        }
    }

    /// Lists the snapshots that match `of`, ordered by name.
    pub(crate) async fn list(&self, of: Selection<'_>) -> Result<Vec<Found>, AgentError> {
        // The longest name prefix that the selection determines.
        let begin = match (of.cluster, of.backup) {
            ("", _) => String::new(),
            (cluster, "") => format!("{cluster}."),
            (cluster, backup) => format!("{cluster}.{backup}."),
        };
        let files = self.objects.names(&begin).await?;
        let found = together(files, of).into_iter().map(async |(name, files)| {
            let manifest_file = Manifest::file_name_of(&name);
            let text = match files.get(&manifest_file) {
                Some(size) if *size <= MAX_MANIFEST => self.get(&manifest_file).await?,
                _ => None,
            };
            Ok(Found::of(name, files, text.as_deref(), object))
        });
        let found: Vec<_> = stream::iter(found).buffered(ASKED).try_collect().await?;
        Ok(own(found, of))
    }

    /// Uploads a local snapshot, and verifies it against the digest in its manifest.
    ///
    /// # Guarantees
    /// The snapshot becomes valid only when its manifest is written last, so an interrupted upload is never valid. A valid snapshot is
    /// never replaced. If a snapshot of another cluster or another slot, or an unscheduled one, has the same name, the next free name is
    /// used.
    pub(crate) async fn upload(
        &self,
        file: File,
        manifest: &Manifest,
    ) -> Result<Brought, AgentError> {
        let file = Arc::new(file);
        for named in manifest.names() {
            let mut result = self.upload_as(&file, &named).await;
            if let Some(store) = self.fallback(&result) {
                // If the header was not the cause, the first error is the one to report.
                result = store.upload_as(&file, &named).await.or(result);
            }
            if let Some(brought) = result? {
                return Ok(brought);
            }
        }
        let name = &manifest.name;
        let why = format!("every name that {name} could have in the bucket is in use");
        Err(AgentError::Refused(why))
    }

    /// Uploads the snapshot under the name in `manifest`. Returns `None` if an unrelated snapshot has that name.
    async fn upload_as(
        &self,
        file: &Arc<File>,
        manifest: &Manifest,
    ) -> Result<Option<Brought>, AgentError> {
        if let Some(there) = self.there_is(manifest).await? {
            return Ok(brought(&there, manifest));
        }
        let data = object(manifest);
        parts::send(&self.objects, Arc::clone(file), manifest, &data).await?;
        let text = manifest.print().map_err(|it| AgentError::Refused(it.to_string()))?;
        self.create(&Manifest::file_name_of(&manifest.name), text.into()).await?;
        let Some(there) = self.there_is(manifest).await? else {
            let name = &manifest.name;
            let why = format!("{name} is missing from the bucket, although its upload succeeded");
            return Err(AgentError::Refused(why));
        };
        // Another host wrote its manifest first, so the data that was just uploaded is unused.
        if object(&there) != data {
            self.objects.remove(&data).await?;
        }
        Ok(brought(&there, manifest))
    }

    /// Removes all objects of these snapshots.
    pub(crate) async fn forget(&self, all: Vec<&Found>) -> Result<(), AgentError> {
        let remove = async |found: &Found| {
            for file in found.leaving() {
                self.objects.remove(file).await?;
            }
            Ok(())
        };
        let removals: Vec<_> = all.into_iter().map(remove).collect();
        stream::iter(removals).buffer_unordered(ASKED).try_collect().await
    }

    /// Looks up a snapshot by its manifest. The result includes the reason if the snapshot is invalid. Returns `None` if there is no
    /// manifest.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<Found>, AgentError> {
        Ok(self.described(name).await?.map(|it| it.1))
    }

    async fn described(&self, name: &str) -> Result<Option<(Manifest, Found)>, AgentError> {
        let manifest_file = Manifest::file_name_of(name);
        let Some(text) = self.get(&manifest_file).await? else { return Ok(None) };
        let manifest = Manifest::parse(&text, name).map_err(|it| {
            AgentError::Refused(format!("{manifest_file} in the bucket is invalid: {it}"))
        })?;
        let data = object(&manifest);
        let mut files = BTreeMap::from([(manifest_file, text.len() as u64)]);
        match self.objects.get(&self.objects.at(&data)?, true).await {
            Ok(it) => drop(files.insert(data, it.meta.size)),
            Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(failed(format!("inspect {data}"))(error)),
        }
        Ok(Some((manifest, Found::of(name.to_owned(), files, Some(&text), object))))
    }

    /// Returns the stored manifest that has the same name as `own`. If it describes an invalid snapshot of the same cluster, deletes it
    /// and returns `None`.
    async fn there_is(&self, own: &Manifest) -> Result<Option<Manifest>, AgentError> {
        let Some((manifest, found)) = self.described(&own.name).await? else { return Ok(None) };
        if found.manifest.is_err() && manifest.cluster_resource == own.cluster_resource {
            self.objects.remove(&Manifest::file_name_of(&own.name)).await?;
            return Ok(None);
        }
        Ok(Some(manifest))
    }

    /// Returns the manifest of an uploaded snapshot under the name that it has in the bucket.
    pub(super) async fn locate(&self, manifest: &Manifest) -> Result<Manifest, AgentError> {
        for named in manifest.names() {
            if self.described(&named.name).await?.is_some_and(|it| it.0 == named) {
                return Ok(named);
            }
        }
        let (name, bucket) = (&manifest.name, &self.objects.bucket.name);
        Err(AgentError::Refused(format!("{name} is missing from the bucket {bucket}")))
    }

    /// Streams a snapshot's data into `to`. Stops early if the receiver is dropped.
    pub(crate) async fn fetch(
        &self,
        manifest: &Manifest,
        to: mpsc::Sender<Bytes>,
    ) -> Result<(), AgentError> {
        self.download(&object(manifest)).await?.send(to).await
    }

    /// Begins to download the object that has this name below the prefix.
    pub(crate) async fn download(&self, name: &str) -> Result<Download, AgentError> {
        let Bucket { name: bucket, prefix, .. } = &self.objects.bucket;
        let doing = format!("read {prefix}{name} in the bucket {bucket}");
        match self.objects.get(&self.objects.at(name)?, false).await {
            Ok(response) => Ok(Download { response, doing }),
            Err(Error::NotFound { source, .. }) if is_absent(&*source) => Err(AgentError::Refused(
                format!("the bucket {bucket} has no object with the key {prefix}{name}"),
            )),
            Err(error) => Err(failed(doing)(error)),
        }
    }

    /// Writes an object unless it already exists.
    async fn create(&self, name: &str, content: Bytes) -> Result<(), AgentError> {
        let at = self.objects.at(name)?;
        let options = PutOptions { mode: PutMode::Create, ..PutOptions::default() };
        let putting =
            || failed(format!("upload {name} to the bucket {}", self.objects.bucket.name));
        match self.objects.current.put_opts(&at, content.clone().into(), options).await {
            Ok(_) | Err(Error::AlreadyExists { .. }) => Ok(()),
            // The server does not support conditional writes. The caller has just checked that the object does not exist.
            Err(error) if is_not_implemented(&error) => {
                self.objects.current.put(&at, content.into()).await.map(drop).map_err(putting())
            }
            Err(error) => Err(putting()(error)),
        }
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, AgentError> {
        let reading = || failed(format!("read {name} in the bucket {}", self.objects.bucket.name));
        let found = match self.objects.get(&self.objects.at(name)?, false).await {
            Ok(found) => found,
            Err(Error::NotFound { source, .. }) if is_absent(&*source) => {
                return Ok(None);
            }
            Err(error) => return Err(reading()(error)),
        };
        if MAX_MANIFEST < found.meta.size {
            return Err(AgentError::Refused(format!("{name} is too large to be a manifest")));
        }
        found.bytes().await.map(Some).map_err(reading())
    }
}

/// Compares an uploaded manifest with the stored manifest of the same name. Returns `None` if both snapshots must be kept,
/// which is the case unless they are for the same slot of the same cluster.
fn brought(found: &Manifest, own: &Manifest) -> Option<Brought> {
    if found == own {
        return Some(Brought::Stored(own.name.clone()));
    }
    let is_same = found.cluster_resource == own.cluster_resource
        && own.slot.is_some()
        && found.slot == own.slot;
    is_same.then_some(Brought::OnOtherHost)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use sha256::{Sha256, hex};

    use super::*;
    use crate::host::backup::fake_bucket::{
        bucket, keys, serve_bucket, serve_strict_bucket, service,
    };

    const NAME: &str = "p.n.20261129T020000Z";
    const NEXT: &str = "p.n.20261129T020001Z";

    /// Returns a snapshot file and its manifest for the cluster with the resource ID `resource`.
    fn snapshot(resource: &str, data: &str) -> (File, Manifest) {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(data.as_bytes()).unwrap();
        let text = |it: &str| it.to_owned();
        let manifest = Manifest {
            name: text(NAME),
            cluster: text("p"),
            cluster_resource: text(resource),
            backup: text("n"),
            slot: Some(7),
            size: data.len() as u64,
            sha256: hex(&Sha256::digest(data.as_bytes())),
            ..Manifest::empty()
        };
        (file, manifest)
    }

    #[tokio::test]
    async fn keeps_snapshots_of_two_clusters_with_one_name() {
        let (at, objects, _) = serve_bucket().await;
        let store = Store::open(bucket(&at), Some(keys())).unwrap();
        let upload = async |resource: &str, data: &str| {
            let (file, manifest) = snapshot(resource, data);
            store.upload(file, &manifest).await.unwrap()
        };
        assert_eq!(upload("1", "one").await, Brought::Stored(NAME.to_owned()));
        assert_eq!(upload("2", "two").await, Brought::Stored(NEXT.to_owned()));
        // Repeat the upload as after a lost response, then upload as another host would.
        assert_eq!(upload("2", "two").await, Brought::Stored(NEXT.to_owned()));
        assert_eq!(upload("2", "too").await, Brought::OnOtherHost);
        assert_eq!(objects.lock().unwrap().len(), 4);
        let names = async |resource: &str| {
            let of = Selection { cluster: "p", resource, backup: "n" };
            let found = store.list(of).await.unwrap().into_iter();
            found.map(|it| it.manifest.unwrap().name).collect::<Vec<_>>()
        };
        assert_eq!(names("1").await, [NAME]);
        assert_eq!(names("2").await, [NEXT]);
        assert_eq!(names("").await.len(), 2);
    }

    #[tokio::test]
    async fn keeps_snapshots_of_one_second() {
        for slots in [[None, None], [Some(7), None], [None, Some(7)]] {
            let (at, objects, _) = serve_bucket().await;
            let store = Store::open(bucket(&at), Some(keys())).unwrap();
            for (slot, (data, name)) in slots.into_iter().zip([("one", NAME), ("two", NEXT)]) {
                let (file, manifest) = snapshot("1", data);
                let manifest = Manifest { slot, taken: 7, ..manifest };
                let brought = store.upload(file, &manifest).await.unwrap();
                assert_eq!(brought, Brought::Stored(name.to_owned()));
                assert_eq!(store.locate(&manifest).await.unwrap().name, name);
            }
            assert_eq!(objects.lock().unwrap().len(), 4);
        }
    }

    #[tokio::test]
    async fn omits_checksum_that_service_rejects() {
        let services: [fn(&str) -> Option<u16>; 3] = [
            |head| (head.contains("partNumber=") && head.contains("x-amz-checksum")).then_some(501),
            |head| head.contains("x-amz-checksum-algorithm").then_some(400),
            |head| head.contains("x-amz-checksum").then_some(400),
        ];
        let data = "x".repeat(6 << 20);
        for rejects in services {
            let (at, objects, _) = serve_strict_bucket(rejects).await;
            let store = Store::open(bucket(&at), Some(keys())).unwrap();
            store.try_parts(&snapshot("1", "small").1).await.unwrap();
            assert!(objects.lock().unwrap().is_empty());
            let (file, manifest) = snapshot("1", &data);
            store.upload(file, &manifest).await.unwrap();
            assert!(objects.lock().unwrap().values().any(|it| it == data.as_bytes()));
        }
    }

    #[tokio::test]
    async fn finds_early_that_service_refuses_parts() {
        let (at, _, _) =
            serve_strict_bucket(|head| head.contains("partNumber=").then_some(403)).await;
        let store = Store::open(bucket(&at), Some(keys())).unwrap();
        let error = store.try_parts(&snapshot("1", "small").1).await.unwrap_err().to_string();
        assert!(error.contains("which snapshots above 5 MiB need"), "{error}");
    }

    #[tokio::test]
    async fn requests_role_credentials() {
        let (at, asked) = service(|head| match head.split(' ').nth(1).unwrap() {
            "/latest/api/token" => (200, "token"),
            "/latest/meta-data/iam/security-credentials/" => (200, "role"),
            "/latest/meta-data/iam/security-credentials/role" => (
                200,
                "{\"Code\": \"Success\", \"Type\": \"AWS-HMAC\", \"AccessKeyId\": \"of-the-role\", \
                 \"SecretAccessKey\": \"hunter2\", \"Token\": \"t\", \
                 \"LastUpdated\": \"2026-01-01T00:00:00Z\", \"Expiration\": \"2100-01-01T00:00:00Z\"}",
            ),
            _ => (404, "<Error><Code>NoSuchKey</Code></Error>"),
        })
        .await;
        let begin = AmazonS3Builder::new().with_metadata_endpoint(&at);
        let store = Store { objects: Objects::open(bucket(&at), None, begin).unwrap(), keys: None };
        assert_eq!(store.find("p.n.1").await.unwrap(), None);
        let asked = asked.lock().unwrap().clone();
        let last = asked.last().unwrap();
        assert!(last.starts_with("GET /b/x/p.n.1.json "), "{last}");
        assert!(last.contains("Credential=of-the-role/") && !last.contains("hunter2"), "{last}");
    }

    #[tokio::test]
    async fn checks_store_without_conditions() {
        let (at, asked) = service(|head| {
            if head.starts_with("PUT") && head.contains("if-none-match: *") {
                (501, "<Error><Code>NotImplemented</Code></Error>")
            } else if head.starts_with("GET") {
                (404, "<Error><Code>NoSuchKey</Code></Error>")
            } else {
                (200, "")
            }
        })
        .await;
        let text = |it: &str| it.to_owned();
        let store = Store::open(bucket(&at), Some(keys())).unwrap();
        let sha256 = hex(&Sha256::digest(b"data"));
        let manifest = Manifest { name: text("p.n.1"), size: 4, sha256, ..Manifest::empty() };
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"data").unwrap();
        // The server accepts the manifest and then reports it missing, which must be an error.
        let printed = store.upload(file.try_clone().unwrap(), &manifest).await.unwrap_err();
        let printed = tonic::Status::from(printed).message().to_owned();
        assert_eq!(printed, "p.n.1 is missing from the bucket, although its upload succeeded");
        let line = |it: &String| it.lines().next().unwrap().to_owned();
        let mut lines: Vec<_> = asked.lock().unwrap().iter().map(line).collect();
        // The client retries the 501 response as a server error.
        lines.dedup();
        let data = object(&manifest);
        let expected = [
            text("GET /b/x/p.n.1.json HTTP/1.1"),
            format!("PUT /b/x/{data} HTTP/1.1"),
            text("PUT /b/x/p.n.1.json HTTP/1.1"),
            text("GET /b/x/p.n.1.json HTTP/1.1"),
        ];
        assert_eq!(lines, expected);

        // A snapshot that is damaged on the host is not uploaded.
        let before = asked.lock().unwrap().len();
        let manifest = Manifest { sha256: hex(&Sha256::digest(b"dada")), ..manifest };
        let printed = store.upload(file, &manifest).await.unwrap_err();
        let printed = tonic::Status::from(printed).message().to_owned();
        assert_eq!(printed, "p.n.1 is damaged on this host: its digest does not match");
        assert_eq!(asked.lock().unwrap().len(), before + 1);
    }
}
