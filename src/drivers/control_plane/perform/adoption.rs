//! Adoption of objects that were restored from another tool's snapshot.
//!
//! A new control plane refuses objects that it did not write, because it lacks the keys of their owner. A snapshot of a cluster that
//! was built by other means has no owner here, and if its Secrets are unencrypted, it needs no key. The restore of such a snapshot leaves
//! an offer on the etcd hosts, and so does the restore that makes a clone. The first control plane that registers with etcd takes the
//! offer, and no other can use it afterwards.

use host::{File, Host, HostError, Locked};
use planner::etcd::{ClusterName, state_directory};
use serde::{Deserialize, Serialize};

use crate::drivers::control_plane::ControlPlane;

/// The maximum size of the offer's file in bytes.
const MAX_BYTES: u64 = 4096;

/// The only `etcd_prefix` below which a restore checks the Secrets.
const CHECKED_PREFIX: &str = "/registry";

/// The permission for one control plane to adopt restored objects. This is a stored format.
#[derive(Debug, Serialize, Deserialize)]
struct Offer {
    /// The generation of the restore.
    generation: u64,
    /// The ID of the control plane that has taken the offer.
    taken_by: Option<String>,
}

fn path(cluster: &ClusterName) -> String {
    format!("{}/adoption.json", state_directory(cluster))
}

impl Offer {
    async fn read(host: &Host, cluster: &ClusterName) -> Result<Option<Self>, HostError> {
        Ok(serde_json::from_slice(&host.read(&path(cluster), MAX_BYTES).await?.content).ok())
    }

    async fn write(&self, host: &Locked, cluster: &ClusterName) -> Result<(), HostError> {
        // Serialising a number and a string cannot fail.
        let content = serde_json::to_vec(self).unwrap_or_default();
        let file = File { path: path(cluster), content, mode: 0o600, ..File::default() };
        host.put(file).await.map(drop)
    }
}

/// Offers the objects that the restore of `generation` brings for adoption. With `None`, withdraws the offer of an earlier restore.
pub(crate) async fn offer_adoption(
    host: &Locked,
    cluster: &ClusterName,
    generation: Option<u64>,
) -> Result<(), HostError> {
    match generation {
        Some(generation) => {
            host.make_directory(&state_directory(cluster), 0o700, ("", ""), true).await?;
            Offer { generation, taken_by: None }.write(host, cluster).await
        }
        None if Offer::read(host, cluster).await?.is_none() => Ok(()),
        None => host.remove(&path(cluster), false).await.map(drop),
    }
}

/// Takes the offer on an etcd host for the control plane `id`, if there is one that is still open.
pub(crate) async fn take_offer(
    host: &Locked,
    cluster: &ClusterName,
    id: &str,
) -> Result<(), HostError> {
    match Offer::read(host, cluster).await? {
        Some(Offer { generation, taken_by: None }) => {
            Offer { generation, taken_by: Some(id.to_owned()) }.write(host, cluster).await
        }
        _ => Ok(()),
    }
}

impl ControlPlane<'_> {
    /// Returns true if the last restore of etcd has offered its objects, and no other control plane has taken the offer.
    pub(crate) async fn may_adopt(&self) -> bool {
        let desired = &self.run_config.desired;
        if desired.etcd_prefix.as_str() != CHECKED_PREFIX && desired.etcd.clone.is_none() {
            return false;
        }
        let (cluster, id) = (&self.run_config.etcd.name, &self.run_config.own.id);
        let answers = self.etcd.observe(async |_, host| Offer::read(&host, cluster).await).await;
        let mut offers: Vec<_> = answers.into_values().flatten().flatten().collect();
        offers.retain(|it| it.generation == self.run_config.desired.etcd.generation);
        !offers.is_empty() && offers.iter().filter_map(|it| it.taken_by.as_ref()).all(|it| it == id)
    }
}
