//! Creates that have stopped halfway. They are not in the Terraform state, so Terraform never destroys them.
//!
//! The local inventory notes each create until it has finished. Such a note only says where to look: the records on the hosts decide.

use std::collections::{BTreeMap, BTreeSet};

use planner::name::List;
use serde_json::{Value as Json, json};
use tfplugin::api::{Context, Deleted, Object};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};

use super::destroy::destroy;
use super::records::Records;
use super::refresh::display_name;
use super::{HostResource, OnHosts};
use crate::drivers::records::AnyRecord;
use crate::drivers::{OwnedResource, split_answers};
use crate::engine::Fleet;
use crate::engine::record::Record;
use crate::provider::Client;
use crate::provider::host_key_pins::{HostKeyPins, Locations};
use crate::provider::inventory::UnfinishedCreate;
use crate::reports::unusable_hosts::warnings;

/// The part of an unfinished create that is on the hosts.
pub(crate) struct Leftover {
    /// The create, with the ID that the hosts have recorded.
    pub(crate) create: UnfinishedCreate,
    /// The name of the resource in messages, such as `etcd cluster "prod"`.
    pub(crate) title: String,
    /// The hosts that have its record, each with its address.
    pub(crate) hosts: Vec<String>,
    /// True if the record on any host is marked complete. The resource may then be in use, so no cleanup removes it.
    pub(crate) is_complete: bool,
    /// The resource that it depends on, according to each host.
    pub(crate) parents: Vec<Parent>,
}

/// A resource on which others depend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Parent {
    /// The resource ID of the etcd cluster or control plane that the unfinished resource depends on.
    Id(String),
    /// The control plane with these API servers, which is all that a load balancer knows of it.
    ApiServers(BTreeMap<String, String>),
}

impl Parent {
    /// Returns the resource on which the owner of a record depends.
    pub(crate) fn of(record: &Record) -> Option<Self> {
        match AnyRecord::of(record)? {
            AnyRecord::Etcd(_) => None,
            AnyRecord::ControlPlane(control_plane) => control_plane.etcd.id.map(Self::Id),
            AnyRecord::Backup(backup) => backup.cluster.id.map(Self::Id),
            AnyRecord::NodePool(pool) => pool.control_plane.id.map(Self::Id),
            AnyRecord::LoadBalancer(balancer) => balancer.backends.map(Self::ApiServers),
        }
    }
}

impl Leftover {
    /// Returns the warning of a destroy that has removed the leftover.
    pub(crate) fn removed(&self) -> Diagnostic {
        let summary = format!("The unfinished {} was removed too", self.title);
        Diagnostic::warning(summary, self.origin())
    }

    /// Returns the warning of a destroy that has not removed the leftover.
    pub(crate) fn remains(&self, how_to_abandon: &str) -> Diagnostic {
        let summary = format!("The unfinished {} is still on its hosts", self.title);
        Diagnostic::warning(summary, self.origin()).hint(how_to_abandon)
    }

    /// Returns the warning for a resource that is complete on its hosts, but missing from the Terraform state.
    pub(crate) fn missing_from_state(&self) -> Diagnostic {
        let summary = format!("The {} is still on its hosts", self.title);
        let detail = format!(
            "It is still installed on {}, although the resource that it depends on was destroyed.",
            List(&self.hosts)
        );
        Diagnostic::warning(summary, detail).hint(
            "If no Terraform state manages it, import it from one of these hosts, and destroy again.",
        )
    }

    fn origin(&self) -> String {
        format!(
            "An interrupted create left it on {}, and it is not in the Terraform state.",
            List(&self.hosts)
        )
    }
}

/// Notes a run in the local inventory if it is a create that has reached a host.
pub(super) fn note(
    client: &Client,
    owner: &OwnedResource,
    fleet: &Fleet,
    locations: &Locations,
) -> Option<UnfinishedCreate> {
    if owner.claim.id.is_some() || fleet.failures().all().len() == fleet.keys().count() {
        return None;
    }
    let mut host_keys = HostKeyPins::default();
    host_keys.take(locations, &fleet.host_keys());
    let create = UnfinishedCreate { record: owner.record(false), host_keys };
    client.inventory.as_ref()?.keep_create(&create);
    Some(create)
}

