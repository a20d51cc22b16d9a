//! The entry of a resource for the local inventory, built from the records on its hosts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::join_all;

use super::answers::Answers;
use super::candidate::Candidate;
use super::members::{Member, current_members};
use crate::drivers::records::{AccessObject, AnyRecord, HostEntries, References};
use crate::drivers::{control_plane, etcd};
use crate::engine::record::Record;
use crate::engine::{Fleet, FleetKey};
use crate::provider::inventory::{Known, plain_id};

/// The hosts of a resource, by name.
type Members = BTreeMap<String, Member>;

/// Returns the current entry of a resource, or `None` if no host has a complete record of it.
pub(super) async fn current_entry(candidate: &Candidate, answers: &Answers<'_>) -> Option<Known> {
    let records = candidate.records(answers);
    let current = records.current()?;
    let members = current_members(&records, current, answers).await;

    let lagging: Vec<_> = records.lagging().iter().map(|host| host.destination()).collect();
    let lagging_members = members.iter().filter(|(_, it)| lagging.contains(&it.host.destination()));
    Some(Known {
        id: plain_id(&current.id),
        lagging: lagging_members.map(|(name, _)| name.clone()).collect(),
        resource: format!("ha_{}", current.kind),
        provider: members.values().next()?.host.login.provider.clone(),
        access: access(candidate, current, &members, answers).await?.into(),
        references: References::of(current),
    })
}

/// Builds [`Known::access`]. Returns `None` for an unknown kind of resource, or if a required value is not available.
async fn access(
    candidate: &Candidate,
    record: &Record,
    members: &Members,
    answers: &Answers<'_>,
) -> Option<AccessObject> {
    let mut access = AccessObject {
        id: Some(record.id.clone()),
        name: Some(record.name.clone()),
        hosts: members.iter().map(|(name, member)| (name.clone(), member.entry())).collect(),
        ..AccessObject::default()
    };
    let saved_ca = candidate.saved_entry.as_ref().and_then(|it| it.access.ca_certificate.clone());
    match AnyRecord::of(record)? {
        AnyRecord::Etcd(etcd) => {
            access.endpoints = Some(client_urls(&access.hosts, etcd.client_port?)?);
            access.generation = Some(etcd.restore_generation());
            let ca = etcd_ca(record, members, answers).await;
            access.ca_certificate = Some(ca.or(saved_ca)?);
        }
        AnyRecord::ControlPlane(control_plane) => {
            access.endpoint = control_plane.endpoint;
            access.previous_endpoints = control_plane.previous_endpoints;
            access.port = control_plane.port;
            let ca = control_plane_ca(record, members, answers).await;
            access.ca_certificate = Some(ca.or(saved_ca)?);
        }
        AnyRecord::Backup(backup) => {
            access.name = Some(record.name.replace('_', "/"));
            access.cluster = backup.cluster.name;
            access.keeps_snapshots = Some(backup.directory.is_some());
        }
        AnyRecord::NodePool(pool) => access.cluster = pool.control_plane.name,
        AnyRecord::LoadBalancer(_) => {}
    }
    Some(access)
}

/// Returns the client URL of each etcd member. Returns `None` if a member has no IP address.
fn client_urls(members: &HostEntries, port: u16) -> Option<Vec<Option<String>>> {
    let mut urls = Vec::new();
    for member in members.values() {
        let address = SocketAddr::new(member.serving_ip()?, port);
        urls.push(Some(format!("https://{address}")));
    }
    Some(urls)
}

/// Returns the CA certificates that most members trust. The longer bundle wins a tie, because it has both CAs of a rotation.
async fn etcd_ca(record: &Record, members: &Members, answers: &Answers<'_>) -> Option<String> {
    let name = record.name.parse().ok()?;
    let reachable = members.values().filter_map(|member| answers.get(&member.host));
    let read = join_all(reachable.map(|answer| etcd::trusted_cas(&answer.host, &name))).await;
    let bundles: Vec<String> = read.into_iter().flatten().collect();
    let votes = |bundle: &str| bundles.iter().filter(|other| *other == bundle).count();
    bundles.iter().max_by_key(|bundle| (votes(bundle), bundle.len())).cloned()
}

/// Reads the CA certificates for clients from the reachable nodes of a control plane.
async fn control_plane_ca(
    record: &Record,
    members: &Members,
    answers: &Answers<'_>,
) -> Option<String> {
    let name = record.name.parse().ok()?;
    let provider = &members.values().next()?.host.login.provider;
    let client = answers.knowledge.client(provider).ok()?;
    let mut targets = BTreeMap::new();
    for (name, member) in members {
        if let Some(answer) = answers.get(&member.host) {
            targets.insert(FleetKey::from(name), answer.target.clone());
        }
    }
    let fleet = Fleet::new(Arc::clone(&client.hosts), targets, "");
    let discovered = control_plane::discover(&fleet, &name, &record.id).await.ok()?;
    Some(discovered.ca)
}
