//! Builds a resource's entry for the local inventory from the records on its hosts.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::{Map, Value as Json, json};

use super::places::NamedPlace;
use super::survey::{Found, Lead, Survey};
use crate::drivers::operation::{role_of, serves};
use crate::drivers::record_order::{differs, newest, restore_generation};
use crate::drivers::{backup, control_plane, etcd, holders, load_balancer, node_pool};
use crate::engine::record::Record;
use crate::engine::{Fleet, FleetKey};
use crate::provider::inventory::{KEEPS_SNAPSHOTS, Known, plain_id};

/// A host that a record lists.
#[derive(Clone)]
struct Listed {
    host: NamedPlace,
    /// The address at which the host serves the cluster, which may differ from its SSH address.
    address: Json,
}

/// Lists the entries of the hosts in a record, by name. Each has an object `host`.
pub(super) fn listed_hosts(record: &Record) -> impl Iterator<Item = (&String, &Json)> {
    let applied = &record.applied;
    let own = applied.get("members").or(applied.get("nodes"));
    let list = own.or(applied.get("cluster").map(|cluster| &cluster["hosts"]));
    list.and_then(Json::as_object).or(holders(applied)).into_iter().flatten()
}

/// Returns the current entry of a resource, or `None` if no host has a complete record of it.
pub(super) async fn current(survey: &Survey<'_>, lead: &Lead) -> Option<Known> {
    let mut found = survey.records(lead);
    found.retain(|it| holders(&it.record.applied).is_none());
    let complete: Vec<&Record> =
        found.iter().map(|it| it.record).filter(|it| it.complete).collect();
    let record = newest(&complete)?;
    let hosts = hosts(survey, &found, record).await;
    let provider = hosts.values().next()?.host.place.provider.clone();
    let is_lagging = |name: &&String| {
        let identity = hosts[*name].host.place.identity();
        let own = found.iter().find(|it| it.on.place.identity() == identity);
        own.is_some_and(|own| own.record.complete && differs(own.record, record, &[]))
    };
    Some(Known {
        id: plain_id(&record.id),
        lagging: hosts.keys().filter(is_lagging).cloned().collect(),
        resource: format!("ha_{}", record.kind),
        access: access(survey, lead, record, &hosts).await?,
        provider,
    })
}