/// Returns the sentences that say how to remove the unfinished create with this ID.
pub(crate) fn how_to_abandon<R: HostResource>(client: &Client, id: &str) -> String {
    match std::env::current_exe() {
        Ok(program) if client.inventory.is_some() => format!(
            "To remove it from the hosts, run `'{}' abandon {id}` on this machine. Without this machine, stop and remove {}.",
            program.display(),
            R::CREATE_LEFTOVERS
        ),
        _ => format!("To abandon it, stop and remove {}.", R::CREATE_LEFTOVERS),
    }
}

/// Looks for a create on its hosts. Returns `None` if no host has its record.
///
/// # Errors
/// Fails if its configuration cannot be used, or if it may be on a host that does not answer.
pub(crate) async fn find<R: HostResource>(
    client: &Client,
    create: &UnfinishedCreate,
) -> Result<Option<Leftover>, Diagnostics> {
    let object = object::<R>(create, &BTreeSet::new())?;
    let title = display_name::<R>(&object.state);
    let records = Records::of(client, &object).map_err(|it| Diagnostics::from(it.into_error()))?;
    let (answers, unusable) = split_answers(records.read().await);
    let found: BTreeMap<_, _> =
        answers.into_iter().filter_map(|(key, record)| Some((key, record?))).collect();
    let Some(record) = found.values().next() else {
        if unusable.is_empty() {
            return Ok(None);
        }
        return Err(
            warnings(&unusable, |hosts| format!("{title}: {hosts} cannot be checked")).collect()
        );
    };
    let mut create = create.clone();
    create.record.id.clone_from(&record.id);
    let hosts = R::hosts(&object.state).filter(|host| found.contains_key(host.key));
    let hosts =
        hosts.map(|host| format!("{} ({})", host.key, host.host.or_default().address.or_default()));
    Ok(Some(Leftover {
        create,
        title,
        hosts: hosts.collect(),
        is_complete: found.values().any(|record| record.complete),
        parents: found.values().filter_map(Parent::of).collect(),
    }))
}

/// Removes a leftover as a destroy would, without waiting for the `lost` hosts. Returns the warnings of that destroy.
pub(crate) async fn remove<R: HostResource>(
    client: &Client,
    leftover: &Leftover,
    lost: &BTreeSet<String>,
    context: &Context,
) -> Result<Diagnostics, Diagnostics> {
    let object = object::<R>(&leftover.create, lost)?;
    let saved =
        "The command `abandon` can continue, and takes `--lost NAME` in place of `lost_hosts`.";
    match destroy::<R>(client, object, saved, context).await {
        Deleted::Gone(warnings) => Ok(warnings),
        Deleted::Remains(applied) => Err(applied.diags),
    }
}

/// Builds the object that a destroy of the create needs.
fn object<R: HostResource>(
    create: &UnfinishedCreate,
    lost: &BTreeSet<String>,
) -> Result<Object<OnHosts<R>>, Diagnostics> {
    let mut record = create.record.clone();
    // A type ignores the attributes that it does not have.
    let mut set = |attribute: &str, value: Json| record.applied.insert(attribute.to_owned(), value);
    // No apply can lift the protection of a resource that is not in the state. So it protects the data, but not the services.
    if set("deletion_protection", json!(false)) == Some(json!(true)) {
        set("on_destroy", json!("keep"));
    }
    // The object store may be why the create has failed, and the commands do not have its settings. Its snapshots stay.
    if set("store", Json::Null).is_some_and(|store| !store.is_null()) {
        set("directory", json!("/var/lib/ha/backups"));
        set("on_destroy", json!("keep"));
    }
    set("drain_on_destroy", json!(false));
    set("lost_hosts", json!(lost));
    let mut private = R::Private::default();
    R::common(&mut private).host_key_pins = create.host_keys.clone();
    Ok(Object { state: R::state_from_record(&record)?, private, identity: None })
}
