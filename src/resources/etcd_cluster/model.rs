//! What is written about a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use planner::etcd::{ClusterName, DirPath, LEAST_QUOTA, LEAST_STORED_QUOTA, Name, Version};
use planner::pki::rotation::MAIN;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model;
use tfplugin::model::{Model as _, Timeouts, same_duration};
use tfplugin::schema::{Change, Check};
use tfplugin::value::{Datum, Number, Set, Value};

use super::restore::{RestoreModel, shown};
use crate::resources::cas::{self, CaModel, Cas, generation};
use crate::resources::certificates::CertificatesModel;
use crate::resources::etcd_access::{EtcdAccessHostModel, EtcdAccessModel};
use crate::resources::host::HostModel;
use crate::resources::hosts::written_address;

/// Refuses the quotas that only a stored state may have. The planner refuses still smaller ones, and names the likely unit.
fn usable_quota() -> Check {
    let too_small = Number::from(LEAST_STORED_QUOTA)..Number::from(LEAST_QUOTA);
    let wanted = format!("at least {LEAST_QUOTA} bytes, such as 2147483648 for 2 GiB");
    Check::new(wanted, move |it| !matches!(it, Datum::Number(bytes) if too_small.contains(bytes)))
}

model! {
    /// An etcd cluster with TLS whose members run as services on hosts that exist already. It is created, scaled, reconfigured and
    /// upgraded one member at a time, and never loses its quorum to a change.
    ///
    /// Before a minor upgrade and before a member is removed, a verified snapshot is saved on the host of a member that stays, in
    /// `/var/lib/ha/etcd-<name>/snapshots`; the newest two are kept. It is verified when its digest is right, every page that a
    /// restore would read was read, and it is as new as the member was; otherwise the apply stops.
    ///
    /// A create that stops partway is not recorded; what was done is noted on the hosts, and an apply continues from
    /// there. The keys of the cluster's CA never leave its hosts.
    pub(crate) struct EtcdClusterModel {
        /// Assigned at create, and kept on the hosts.
        id: Value<String> = computed(),
        /// Part of the cluster's token, its unit `etcd-<name>` and its paths: lower-case letters, digits and `-`.
        name: Value<String> = required().refuses_change().check(text("1 to 40 lower-case letters, digits and `-`, none at the ends", |it| it.parse::<ClusterName>().is_ok())),
        /// Version of etcd, at least 3.5.33, 3.6.14 or 3.7.1. One minor at a time, and never lower.
        version: Value<String> = required().restarts("etcd").check(text("a version such as `3.6.16`", |it| it.parse::<Version>().is_ok())),
        /// Members by a stable name: 1, 3, 5 or 7 at create, and 7 at most.
        members: Value<BTreeMap<String, EtcdMemberModel>> = required().changes("members join and leave in place, one at a time"),
        /// Port for clients.
        client_port: Value<u16> = optional().default(2379).refuses_change(),
        /// Port for members.
        peer_port: Value<u16> = optional().default(2380).refuses_change(),
        /// Port for metrics, plain HTTP.
        metrics_port: Value<u16> = optional().default(2381).refuses_change(),
        /// Where `metrics_port` is open: `loopback`, or `node` for the address of each member too. It serves `/metrics` and health
        /// checks without authentication, and no data. A local host always uses its address. Default: `loopback`.
        metrics: Value<String> = optional().restarts("etcd").check(one_of(&["loopback", "node"])),
        /// Directory with the data. Default: `/var/lib/etcd/<name>`. systemd hides what is below `/home`, `/root` and `/tmp` from
        /// etcd.
        data_dir: Value<String> = optional().refuses_change().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Directory with the log, for a disk of its own. Default: inside `data_dir`.
        wal_dir: Value<String> = optional().refuses_change().check(text("an absolute path of letters, digits, `-`, `_`, `.` and `/`", |it| it.parse::<DirPath>().is_ok())),
        /// Time between two heartbeats of the leader.
        heartbeat_interval: Value<Duration> = optional().default("100ms").same_when(same_duration).restarts("etcd"),
        /// Time without a heartbeat until a new leader is elected; at least five heartbeats, at most `50s`.
        election_timeout: Value<Duration> = optional().default("1s").same_when(same_duration).restarts("etcd"),
        /// Limit of the size of the data, in bytes; at most 8 GiB. Once it is used up, etcd refuses writes until an apply frees
        /// space.
        quota_backend_bytes: Value<u64> = optional().default(2_147_483_648_i64).restarts("etcd").check(usable_quota()),
        /// How much history is kept. `0s`: clients compact, as API servers of Kubernetes do.
        auto_compaction_retention: Value<Duration> = optional().default("0s").same_when(same_duration).restarts("etcd"),
        /// More arguments, each `--flag=value`. What the provider sets itself is refused.
        extra_args: Value<Vec<String>> = optional().default(Datum::List(Vec::new())).restarts("etcd"),
        /// Variables of the process, none of them etcd's own.
        environment: Value<BTreeMap<String, String>> = optional().default(Datum::Map(BTreeMap::new())).restarts("etcd"),
        /// More variables, for secret values: they are not in the state, and on hosts only root can read them. Needs
        /// `environment_wo_version`.
        environment_wo: Value<BTreeMap<String, String>> = optional().write_only(),
        /// 1 or more. Raise it to send new values of `environment_wo`.
        environment_wo_version: Value<i64> = optional().restarts("etcd"),
        /// How certificates are made. They are renewed when a third of their time is left.
        certificates: Value<CertificatesModel> = optional().default(Datum::Map(BTreeMap::new())),
        /// A CA of your own, or one that the CA of your company signs. Default: the hosts make one.
        ca: Value<CaModel> = optional().changes(cas::ROTATES),
        /// Whether the previous CA stays valid after a new one has come. Set it to `false` when all clients have the new `ca_certificate`
        /// and a new certificate of their own. Default: `true`.
        trust_previous_ca: Value<bool> = optional().changes(cas::ENDS),
        /// States that control planes which cannot be reached have the new CA, or no longer exist. Without it, a rotation does not end
        /// until a node of each control plane that uses this cluster has confirmed that. Default: `false`.
        clients_trust_new_ca: Value<bool> = optional().records_change(),
        /// Raise the number to replace the CA. The plan lists the phases.
        rotations: Value<EtcdRotationsModel> = optional().changes(cas::ROTATES),
        /// Replaces the data of all members with that of a snapshot. Also at create, on new hosts.
        ///
        /// The snapshot is verified before any member is stopped. The restored data is created next to the current data, which is
        /// kept. Former members cannot rejoin, and revisions continue above the old ones, so clients that watch list everything
        /// again.
        restore: Value<RestoreModel> = optional().changes("a higher `generation` replaces the data; everything else is only recorded"),
        /// Members whose machines are gone permanently: neither a destroy nor a restore waits for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// Refuses to destroy the cluster.
        deletion_protection: Value<bool> = optional().default(true).records_change(),
        /// What a destroy does with the data: `keep` renames it to `*.aside-*`, `purge` deletes it. What a restore has replaced is
        /// kept in any case.
        on_destroy: Value<String> = optional().default("keep").records_change().check(one_of(&["keep", "purge"])),
        /// Id that etcd gave to the cluster, in hexadecimal digits.
        cluster_id: Value<String> = computed(),
        /// URLs for clients, in the order of the names of the members.
        endpoints: Value<Vec<Value<String>>> = computed(),
        /// Certificate of the cluster's CA, in PEM. During a rotation, the new one and the previous one.
        ca_certificate: Value<String> = computed(),
        /// With a `ca` that has no key: a request in PEM for the next CA, whose key stays on the hosts. Otherwise null.
        ca_signing_request: Value<String> = computed(),
        /// What an apply would repair, in sentences. Empty: all is as planned.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// What other resources need to use the cluster. It holds no secret.
        access: Value<EtcdAccessModel> = computed(),
        /// How long each operation may take.
        timeouts: Value<Timeouts> = timeouts(1200, 3600, 30, 600),
    }
}

