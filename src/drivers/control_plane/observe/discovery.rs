//! Discovery of a control plane's endpoint and CA certificates from its hosts.

use std::collections::BTreeMap;

use host::{Host, HostError};
use planner::control_plane::{CaKind, Endpoint};
use planner::health::Unusable;
use planner::name::ClusterName;
use planner::pki::rotation::{Ca, MAIN, issuers};

use crate::drivers::ca_rotation::{ROTATION_FILE, RotationFile, read_text};
use crate::drivers::control_plane::KIND;
use crate::drivers::control_plane::layout::{ca, dir};
use crate::drivers::records::{
    ControlPlaneRecord, RecordType as _, ResourceRecords, ask_with_grace, read_complete,
};
use crate::drivers::unreachable;
use crate::engine::record::Record;
use crate::engine::{Fleet, by_spelling};

/// The connection details of a control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovered {
    /// The address of the API, as `host:port`.
    pub endpoint: String,
    /// The endpoints that stay open during a move.
    pub previous_endpoints: Vec<String>,
    /// The CA certificates for clients, in PEM.
    pub ca: String,
}

/// The record and the CA certificates that one host has stored.
struct Stored {
    record: Record,
    ca: String,
    /// The revision of the host's rotation file, or 0 if no CA was ever rotated.
    rotation_revision: u64,
}

/// Reads the connection details of the control plane with this name and ID from its hosts.
///
/// # Errors
/// Returns the error of each host, by its key, if no host has the details.
pub async fn discover(
    fleet: &Fleet,
    name: &ClusterName,
    id: &str,
) -> Result<Discovered, BTreeMap<String, Unusable>> {
    let answers = ask_with_grace(fleet, async |host| read(&host, name, id).await).await;
    let found: Vec<_> = answers.values().flatten().collect();
    choose(&found).ok_or_else(|| by_spelling(unreachable(&answers)))
}

/// Takes the endpoints from the current record, and the CA certificates from the latest rotation. Among equal rotations, the majority
/// decides.
fn choose(found: &[&Stored]) -> Option<Discovered> {
    let records = ResourceRecords::new(found.iter().map(|it| &it.record).enumerate());
    let current = ControlPlaneRecord::of(records.current()?)?;
    let votes = |ca: &str| found.iter().filter(|other| other.ca == ca).count();
    let latest = found.iter().max_by_key(|it| (it.rotation_revision, votes(&it.ca)))?;
    Some(Discovered {
        endpoint: current.endpoint?,
        previous_endpoints: current.previous_endpoints,
        ca: latest.ca.clone(),
    })
}

async fn read(host: &Host, name: &ClusterName, id: &str) -> Result<Stored, HostError> {
    let failed = |reason: &str| HostError::Failed {
        host: host.name().clone(),
        call: "read the endpoint and the CA of the control plane".to_owned(),
        reason: reason.to_owned(),
    };
    let record = read_complete(host, KIND, name.as_str()).await?;
    if record.id != id {
        return Err(failed("the host belongs to another control plane of the same name"));
    }
    let endpoint = ControlPlaneRecord::of(&record).and_then(|it| it.endpoint).unwrap_or_default();
    if endpoint.parse::<Endpoint>().is_err() {
        return Err(failed("the record has no valid endpoint"));
    }
    let text = read_text(host, &format!("{}/pki", dir(name)), ROTATION_FILE).await?;
    let rotation = if text.is_empty() {
        RotationFile::default()
    } else {
        RotationFile::parse(text.as_bytes())
            .ok_or_else(|| failed("the CA rotation file cannot be read"))?
    };
    let bundle = match rotation.cas.get(MAIN).map(Ca::published) {
        Some(bundle) => bundle,
        None => read_text(host, &ca(name, CaKind::Cluster), "ca.crt").await?,
    };
    if issuers(&bundle).is_empty() {
        return Err(failed("the host has no CA certificate"));
    }
    Ok(Stored { record, ca: bundle, rotation_revision: rotation.revision })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::drivers::records::testing::record;

    #[test]
    fn takes_endpoint_from_current_record_and_ca_from_latest_rotation() {
        let stored = |revision, endpoint: &str, rotation_revision, ca: &str| Stored {
            record: record(KIND, revision, &json!({"endpoint": endpoint})),
            ca: ca.to_owned(),
            rotation_revision,
        };
        let moved = stored(2, "new:6443", 0, "old CA");
        let restored = stored(1, "old:6443", 0, "old CA");
        assert_eq!(choose(&[&moved, &restored, &restored]).unwrap().endpoint, "new:6443");
        let rotated = stored(2, "new:6443", 1, "new CA");
        assert_eq!(choose(&[&rotated, &moved, &moved]).unwrap().ca, "new CA");
    }
}
