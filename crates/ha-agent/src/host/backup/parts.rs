//! Upload of a snapshot's data to a bucket, in parts if it is large.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use formats::backup::Manifest;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{Error, MultipartId, ObjectStoreExt as _};
use sha256::{Sha256, hex};
use tokio::time::timeout;

use super::blocking;
use super::objects::{Objects, STALL, failed};
use crate::error::AgentError;
use crate::host::transfer::Transfer;

/// The size of the parts of all but very large snapshots. It is the minimum that S3 accepts for all parts but the last (Amazon S3
/// multipart upload limits).
const PART: u64 = 5 << 20;
/// The maximum number of parts. versitygw lists the parts of an object in an extended attribute, and on ext4 that holds about 800.
const MAX_PARTS: u64 = 512;
/// The maximum number of parts that are uploaded at the same time, and the maximum of their total size.
const AT_ONCE: u64 = 4;
const IN_MEMORY: u64 = 40 << 20;
/// Parts are uploaded one by one if [`PART`] bytes take longer than this. Several would share the slow link, and time out.
const SLOW: Duration = Duration::from_secs(STALL.as_secs() / 12);
/// The assumed speed in bytes per second of a slow server that joins the parts into one object. Some send nothing in that time.
const JOIN_SPEED: u64 = 10 << 20;

/// Returns the multiple of [`PART`] that is the size of the parts of a file.
fn scale(size: u64) -> u32 {
    size.div_ceil(PART * MAX_PARTS).max(1).try_into().unwrap_or(u32::MAX)
}

/// Uploads `file` as the object `name`. The object appears only if the file has the digest in its manifest.
pub(super) async fn send(
    objects: &Objects,
    file: Arc<File>,
    manifest: &Manifest,
    name: &str,
) -> Result<(), AgentError> {
    let upload = Upload { objects, at: objects.at(name)?, name };
    let mut parts = Parts { file, manifest, offset: 0, digest: Sha256::new() };
    let (client, at) = (&objects.current, &upload.at);
    if manifest.size <= PART {
        let whole = parts.next().await?.unwrap_or_default();
        parts.verify()?;
        return client.put(at, whole.into()).await.map(drop).map_err(upload.failed());
    }
    let id = client.create_multipart(at).await.map_err(upload.failed())?;
    let done = upload.in_parts(&id, parts).await;
    if done.is_err() {
        // Report the first error. Parts left by a failed abort are not a valid snapshot, and the server may clean them up.
        let _ = client.abort_multipart(at, &id).await;
    }
    done
}

/// Begins an upload in parts, sends one byte and aborts, which leaves no object. Does nothing if the snapshot itself was sent in parts.
pub(super) async fn try_out(objects: &Objects, manifest: &Manifest) -> Result<(), AgentError> {
    if PART < manifest.size {
        return Ok(());
    }
    let doing = format!(
        "make a multipart upload to the bucket {}, which snapshots above {} MiB need",
        objects.bucket.name,
        PART >> 20
    );
    let at = objects.at(&format!("{}.trial", manifest.name))?;
    let id = objects.current.create_multipart(&at).await.map_err(failed(doing.clone()))?;
    let sent = objects.current.put_part(&at, &id, 0, vec![0_u8].into()).await;
    // Uploads also work with keys that may not abort one.
    let _ = objects.current.abort_multipart(&at, &id).await;
    sent.map(drop).map_err(failed(doing))
}

struct Upload<'a> {
    objects: &'a Objects,
    at: Path,
    name: &'a str,
}

impl Upload<'_> {
    async fn in_parts(&self, id: &MultipartId, mut parts: Parts<'_>) -> Result<(), AgentError> {
        let Manifest { name, size, .. } = parts.manifest;
        let transfer = &Transfer::begin(format!("uploading {name}"), *size);
        let client = &self.objects.patient(STALL * (scale(*size) - 1))?;
        let put = |index, part: Bytes| async move {
            let length = part.len();
            let put = client.put_part(&self.at, id, index, part.into()).await;
            put.inspect(|_| transfer.advance(length)).map_err(self.failed())
        };
        let mut first = Box::pin(put(0, parts.next().await?.unwrap_or_default()));
        let (first, at_once) = match timeout(SLOW * scale(*size), &mut first).await {
            Ok(done) => (done?, (IN_MEMORY / parts.part_size()).clamp(1, AT_ONCE)),
            Err(_) => (first.await?, 1),
        };
        let (mut sent, mut running): (Vec<PartId>, _) = (vec![first], FuturesOrdered::new());
        loop {
            while (running.len() as u64) < at_once
                && let Some(part) = parts.next().await?
            {
                running.push_back(put(sent.len() + running.len(), part));
            }
            let Some(done) = running.next().await else { break };
            sent.push(done?);
        }
        parts.verify()?;
        let client = self.objects.patient(Duration::from_secs(size / JOIN_SPEED))?;
        client.complete_multipart(&self.at, id, sent).await.map(drop).map_err(self.failed())
    }

    fn failed(&self) -> impl FnOnce(Error) -> AgentError + use<> {
        failed(format!("upload {} to the bucket {}", self.name, self.objects.bucket.name))
    }
}