model! {
    /// A member.
    pub(crate) struct EtcdMemberModel {
        /// The machine that it runs on.
        host: Value<HostModel> = required(),
        /// The address that the cluster uses. Default: `host.address`, which must be an IP address then.
        address: Value<String> = optional().changes("the other members get the new address, and the member restarts"),
    }
}

/// The members, as far as they are known.
pub(super) fn members(
    model: &EtcdClusterModel,
) -> impl Iterator<Item = (&String, &EtcdMemberModel)> {
    model.members.known().into_iter().flatten()
}

/// Their names.
pub(super) fn keys(model: &EtcdClusterModel) -> Vec<&str> {
    members(model).map(|(key, _)| key.as_str()).collect()
}

/// Everything computed that follows from what is configured and from what is known of the cluster.
pub(super) fn complete(model: &mut EtcdClusterModel) {
    if model.members.is_unknown() {
        (model.endpoints, model.access) = (Value::Unknown, Value::Unknown);
        return;
    }
    let port = model.client_port.clone();
    let endpoint =
        |member: &EtcdMemberModel| match (written_address(&member.host, &member.address), &port) {
            (Value::Known(address), Value::Known(port)) => {
                let ip = crate::resources::checks::ip(&address);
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
        host: it.host.known().map_or(Value::Unknown, |it| Value::Known(it.clone())),
        address: written_address(&it.host, &it.address),
    };
    let hosts: BTreeMap<_, _> = members(model).map(|(key, it)| (key.clone(), host(it))).collect();
    let generation = shown(model);
    model.endpoints = Value::Known(endpoints.clone());
    model.access = Value::Known(EtcdAccessModel {
        id: model.id.clone(),
        name: model.name.clone(),
        endpoints: Value::Known(endpoints),
        ca_certificate: model.ca_certificate.clone(),
        hosts: Value::Known(hosts),
        generation,
    });
}

/// Whether etcd would be started with the same arguments, addresses and version aside.
pub(super) fn has_same_settings(one: &EtcdClusterModel, other: &EtcdClusterModel) -> bool {
    let mut it = EtcdClusterModel { version: other.version.clone(), ..one.clone() };
    it.take(other, |rules| !matches!(rules.change, Change::Restart(_)));
    it == *other
}

/// The name, which has passed its check in `hosts`.
pub(super) fn name(key: &str) -> Option<Name> {
    key.parse().ok()
}

model! {
    /// Generations of keys.
    pub(crate) struct EtcdRotationsModel {
        /// Generation of the CA. Default: 1.
        ca: Value<i64> = optional().check(between(1, 1_000_000_000)),
    }
}

impl EtcdClusterModel {
    pub(super) fn cas(&self) -> Cas {
        Cas {
            what: "etcd cluster",
            generations: vec![(MAIN, generation(&self.rotations, |it| it.ca))],
            own: self.ca.clone(),
            trusts_previous: self.trust_previous_ca.clone(),
        }
    }

    /// Checks that clients would accept the certificates that `ca` signs.
    pub(super) fn verify_ca(&self, prior: Option<&Self>, plan: &cas::CaPlan) -> Option<Diagnostic> {
        self.ca.known()?;
        let profiles = super::spec::profiles;
        self.cas().verify(plan, &profiles(self), &profiles(prior.unwrap_or(self)))
    }

    /// What a rotation changes becomes unknown.
    pub(super) fn plan_cas(&mut self, prior: Option<&Self>, known: cas::Known<'_>) -> cas::CaPlan {
        let prior = prior.map(|it| (it.cas(), it.drift.or_default()));
        let plan = self.cas().plan(prior.as_ref().map(|it| (&it.0, &it.1[..])), known);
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
    use crate::resources::etcd_cluster::EtcdCluster;
    use crate::resources::host_resource::HostResource as _;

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
