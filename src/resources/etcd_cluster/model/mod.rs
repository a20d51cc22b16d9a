//! The schema of `ha_etcd_cluster`, and its computed attributes.

pub(super) mod defragmentation;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use planner::etcd::{ClusterName, DirPath, MIN_QUOTA, MIN_STORED_QUOTA, Name, Version};
use planner::health::Findings;
use planner::pki::rotation::MAIN;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::model::{Model as _, Timeouts, same_duration};
use tfplugin::schema::{Change, Check};
use tfplugin::value::{Datum, Number, Set, Value};

use self::defragmentation::DefragmentationModel;
use super::restore::{RestoreModel, access_clone_of, access_generation};
use crate::attributes::ca_settings::{self, CaModel, CaSettings, generation};
use crate::attributes::certificates::CertificatesModel;
use crate::attributes::etcd_access::{EtcdAccessHostModel, EtcdAccessModel};
use crate::attributes::hosts::written_address;
use crate::provider::host_model::HostModel;

/// Refuses the quotas that only a stored state may have. The planner refuses still smaller ones, and names the likely unit.
fn usable_quota() -> Check {
    let too_small = Number::from(MIN_STORED_QUOTA)..Number::from(MIN_QUOTA);
    let wanted = format!("at least {MIN_QUOTA} bytes, such as 2147483648 for 2 GiB");
    Check::new(wanted, move |it| !matches!(it, Datum::Number(bytes) if too_small.contains(bytes)))
}