/// The parts of a snapshot's file, in order.
struct Parts<'a> {
    file: Arc<File>,
    manifest: &'a Manifest,
    offset: u64,
    /// The digest of the parts so far.
    digest: Sha256,
}

impl Parts<'_> {
    fn part_size(&self) -> u64 {
        PART * u64::from(scale(self.manifest.size))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, AgentError> {
        let (offset, length) =
            (self.offset, (self.manifest.size - self.offset).min(self.part_size()));
        if length == 0 {
            return Ok(None);
        }
        let (file, mut digest) = (Arc::clone(&self.file), self.digest.clone());
        let read = blocking(move || {
            let mut part = vec![0; length.try_into().unwrap_or_default()];
            file.read_exact_at(&mut part, offset).map_err(AgentError::failed("read a snapshot"))?;
            digest.update(&part);
            Ok((part, digest))
        });
        let (part, digest) = read.await?;
        (self.offset, self.digest) = (offset + length, digest);
        Ok(Some(part.into()))
    }

    fn verify(self) -> Result<(), AgentError> {
        if hex(&self.digest.finalize()) == self.manifest.sha256 {
            return Ok(());
        }
        let name = &self.manifest.name;
        Err(AgentError::Refused(format!(
            "{name} is damaged on this host: its digest does not match"
        )))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::Write as _;
    use std::sync::Mutex;

    use object_store::aws::AmazonS3Builder;

    use super::*;
    use crate::host::backup::fake_bucket::{bucket, keys, serve};

    /// Uploads `data` to a server that refuses the part `refused`. Returns the result, the parts by number, and the last request's method.
    async fn upload(data: &[u8], sha256: [u8; 32], refused: usize) -> (bool, Vec<u8>, String) {
        let parts = Arc::new(Mutex::new(BTreeMap::<usize, Vec<u8>>::new()));
        let received = Arc::clone(&parts);
        let (at, heads) = serve(move |head, body| {
            let number = head.split_once("partNumber=").map(|it| it.1[..1].parse().unwrap());
            let text = match number {
                Some(number) if number == refused => return (403, Vec::new()),
                Some(number) => {
                    received.lock().unwrap().insert(number, body).map_or("", |_| "again")
                }
                None => "<Result><UploadId>u</UploadId><ETag>x</ETag></Result>",
            };
            (200, text.into())
        })
        .await;
        let objects = Objects::open(bucket(&at), Some(keys()), AmazonS3Builder::new()).unwrap();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(data).unwrap();
        let manifest =
            Manifest { size: data.len() as u64, sha256: hex(&sha256), ..Manifest::empty() };
        let is_sent = send(&objects, Arc::new(file), &manifest, "p.db").await.is_ok();
        let joined = parts.lock().unwrap().values().cloned().collect::<Vec<_>>().concat();
        let method = heads.lock().unwrap().last().unwrap().split(' ').next().unwrap().to_owned();
        (is_sent, joined, method)
    }

    #[test]
    fn limits_number_of_parts() {
        let sizes = [0, PART * MAX_PARTS, PART * MAX_PARTS + 1, 7 << 30, 8 << 30];
        assert_eq!(sizes.map(scale), [1, 1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn completes_only_intact_upload() {
        let part = |it| vec![it; PART.try_into().unwrap()];
        let data = [(0..6).map(part).collect::<Vec<_>>().concat(), vec![9]].concat();
        let sha256 = Sha256::digest(&data);
        let (is_sent, joined, method) = upload(&data, sha256, 0).await;
        assert!(is_sent && joined == data && method == "POST", "{method}");
        for (sha256, refused) in [([0; 32], 0), (sha256, 7)] {
            let (is_sent, _, method) = upload(&data, sha256, refused).await;
            assert!(!is_sent && method == "DELETE", "{method}");
        }
    }
}