/// Returns the hosts that most of the latest complete records name. A host that only some of those name, or only the record of an
/// unfinished apply, counts if it is seen to work.
async fn hosts(
    survey: &Survey<'_>,
    found: &[Found<'_>],
    newest: &Record,
) -> BTreeMap<String, Listed> {
    let mut votes: BTreeMap<(String, String), (Listed, usize)> = BTreeMap::new();
    let mut complete = 0;
    for Found { on, record } in found.iter().filter(|it| newest.revision <= it.record.revision) {
        let weight = usize::from(record.complete);
        complete += weight;
        for (name, entry) in listed_hosts(record) {
            let Some(host) = survey.follow(on, [(name, entry)].into_iter()).pop() else { continue };
            let address = Some(&entry["address"]).filter(|it| !it.is_null());
            let listed =
                Listed { address: address.unwrap_or(&entry["host"]["address"]).clone(), host };
            votes.entry((name.clone(), listed.host.place.identity())).or_insert((listed, 0)).1 +=
                weight;
        }
    }
    let (agreed, disputed): (Vec<_>, Vec<_>) =
        votes.into_values().partition(|(_, votes)| complete < 2 * votes);
    let mut hosts = BTreeMap::new();
    for (listed, _) in disputed {
        if works(survey, &listed.host, newest).await {
            hosts.insert(listed.host.name.clone(), listed);
        }
    }
    for (mut listed, _) in agreed {
        // This machine may reach a host at another address than the one in the records.
        let is_same_host =
            |it: &&Found<'_>| it.on.name == listed.host.name && it.record.applied == newest.applied;
        if survey.answer(&listed.host.place).is_none()
            && let Some(reached) = found.iter().find(is_same_host)
        {
            listed.host = reached.on.clone();
        }
        hosts.insert(listed.host.name.clone(), listed);
    }
    hosts
}

async fn works(survey: &Survey<'_>, host: &NamedPlace, record: &Record) -> bool {
    let Some(answer) = survey.answer(&host.place) else { return false };
    match (role_of(&record.kind), record.name.parse()) {
        (Some(role), Ok(name)) => serves(role, &name, &answer.host).await,
        _ => answer.has_record_of(record),
    }
}

/// Builds [`Known::access`]. Returns `None` for a kind of resource that the commands do not know.
async fn access(
    survey: &Survey<'_>,
    lead: &Lead,
    record: &Record,
    hosts: &BTreeMap<String, Listed>,
) -> Option<Json> {
    let applied = Json::Object(record.applied.clone());
    let entry = |(name, it): (&String, &Listed)| {
        (name.clone(), json!({"host": it.host.place.host, "address": it.address}))
    };
    let listed: Map<_, _> = hosts.iter().map(entry).collect();
    let mut access = json!({"id": record.id, "name": record.name, "hosts": listed});
    let ca = match record.kind.as_str() {
        etcd::KIND => {
            let port = u16::try_from(applied["client_port"].as_u64()?).ok()?;
            let endpoint = |it: &Listed| {
                let address: IpAddr = it.address.as_str()?.trim_matches(['[', ']']).parse().ok()?;
                Some(format!("https://{}", SocketAddr::new(address, port)))
            };
            access["endpoints"] = hosts.values().map(endpoint).collect::<Option<_>>()?;
            access["generation"] = restore_generation(record).unwrap_or(0).into();
            etcd_ca(survey, record, hosts).await
        }
        control_plane::KIND => {
            access["endpoint"] = applied["endpoint"].clone();
            if applied["previous_endpoints"].as_array().is_some_and(|list| !list.is_empty()) {
                access["previous_endpoints"] = applied["previous_endpoints"].clone();
            }
            access["port"] = applied["port"].clone();
            control_plane_ca(survey, record, hosts).await
        }
        backup::KIND => {
            access["name"] = record.name.replace('_', "/").into();
            access["cluster"] = applied["cluster"]["name"].clone();
            access[KEEPS_SNAPSHOTS] = applied["directory"].is_string().into();
            return Some(access);
        }
        node_pool::KIND => {
            access["cluster"] = applied["control_plane"]["name"].clone();
            return Some(access);
        }
        load_balancer::KIND => return Some(access),
        _ => return None,
    };
    let known_ca = || lead.before.as_ref().map(|known| known.access["ca_certificate"].clone());
    access["ca_certificate"] = ca.map(Json::from).or_else(known_ca)?;
    Some(access)
}

/// Returns the CA certificates that most members trust.
async fn etcd_ca(
    survey: &Survey<'_>,
    record: &Record,
    hosts: &BTreeMap<String, Listed>,
) -> Option<String> {
    let name = record.name.parse().ok()?;
    let answers = hosts.values().filter_map(|it| survey.answer(&it.host.place));
    let all = join_all(answers.map(|answer| etcd::trusted_cas(&answer.host, &name))).await;
    let votes =
        |one: &&String| (all.iter().flatten().filter(|other| other == one).count(), one.len());
    all.iter().flatten().max_by_key(votes).cloned()
}

async fn control_plane_ca(
    survey: &Survey<'_>,
    record: &Record,
    hosts: &BTreeMap<String, Listed>,
) -> Option<String> {
    let client = survey.knowledge.client(&hosts.values().next()?.host.place.provider).ok()?;
    let target = |(name, it): (&String, &Listed)| {
        Some((FleetKey::from(name), survey.answer(&it.host.place)?.target.clone()))
    };
    let fleet =
        Fleet::new(Arc::clone(&client.hosts), hosts.iter().filter_map(target).collect(), "");
    Some(control_plane::discover(&fleet, &record.name.parse().ok()?, &record.id).await.ok()?.ca)
}