model! {
    /// An etcd cluster with TLS whose members run as services on existing hosts. The cluster is scaled, reconfigured and upgraded one
    /// member at a time, so that a change never costs it its quorum.
    ///
    /// Before a minor upgrade and before a member is removed, a snapshot is saved in `/var/lib/ha/etcd-<name>/snapshots` on the host of
    /// a remaining member. The newest two snapshots are kept. The apply stops unless the snapshot passes verification: its digest must
    /// match, every page that a restore needs must be readable, and it must be as recent as the member's data.
    ///
    /// If a create fails partway, the resource is not saved in the state. Its progress is recorded on the hosts, and the next apply
    /// continues from there.
    ///
    /// The private key of the cluster's CA is stored on every member's host, and never in the state. The provider holds it in memory
    /// while it copies the key between hosts or rotates the CA.
    pub(crate) struct EtcdClusterModel {
        /// Unique id of the resource. It is assigned at creation and also stored on the hosts.
        id: Value<String> = computed(),
        /// Name of the cluster: lower-case letters, digits and `-`. It is used in the cluster token, the unit `etcd-<name>` and file
        /// paths.
        name: Value<String> = required().refuses_change().check(text("1 to 40 lower-case letters, digits and `-`, with no `-` at either end", |it| it.parse::<ClusterName>().is_ok())),
        /// Version of etcd: at least 3.5.33, 3.6.14 or 3.7.1. Neither an upgrade nor a downgrade can skip a minor version.
        version: Value<String> = required().restarts("etcd").check(text("a version such as `3.6.16`", |it| it.parse::<Version>().is_ok())),
        /// Members of the cluster, keyed by a stable name. A new cluster needs 1, 3, 5 or 7 members. The maximum is 7.
        members: Value<BTreeMap<String, EtcdMemberModel>> = required().changes("members are added and removed one at a time, without replacing the cluster"),
        /// Port for client connections.
        client_port: Value<u16> = optional().default(2379).refuses_change(),
        /// Port for traffic between members.
        peer_port: Value<u16> = optional().default(2380).refuses_change(),
        /// Port for metrics, plain HTTP.
        metrics_port: Value<u16> = optional().default(2381).refuses_change(),
        /// Addresses on which `metrics_port` listens: `loopback`, or `node` to also listen on each member's address. The port serves
        /// `/metrics` and health checks without authentication, but no stored data. A local host always uses its own address. Default:
        /// `loopback`.
        metrics: Value<String> = optional().restarts("etcd").check(one_of(&["loopback", "node"])),
        /// Data directory. Default: `/var/lib/etcd/<name>`. systemd hides paths below `/home`, `/root` and `/tmp` from etcd.
        data_dir: Value<String> = optional().refuses_change().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Directory for the write-ahead log, to put it on a separate disk. Default: inside `data_dir`.
        wal_dir: Value<String> = optional().refuses_change().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Interval between the leader's heartbeats.
        heartbeat_interval: Value<Duration> = optional().default("100ms").same_when(same_duration).restarts("etcd"),
        /// Time without a heartbeat after which members elect a new leader: at least five times `heartbeat_interval`, and at most `50s`.
        election_timeout: Value<Duration> = optional().default("1s").same_when(same_duration).restarts("etcd"),
        /// Maximum size of the database in bytes, up to 8 GiB. When the quota is exhausted, etcd refuses writes until the hosts or an
        /// apply have freed space: see `defragmentation`.
        quota_backend_bytes: Value<u64> = optional().default(2_147_483_648_i64).restarts("etcd").check(usable_quota()),
        /// How long etcd keeps the history of keys before compacting it. `0s` leaves compaction to clients, such as Kubernetes API
        /// servers.
        auto_compaction_retention: Value<Duration> = optional().default("0s").same_when(same_duration).restarts("etcd"),
        /// Defragmentation, which returns the free pages of each member's database file to the file system. A service on each
        /// host runs it, whether or not Terraform is running: one member at a time, the leader last, only while all members are healthy,
        /// and only if the disk has room for a copy of the live data. A member answers no requests while it is defragmented. Default:
        /// the hosts free space when a database nears or reaches its quota, and have no schedule.
        defragmentation: Value<DefragmentationModel> = optional().changes_online(),
        /// Additional arguments for etcd, each in the form `--flag=value`. Flags that the provider sets itself are refused.
        extra_args: Value<Vec<String>> = optional().default(Datum::List(Vec::new())).restarts("etcd"),
        /// Environment variables for the etcd process. Names that begin with `ETCD_` are refused.
        environment: Value<BTreeMap<String, String>> = optional().default(Datum::Map(BTreeMap::new())).restarts("etcd"),
        /// Additional environment variables with secret values. They are not stored in the state, and only root can read them on the
        /// hosts. Requires `environment_wo_version`.
        environment_wo: Value<BTreeMap<String, String>> = optional().write_only(),
        /// Version of `environment_wo`, starting at 1. Raise it to send new values to the hosts.
        environment_wo_version: Value<i64> = optional().restarts("etcd"),
        /// Arbitrary values. Adding, changing or removing one restarts the members, one at a time.
        restart_triggers: Value<BTreeMap<String, String>> = optional().restarts("etcd"),
        /// Settings for the cluster's certificates. A certificate is renewed when a third of its lifetime remains.
        certificates: Value<CertificatesModel> = optional().default(Datum::Map(BTreeMap::new())),
        /// Your own CA, or a CA that your organisation's CA signs. Default: the hosts generate a CA.
        ca: Value<CaModel> = optional().changes(ca_settings::STARTS_ROTATION),
        /// Whether the previous CA remains trusted after a rotation. Set it to `false` once all clients have the new `ca_certificate`
        /// and a new client certificate. Default: `true`.
        trust_previous_ca: Value<bool> = optional().changes(ca_settings::FINISHES_ROTATION),
        /// Confirms that unreachable control planes already trust the new CA, or no longer exist. Otherwise a rotation cannot finish
        /// until a node of each control plane that uses this cluster has confirmed that it has the new CA. Default: `false`.
        clients_trust_new_ca: Value<bool> = optional().records_change(),
        /// Key rotations. Raise `ca` to replace the CA. The plan lists the phases of the rotation.
        rotations: Value<EtcdRotationsModel> = optional().changes(ca_settings::STARTS_ROTATION),
        /// Replaces the data of all members with a snapshot. It can also be set when the cluster is created on new hosts.
        ///
        /// The snapshot is verified before any member is stopped. The restored data is created next to the current data, which is kept.
        /// Former members cannot rejoin. Revisions continue above the old ones, so watching clients list all keys again.
        restore: Value<RestoreModel> = optional().changes("a higher `generation` replaces the data; any other change is only saved in the state"),
        /// Names of members whose machines are permanently gone. A destroy or a restore does not wait for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// Names of control planes that are gone for good, but that the hosts still record as users of the cluster. A destroy is refused
        /// while any other control plane is recorded. A restore does not wait for these, and need not name them.
        lost_control_planes: Value<BTreeSet<String>> = optional().records_change(),
        /// Whether destroying the cluster is refused.
        deletion_protection: Value<bool> = optional().default(true).records_change(),
        /// What happens to the data on a destroy, and on a host that leaves `members`: `keep` renames it to `*.aside-*`, and `purge`
        /// deletes it. A host that leaves is purged once all remaining members are healthy. Data that a repair or a restore replaced is
        /// always kept.
        on_destroy: Value<String> = optional().default("keep").records_change().check(one_of(&["keep", "purge"])),
        /// Steps that the apply of this plan performs, in order. Unlike the warning that lists them, they are part of a saved plan.
        planned_steps: Value<Vec<String>> = computed().lists_steps(),
        /// Cluster id that etcd assigned, in hexadecimal.
        cluster_id: Value<String> = computed(),
        /// Client URLs of the members, sorted by member name.
        endpoints: Value<Vec<Value<String>>> = computed(),
        /// Certificate of the cluster's CA, in PEM format. During a rotation it contains both the new and the previous certificate.
        ca_certificate: Value<String> = computed(),
        /// Certificate signing request for the next CA, in PEM format, if `ca` has no private key. The hosts store the key. Otherwise
        /// null.
        ca_signing_request: Value<String> = computed(),
        /// Differences between the hosts and the configuration that an apply would repair, one sentence each. Empty if there are none.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// Connection details that other resources need to use the cluster. They contain no secrets.
        access: Value<EtcdAccessModel> = computed(),
        /// Time limits for each operation.
        timeouts: Value<Timeouts> = timeouts(1200, 3600, 30, 600),
    }
}

