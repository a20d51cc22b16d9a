//! `terraform-provider-ha clusters` and `forget`: the clusters in the inventory. Neither contacts a host.

use std::collections::BTreeMap;
use std::io;

use serde::Serialize;

use super::knowledge::Knowledge;
use super::knowledge::selection::{self, Entries};
use super::status::{LAYERS, position};
use super::terminal::{Format, table};
use crate::provider::inventory::Known;

/// One cluster. `--json` prints its fields.
#[derive(Serialize)]
pub(super) struct Listing {
    /// The name for `--cluster`.
    name: String,
    /// `None` without a control plane.
    endpoint: Option<String>,
    layers: Vec<Layer>,
}

#[derive(Serialize)]
struct Layer {
    #[serde(rename = "type")]
    resource: String,
    name: String,
    /// The SSH address of each host, by its name.
    hosts: BTreeMap<String, String>,
}

pub(super) fn listings(clusters: Vec<Entries>) -> Vec<Listing> {
    let listing = |mut entries: Entries| {
        let name = selection::name(&entries).to_owned();
        entries.sort_by_key(position);
        let layer = |known: &Known| Layer {
            resource: known.resource.clone(),
            name: known.name().to_owned(),
            hosts: known
                .hosts()
                .map(|(name, address)| (name.to_owned(), address.to_owned()))
                .collect(),
        };
        Listing {
            name,
            endpoint: entries.iter().find_map(Known::endpoint).map(str::to_owned),
            layers: entries.iter().map(layer).collect(),
        }
    };
    clusters.into_iter().map(listing).collect()
}

pub(super) fn text(listings: &[Listing]) -> String {
    let paragraph = |Listing { name, endpoint, layers }: &Listing| {
        let cells: Vec<[String; 2]> = layers.iter().map(Layer::cells).collect();
        let rows: Vec<_> =
            cells.iter().map(|[title, hosts]| vec!["", title.as_str(), hosts]).collect();
        let endpoint = endpoint.as_ref().map(|it| format!(" at {it}")).unwrap_or_default();
        format!("{name}{endpoint}\n{}", table(&rows).join("\n"))
    };
    listings.iter().map(paragraph).collect::<Vec<_>>().join("\n\n")
}

impl Layer {
    fn cells(&self) -> [String; 2] {
        /// A large pool is cut short.
        const SHOWN: usize = 7;
        let kind = LAYERS.iter().find(|(resource, _)| *resource == self.resource);
        let mut hosts: Vec<_> = self
            .hosts
            .iter()
            .take(SHOWN)
            .map(|(name, address)| format!("{name} ({address})"))
            .collect();
        if SHOWN < self.hosts.len() {
            hosts.push(format!("and {} more", self.hosts.len() - SHOWN));
        }
        [
            format!("{} {}", kind.map_or(self.resource.as_str(), |it| it.1), self.name),
            hosts.join(", "),
        ]
    }
}

pub(super) fn list(format: &Format) -> io::Result<String> {
    let listings = listings(selection::clusters(&Knowledge::of_user()?.inventory.all()?));
    let none = "No cluster is known. `terraform-provider-ha connect HOST` adds one.";
    format.choose(&listings, if listings.is_empty() { none.to_owned() } else { text(&listings) })
}

pub(super) fn forget(name: &str, format: &Format) -> io::Result<String> {
    let knowledge = Knowledge::of_user()?;
    let all = knowledge.known()?;
    let forgotten = selection::named(&all, Some(name))?;
    let mut others = selection::clusters(&all);
    others.retain(|cluster| !forgotten.contains(cluster));
    let is_shared = |known: &Known| others.iter().flatten().any(|other| other.is(known));
    for known in forgotten.iter().flatten().filter(|known| !is_shared(known)) {
        knowledge.forget(known);
    }
    let listings = listings(forgotten);
    let text = format!(
        "{}\n\nThis machine has forgotten the cluster. Its hosts are unchanged.",
        text(&listings)
    );
    format.choose(&listings, text)
}
