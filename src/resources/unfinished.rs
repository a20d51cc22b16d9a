//! The removal of unfinished creates of any type: together with the resource that they depend on, or by the command `abandon`.

use std::collections::BTreeSet;

use formats::consumers::Consumers;
use futures_util::future::BoxFuture;
use tfplugin::api::{Context, Object};
use tfplugin::diagnostics::Diagnostics;

use super::control_plane::ControlPlane;
use super::etcd_backup::EtcdBackup;
use super::etcd_cluster::{EtcdCluster, consumer_fleet};
use super::load_balancer::LoadBalancer;
use super::node_pool::NodePool;
use crate::drivers::records::read_stored;
use crate::engine::record::Record;
use crate::lifecycle::host_resource::records::Records;
use crate::lifecycle::host_resource::unfinished::{self, Leftover, Parent};
use crate::lifecycle::host_resource::{Describes as _, HostResource, OnHosts};
use crate::provider::Client;
use crate::provider::inventory::{UnfinishedCreate, explained};

type Pending<'a, T> = BoxFuture<'a, Result<T, Diagnostics>>;

/// The functions of [`unfinished`], for a type that is known only from a record.
pub(crate) trait AnyType: Sync {
    fn find<'a>(
        &self,
        client: &'a Client,
        create: &'a UnfinishedCreate,
    ) -> Pending<'a, Option<Leftover>>;
    fn remove<'a>(
        &self,
        client: &'a Client,
        leftover: &'a Leftover,
        lost: &'a BTreeSet<String>,
        context: &'a Context,
    ) -> Pending<'a, Diagnostics>;
    fn how_to_abandon(&self, client: &Client, leftover: &Leftover) -> String;
}

impl<R: HostResource> AnyType for R {
    fn find<'a>(
        &self,
        client: &'a Client,
        create: &'a UnfinishedCreate,
    ) -> Pending<'a, Option<Leftover>> {
        Box::pin(unfinished::find::<R>(client, create))
    }

    fn remove<'a>(
        &self,
        client: &'a Client,
        leftover: &'a Leftover,
        lost: &'a BTreeSet<String>,
        context: &'a Context,
    ) -> Pending<'a, Diagnostics> {
        Box::pin(unfinished::remove::<R>(client, leftover, lost, context))
    }

    fn how_to_abandon(&self, client: &Client, leftover: &Leftover) -> String {
        unfinished::how_to_abandon::<R>(client, &leftover.create.record.id)
    }
}

/// Returns the type of the resource that a create makes.
pub(crate) fn type_of(create: &UnfinishedCreate) -> Option<&'static dyn AnyType> {
    Some(match create.record.kind.as_str() {
        ControlPlane::KIND => &ControlPlane,
        EtcdBackup::KIND => &EtcdBackup,
        EtcdCluster::KIND => &EtcdCluster,
        LoadBalancer::KIND => &LoadBalancer,
        NodePool::KIND => &NodePool,
        _ => return None,
    })
}

/// Removes the unfinished creates that depend on an object which is about to be destroyed. `identities` are the ways in which they
/// refer to it. Returns a warning for each create, which says how to remove it if that has failed.
pub(super) async fn remove_dependents<R: HostResource>(
    client: &Client,
    object: &Object<OnHosts<R>>,
    identities: &[Parent],
    lost: &BTreeSet<String>,
    context: &Context,
) -> Diagnostics {
    let mut creates = noted_creates(client);
    creates.extend(recorded_creates(client, object).await);
    creates.retain(|create| {
        Parent::of(&create.record).is_some_and(|parent| identities.contains(&parent))
    });
    let mut warnings = Diagnostics::new();
    let mut remaining = BTreeSet::new();
    for create in &creates {
        let Some(kind) = type_of(create) else { continue };
        let Ok(Some(leftover)) = kind.find(client, create).await else { continue };
        let id = &leftover.create.record.id;
        // Another cluster may have taken over the name and the hosts since the create was noted.
        if remaining.contains(id)
            || !leftover.parents.iter().any(|parent| identities.contains(parent))
        {
            continue;
        }
        if leftover.is_complete {
            warnings.push(leftover.missing_from_state());
            remaining.insert(id.clone());
            continue;
        }
        match kind.remove(client, &leftover, lost, context).await {
            Ok(more) => {
                client.inventory.iter().for_each(|inventory| inventory.forget_create(create));
                warnings.push(leftover.removed());
                warnings.extend(more);
            }
            Err(errors) => {
                client.inventory.iter().for_each(|inventory| inventory.keep_create(create));
                let warning = leftover.remains(&kind.how_to_abandon(client, &leftover));
                warnings.push(warning.hint(explained(&errors).trim_end()));
                remaining.insert(id.clone());
            }
        }
    }
    warnings
}

/// Warns if this machine has begun to create an etcd cluster of this name, and has not finished. No destroy removes such a cluster,
/// because it depends on no other resource.
pub(super) async fn warn_of_etcd_cluster(client: &Client, name: &str) -> Diagnostics {
    let mut creates = noted_creates(client);
    creates.retain(|create| create.record.kind == EtcdCluster::KIND && create.record.name == name);
    for create in &creates {
        if let Ok(Some(leftover)) = EtcdCluster.find(client, create).await
            && !leftover.is_complete
        {
            return leftover.remains(&EtcdCluster.how_to_abandon(client, &leftover)).into();
        }
    }
    Diagnostics::new()
}

/// Lists the unfinished creates that were begun on this machine.
fn noted_creates(client: &Client) -> Vec<UnfinishedCreate> {
    let entries =
        client.inventory.iter().flat_map(|inventory| inventory.creates().unwrap_or_default());
    entries.map(|entry| entry.create).collect()
}

/// Lists the unfinished records on the hosts of an object, and on those of the control planes that have registered with it.
async fn recorded_creates<R: HostResource>(
    client: &Client,
    object: &Object<OnHosts<R>>,
) -> Vec<UnfinishedCreate> {
    let Ok(Records { fleet, name }) = Records::of(client, object) else { return Vec::new() };
    let mut stored = read_stored(&fleet).await;
    let mut consumers = Consumers::default();
    for record in
        stored.iter().filter(|record| record.name.strip_suffix(".consumers") == Some(&name))
    {
        consumers
            .0
            .extend(serde_json::from_slice::<Consumers>(&record.content).unwrap_or_default().0);
    }
    for consumer in consumers.0.values() {
        if let Some(nodes) = consumer_fleet(consumer, client, fleet.failures()) {
            stored.extend(read_stored(&nodes).await);
        }
    }
    let host_keys = R::common(&mut object.private.clone()).host_key_pins.clone();
    let records = stored.iter().filter_map(|it| Record::parse(it.format, &it.content).ok());
    records
        .filter(|record| !record.complete)
        .map(|record| UnfinishedCreate { record, host_keys: host_keys.clone() })
        .collect()
}