model! {
    /// A member of the cluster.
    pub(crate) struct EtcdMemberModel {
        /// Machine that runs the member.
        host: Value<HostModel> = required(),
        /// IP address at which other members and clients reach this member. Default: `host.address`, which must then be an IP address.
        address: Value<String> = optional().changes("the other members get the new address, and the member restarts"),
    }
}

/// Iterates over the members. Yields nothing while `members` is unknown.
pub(super) fn members(
    model: &EtcdClusterModel,
) -> impl Iterator<Item = (&String, &EtcdMemberModel)> {
    model.members.known().into_iter().flatten()
}

/// Returns the keys of `members`.
pub(super) fn keys(model: &EtcdClusterModel) -> Vec<&str> {
    members(model).map(|(key, _)| key.as_str()).collect()
}

/// Computes `endpoints` and `access` from the other attributes.
pub(super) fn complete(model: &mut EtcdClusterModel) {
    if model.members.is_unknown() {
        (model.endpoints, model.access) = (Value::Unknown, Value::Unknown);
        return;
    }
    let port = model.client_port.clone();
    let endpoint =
        |member: &EtcdMemberModel| match (written_address(&member.host, &member.address), &port) {
            (Value::Known(address), Value::Known(port)) => {
                let ip = crate::validation::checks::ip(&address);
                let at = ip.map(|it| std::net::SocketAddr::new(it, *port).to_string());
                Value::Known(format!(
                    "https://{}",
                    at.unwrap_or_else(|| format!("{address}:{port}"))
                ))
            }
            _ => Value::Unknown,
        };
    let endpoints: Vec<_> = members(model).map(|(_, it)| endpoint(it)).collect();
    let host = |it: &EtcdMemberModel| EtcdAccessHostModel {
        host: it.host.known().map_or(Value::Unknown, |host| Value::Known(host.clone())),
        address: written_address(&it.host, &it.address),
    };
    let hosts: BTreeMap<_, _> = members(model).map(|(key, it)| (key.clone(), host(it))).collect();
    let generation = access_generation(model);
    model.endpoints = Value::Known(endpoints.clone());
    model.access = Value::Known(EtcdAccessModel {
        id: model.id.clone(),
        name: model.name.clone(),
        endpoints: Value::Known(endpoints),
        ca_certificate: model.ca_certificate.clone(),
        hosts: Value::Known(hosts),
        generation,
        clone_of: access_clone_of(model),
        election_timeout: long_election_timeout(model),
    });
}

/// Returns the election timeout if an API server would not wait that long for etcd. Any other value would plan a needless change of each
/// resource that has `access`.
fn long_election_timeout(model: &EtcdClusterModel) -> Value<Duration> {
    const DEFAULT_READY_CHECK: Duration = Duration::from_secs(2);
    match &model.election_timeout {
        Value::Known(timeout) if *timeout <= DEFAULT_READY_CHECK => Value::Null,
        timeout => timeout.clone(),
    }
}

/// Returns true if both models start etcd with the same settings, ignoring the version and the members' addresses.
pub(super) fn has_same_settings(one: &EtcdClusterModel, other: &EtcdClusterModel) -> bool {
    let mut it = EtcdClusterModel { version: other.version.clone(), ..one.clone() };
    it.take(other, |rules| !matches!(rules.change, Change::Restart(_)));
    if it.restart_triggers.or_default() == other.restart_triggers.or_default() {
        it.restart_triggers.clone_from(&other.restart_triggers);
    }
    it == *other
}

