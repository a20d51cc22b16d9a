//! The etcd CA on control plane nodes: the check that they have followed a CA rotation, and the restart after a missed rotation.

use std::collections::BTreeSet;

use host::{Host, HostError};
use planner::pki::Certificate;
use planner::pki::rotation::issuers;

use crate::drivers::ca_rotation::read_text;
use crate::drivers::control_plane::layout::{ETCD_CREDENTIALS, dir};
use crate::drivers::control_plane::{ControlPlane, KIND};
use crate::drivers::records::{ControlPlaneRecord, RecordType as _, read_record};
use crate::drivers::{launches, record_name};
use crate::engine::record::Claim;
use crate::engine::{FleetKey, most_severe};

/// Returns true if this node of the control plane `name` uses the etcd cluster with the id `cluster` and still depends on a CA other
/// than `ca` to connect to it.
pub(crate) async fn depends_on_other_ca(
    host: &Host,
    name: &str,
    cluster: &str,
    ca: &Certificate,
) -> Result<bool, HostError> {
    let claim = Claim { kind: KIND.to_owned(), name: name.to_owned(), id: None, given: None };
    let record = read_record(host, &record_name(&claim)).await?;
    let etcd = record.as_ref().and_then(ControlPlaneRecord::of).map(|it| it.etcd);
    let (Some(etcd), Ok(name)) = (etcd.filter(|it| it.has_id(cluster)), name.parse()) else {
        return Ok(false);
    };
    // An apply updates the record after it has restarted the API servers.
    let has_restarted = issuers(&etcd.ca_certificate.unwrap_or_default()).contains(ca);
    let client = read_text(host, &format!("{}/pki", dir(&name)), ETCD_CREDENTIALS[1]).await?;
    let client = Certificate::parse(client.as_bytes());
    Ok(!has_restarted || client.is_ok_and(|it| !it.is_signed_by(ca)))
}

impl ControlPlane<'_> {
    /// Forces a restart of all components on the nodes that trust none of the current etcd CAs. Such a node has missed a
    /// rotation, or etcd was recreated from a snapshot and the node's caches are stale.
    pub(crate) async fn require_restart_for_other_ca(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        let directory = self.run_config.cas().directory;
        let read = self
            .fleet
            .some(keys, async |_, host| read_text(&host, &directory, ETCD_CREDENTIALS[0]).await);
        let mut trusted = most_severe(read.await)?;
        let wanted = issuers(&self.run_config.etcd.ca);
        trusted.retain(|_, bundle| {
            let found = issuers(bundle);
            !found.is_empty() && !found.iter().any(|it| wanted.contains(it))
        });
        let keys = trusted.into_keys().collect();
        let (layouts, observations) = (&self.layouts, &self.observations);
        let done = self.fleet.some(&keys, async |key, host| {
            for (component, mut launched) in observations[&key].launched.clone() {
                launched.distrust();
                if let Some(record) = launched.record() {
                    launches::put(&host, &layouts[&key].unit(component), record).await?;
                }
            }
            Ok(())
        });
        most_severe(done.await).map(drop)
    }
}
