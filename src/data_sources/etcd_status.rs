//! `ha_etcd_status`: a data source for the current health of an etcd cluster.

use std::collections::BTreeMap;

use tfplugin::api::{self, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use crate::attributes::etcd_access::{EtcdAccessModel, open};
use crate::attributes::timestamp::timestamp;
use crate::drivers::etcd::{MemberReport, Report};
use crate::drivers::layer::Layer;
use crate::provider::{Client, Ha, Unresolved};
use crate::reports::health::{attributes, deadline};
use crate::reports::{unusable_hosts, zones};

model! {
    /// Current state of an etcd cluster, as reported by its members.
    ///
    /// An unreachable member gets `reachable = false` and a warning with the reason. It never fails a plan. Reading the status changes
    /// nothing on the hosts and takes no lock. The values can change from one plan to the next, and so can anything that depends on
    /// them.
    pub(crate) struct EtcdStatusModel {
        /// The `access` attribute of an `ha_etcd_cluster`.
        cluster: Value<EtcdAccessModel> = required().from_resource(),
        /// Number of arbitrary hosts that can fail now without causing an outage. It is also 0 during an outage.
        tolerated_failures: Value<u64> = computed(),
        /// True if all hosts of any one zone can fail now without causing an outage. Null unless every host has a `zone`.
        tolerates_zone_failure: Value<bool> = computed(),
        /// Problems with the services on the hosts, and warnings about space and expiry, one sentence each. Empty if everything is
        /// healthy.
        problems: Value<Vec<String>> = computed(),
        /// Whether all members are healthy voters, the cluster has a leader, and no alarm is active.
        healthy: Value<bool> = computed(),
        /// Whether the cluster has quorum and accepts writes: a linearizable read succeeded.
        quorum: Value<bool> = computed(),
        /// Name of the leader, or null if no leader is known.
        leader: Value<String> = computed(),
        /// Highest revision that any member reports, or null if no member answers.
        revision: Value<u64> = computed(),
        /// Active alarms, each with the affected member, such as `b: NOSPACE`.
        alarms: Value<Vec<String>> = computed(),
        /// Status of each member in `cluster.hosts`, by name.
        members: Value<BTreeMap<String, EtcdMemberStatusModel>> = computed(),
    }
}

model! {
    /// Status of one member. Values that could not be determined are null.
    pub(crate) struct EtcdMemberStatusModel {
        /// Member id that etcd assigned, in hexadecimal.
        id: Value<String> = computed(),
        /// Whether the member is a learner, which cannot vote.
        learner: Value<bool> = computed(),
        /// Whether the member answers a request sent through its host.
        reachable: Value<bool> = computed(),
        /// Version of etcd that the member runs.
        version: Value<String> = computed(),
        /// Size of the member's database, in bytes.
        db_size: Value<u64> = computed(),
        /// Earliest expiry time of the member's certificates, such as `2027-02-03T04:05:06Z`.
        certificate_expires: Value<String> = computed(),
    }
}

/// The `ha_etcd_status` data source.
pub(crate) struct EtcdStatus;

impl DataSource for EtcdStatus {
    const NAME: &'static str = "ha_etcd_status";
    type Provider = Ha;
    type Model = EtcdStatusModel;

    async fn read(
        &self,
        client: &Client,
        mut model: EtcdStatusModel,
        context: &Context,
    ) -> Result<api::Answer<EtcdStatusModel>, Diagnostics> {
        let by = deadline(context);
        let (report, is_reported) = match open(&model.cluster, &Path::root("cluster"), client) {
            Ok((access, fleet)) => {
                let checked = client.checks.take_or_check(&Layer::Etcd(access), &fleet, by).await;
                (model.tolerated_failures, model.problems) = attributes(&checked.reading.health);
                let hosts = model.cluster.or_default().hosts.or_default();
                let zones =
                    zones::zones(hosts.iter().map(|(key, entry)| (key.as_str(), &entry.host)));
                model.tolerates_zone_failure = zones::tolerance(&zones, &checked.reading.health);
                (checked.reading.etcd.unwrap_or_default(), checked.is_reported)
            }
            Err(Unresolved::Unknown(unknown)) => {
                let report = unobserved(&model.cluster);
                update_state(&mut model, report);
                let detail = format!("{unknown} is known only after apply.");
                model.tolerated_failures = 0.into();
                model.tolerates_zone_failure = Value::Null;
                model.problems = vec![detail.clone()].into();
                let warning = Diagnostic::warning("The etcd status is not available yet", detail);
                return Ok(api::Answer { value: model, diags: warning.into() });
            }
            Err(Unresolved::Invalid(error)) => return Err(error.into()),
        };
        let failures =
            report.members.iter().filter_map(|(key, it)| Some((key, it.trouble.as_ref()?)));
        let title = |hosts: &str| format!("The status of etcd on {hosts} is missing or incomplete");
        let diags = unusable_hosts::warnings(failures, title).filter(|_| !is_reported).collect();
        update_state(&mut model, report);
        Ok(api::Answer { value: model, diags })
    }
}

/// Returns a report that lists the members without any status.
fn unobserved(cluster: &Value<EtcdAccessModel>) -> Report {
    let hosts = cluster.known().and_then(|it| it.hosts.known());
    let keys = hosts.into_iter().flat_map(BTreeMap::keys);
    let members = keys.map(|key| (key.into(), MemberReport::default())).collect();
    Report { members, ..Report::default() }
}

fn update_state(model: &mut EtcdStatusModel, report: Report) {
    let Report { is_healthy, has_quorum, leader, revision, alarms, members } = report;
    model.healthy = Value::Known(is_healthy);
    model.quorum = Value::Known(has_quorum);
    model.leader = leader.into();
    model.revision = revision.into();
    model.alarms = Value::Known(alarms);
    let members = members.into_iter().map(|(key, it)| (key.to_string(), member(it)));
    model.members = Value::Known(members.collect());
}

fn member(it: MemberReport) -> EtcdMemberStatusModel {
    let MemberReport { id, is_learner, reported, expires, .. } = it;
    EtcdMemberStatusModel {
        id: id.map(|it| it.to_string()).into(),
        learner: is_learner.into(),
        reachable: Value::Known(reported.is_some()),
        version: reported.as_ref().map(|it| it.version.clone()).into(),
        db_size: reported.as_ref().map(|it| it.db_size).into(),
        certificate_expires: expires.map(timestamp).into(),
    }
}
