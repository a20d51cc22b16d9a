//! `terraform-provider-ha snapshots`: the snapshots of a cluster's backups.

use std::io;

use jiff::Timestamp;
use planner::health::CommonCause;
use planner::name::List;
use serde::Serialize;

use super::knowledge::Knowledge;
use super::terminal::{Query, say, table};
use crate::drivers::backup::stored_by;
use crate::drivers::layer::Layer;
use crate::provider::inventory::explained;

/// A verified snapshot. `--json` prints its fields.
#[derive(Serialize)]
struct Snapshot {
    /// The name by which `restore.snapshot` selects it.
    name: String,
    taken: String,
    revision: u64,
    size: u64,
    encrypted: bool,
    /// The locations of its copies: directories of hosts, or a bucket.
    places: Vec<String>,
}

pub(super) async fn run(arguments: &Query) -> io::Result<String> {
    let knowledge = Knowledge::of_user()?;
    let failed = |errors| io::Error::other(explained(&errors));
    let mut snapshots: Vec<Snapshot> = Vec::new();
    let mut backups = knowledge.cluster(arguments.cluster.name()).await?;
    backups.retain(|known| known.resource == "ha_etcd_backup");
    if backups.is_empty() {
        return Err(io::Error::other(
            "The cluster has no backup. Remove `backup = null` from the module, or add an `ha_etcd_backup`, and apply.",
        ));
    }
    for known in &backups {
        let client = knowledge.client(&known.provider).map_err(failed)?;
        let (Layer::Backup(title), fleet) = known.open(&client).map_err(failed)? else { continue };
        let stored = stored_by(&fleet, &title).await;
        if stored.unreachable.len() == fleet.keys().count() {
            let causes = CommonCause::clauses(&stored.unreachable);
            return Err(io::Error::other(format!("No host can list the snapshots: {causes}.")));
        }
        for cause in CommonCause::group(&stored.unreachable) {
            say(&format!("Warning: the list lacks the snapshots of {cause}."));
        }
        for (name, (place, reason)) in &stored.unverified {
            say(&format!("Warning: {name} in {place} cannot be used: {reason}."));
        }
        for (place, manifest) in stored.snapshots {
            match snapshots.iter_mut().find(|it| it.name == manifest.name) {
                Some(snapshot) => snapshot.places.push(place),
                None => snapshots.push(Snapshot {
                    taken: Timestamp::from_second(manifest.taken)
                        .map(|it| it.to_string())
                        .unwrap_or_default(),
                    revision: manifest.revision,
                    size: manifest.size,
                    encrypted: manifest.is_encrypted(),
                    places: vec![place],
                    name: manifest.name,
                }),
            }
        }
    }
    arguments.format.choose(&snapshots, text(&snapshots))
}

fn text(snapshots: &[Snapshot]) -> String {
    if snapshots.is_empty() {
        return "There is no snapshot. `terraform-provider-ha snapshot` takes one.".to_owned();
    }
    let cells = |it: &Snapshot| {
        let encrypted = if it.encrypted { "yes" } else { "no" }.to_owned();
        [
            it.name.clone(),
            it.taken.clone(),
            it.size.to_string(),
            encrypted,
            List(&it.places).to_string(),
        ]
    };
    let cells: Vec<_> = snapshots.iter().map(cells).collect();
    let mut rows = vec![vec!["name", "taken", "bytes", "encrypted", "places"]];
    rows.extend(cells.iter().map(|row| row.iter().map(String::as_str).collect()));
    table(&rows).join("\n")
}