/// Parses a key of `members`. The `hosts` module reports invalid keys.
pub(super) fn name(key: &str) -> Option<Name> {
    key.parse().ok()
}

model! {
    /// Generation numbers of the cluster's keys.
    pub(crate) struct EtcdRotationsModel {
        /// Generation of the CA. Default: 1.
        ca: Value<i64> = optional().check(between(1, 1_000_000_000)),
    }
}

impl EtcdClusterModel {
    pub(super) fn cas(&self) -> CaSettings {
        CaSettings {
            what: "etcd cluster",
            generations: vec![(MAIN, generation(&self.rotations, |it| it.ca))],
            own: self.ca.clone(),
            trusts_previous: self.trust_previous_ca.clone(),
        }
    }

    /// Checks that clients would accept the certificates that `ca` signs.
    pub(super) fn verify_ca(
        &self,
        prior: Option<&Self>,
        plan: &ca_settings::CaPlan,
    ) -> Option<Diagnostic> {
        self.ca.known()?;
        let profiles = super::spec::profiles;
        self.cas().verify(plan, &profiles(self), &profiles(prior.unwrap_or(self)))
    }

    /// Plans the CA rotation, and marks the attributes that it changes as unknown.
    pub(super) fn plan_cas(
        &mut self,
        prior: Option<&Self>,
        findings: &Findings,
        known: ca_settings::Known<'_>,
    ) -> ca_settings::CaPlan {
        let plan = self.cas().plan(prior.map(Self::cas).as_ref().zip(Some(findings)), known);
        if plan.changes_outputs {
            self.ca_certificate = Value::Unknown;
        }
        if self.ca.is_null() {
            self.ca_signing_request = Value::Null;
        } else if self.ca_certificate.is_unknown() {
            self.ca_signing_request = Value::Unknown;
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use tfplugin::model::configured;

    use super::*;
    use crate::lifecycle::host_resource::Describes as _;
    use crate::resources::etcd_cluster::EtcdCluster;

    fn model(host: &Json, address: &Json, more: &Json) -> EtcdClusterModel {
        let members = json!({"a": {"host": host, "address": address}});
        let mut all = json!({"name": "prod", "version": "3.6.16", "members": members});
        for (key, value) in more.as_object().unwrap() {
            all[key] = value.clone();
        }
        let mut model: EtcdClusterModel = configured(&all).unwrap();
        model.id = "1".into();
        (model.cluster_id, model.ca_certificate) = ("c1".into(), "PEM".into());
        complete(&mut model);
        model
    }

    #[test]
    fn compares_connections_of_hosts() {
        let before = model(&json!({"address": "h"}), &json!("192.0.2.1"), &json!({}));
        let check = |host: Json, address: Json, more: Json, expected: bool| {
            let now = model(&host, &address, &more);
            assert_eq!(
                EtcdCluster::differs_only_in_transport(&now, &before),
                expected,
                "{host} {address} {more}"
            );
        };
        let at = || json!("192.0.2.1");
        check(json!({"address": "h"}), at(), json!({}), true);
        check(json!({"address": "i", "port": 1, "user": "u"}), at(), json!({}), true);
        check(
            json!({"address": "i", "connection": "edge"}),
            at(),
            json!({"lost_hosts": ["a"]}),
            true,
        );
        check(json!({"address": "i"}), json!("192.0.2.2"), json!({}), false);
        check(json!({"address": "192.0.2.1"}), json!(null), json!({}), true);
        check(json!({"address": "192.0.2.2"}), json!(null), json!({}), false);
        check(json!({"address": "i"}), at(), json!({"election_timeout": "2s"}), false);
        check(json!({"address": "i"}), at(), json!({"version": "3.7.1"}), false);
        let local = json!({"address": "127.0.0.2", "transport": "local", "root": "/a"});
        check(local, at(), json!({}), false);
        let drift = Value::Known(vec!["a: etcd-prod.service does not run".to_owned()]);
        let drifted = EtcdClusterModel { drift, ..before.clone() };
        assert!(EtcdCluster::differs_only_in_transport(&before, &drifted));
        let mut two = before.clone();
        let members = two.members.known_mut().unwrap();
        members.insert("b".to_owned(), members["a"].clone());
        assert!(!EtcdCluster::differs_only_in_transport(&two, &before));
        assert!(!EtcdCluster::differs_only_in_transport(&before, &two));
    }
}
