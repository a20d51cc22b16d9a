//! Things that stay on the hosts until the user acts: data that was set aside, and the previous CA of a rotation. Only `status` asks
//! for them.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::health::Advisory;

use super::ca_rotation::{ROTATION_FILE, RotationFile, read_text};
use super::layer::Layer;
use super::records::{EtcdRecord, RecordType as _, ask_with_grace, read_current};
use super::{control_plane, etcd, etcd_client};
use crate::engine::Fleet;

/// The number of directory levels that are measured. The data of etcd is in `member/snap` and `member/wal`.
const DEPTH: usize = 3;

/// Returns the reminders for a layer on the hosts of `fleet`. `others` has the remaining hosts of its cluster, which it may have left.
pub async fn reminders(layer: &Layer, fleet: &Fleet, others: &[Fleet]) -> Vec<Advisory> {
    let (keys, mut directories) = match layer {
        Layer::Etcd(access) => (etcd_client::certificates(access.name.as_str()), Vec::new()),
        Layer::ControlPlane(access) => {
            let directory = control_plane::dir(&access.name);
            (format!("{directory}/pki"), vec![directory])
        }
        Layer::LoadBalancer(_) | Layer::Backup(_) | Layer::NodePool(_) => return Vec::new(),
    };
    if let Layer::Etcd(access) = layer
        && let Ok(record) = read_current(fleet, etcd::KIND, access.name.as_str()).await
        && let Some(record) = EtcdRecord::of(&record)
    {
        directories
            .push(record.data_dir.unwrap_or_else(|| format!("/var/lib/etcd/{}", access.name)));
        directories.extend(record.wal_dir);
    }
    let fleets = others.iter().chain([fleet]);
    let searches =
        fleets.map(|it| ask_with_grace(it, async |host| set_aside(&host, &directories).await));
    let (found, rotations) = tokio::join!(
        join_all(searches),
        ask_with_grace(fleet, async |host| has_open_rotation(&host, &keys).await)
    );
    let by_host: BTreeMap<_, _> = found.into_iter().flatten().collect();
    let mut advisories = Vec::new();
    for (host, found) in by_host {
        if let Some(sizes) = found.ok().filter(|it| !it.is_empty()) {
            advisories.push(Advisory::SetAside(host.to_string(), sizes));
        }
    }
    if rotations.values().any(|it| matches!(it, Ok(true))) {
        advisories.push(Advisory::OpenCaRotation);
    }
    advisories
}

async fn has_open_rotation(host: &Host, directory: &str) -> Result<bool, HostError> {
    let file = RotationFile::parse(read_text(host, directory, ROTATION_FILE).await?.as_bytes());
    Ok(file.is_some_and(|it| it.cas.values().any(|ca| ca.previous.is_some())))
}

/// Returns the size in bytes of each copy of these directories that was set aside, by its path.
async fn set_aside(
    host: &Host,
    directories: &[String],
) -> Result<BTreeMap<String, u64>, HostError> {
    let mut sizes = BTreeMap::new();
    for directory in directories {
        let Some((parent, name)) = directory.rsplit_once('/') else { continue };
        let beginning = format!("{name}.aside-");
        // A mount point cannot be renamed, so its content is set aside inside it.
        let (paths, _) = list(host, vec![parent.to_owned(), directory.clone()]).await?;
        for path in paths {
            if path.rsplit('/').next().is_some_and(|it| it.starts_with(&beginning)) {
                let size = size_of(host, &path).await?;
                sizes.insert(path, size);
            }
        }
    }
    Ok(sizes)
}

async fn size_of(host: &Host, directory: &str) -> Result<u64, HostError> {
    let (mut level, mut total) = (vec![directory.to_owned()], 0);
    for _ in 0..DEPTH {
        let (entries, size) = list(host, level).await?;
        level = entries;
        total += size;
    }
    Ok(total)
}

/// Returns the paths of the entries in these directories, and their total size. A path that is no directory is skipped.
async fn list(host: &Host, directories: Vec<String>) -> Result<(Vec<String>, u64), HostError> {
    let directories = directories.into_iter().map(Into::into).collect();
    let facts = host.facts(FactsRequest { directories, ..FactsRequest::default() }).await?;
    let mut paths = Vec::new();
    for directory in &facts.directories {
        let path = String::from_utf8_lossy(&directory.path);
        paths.extend(directory.names.iter().map(|name| format!("{path}/{name}")));
    }
    Ok((paths, facts.directories.iter().map(|it| it.size).sum()))
}
