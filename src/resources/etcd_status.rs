//! `ha_etcd_status`: how an etcd cluster is at this moment.

use std::collections::BTreeMap;

use tfplugin::api::{self, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::etcd_access::{EtcdAccessModel, open};
use super::health::{attributes, deadline};
use super::provider::{Client, Ha, Unresolved};
use super::timestamp::timestamp;
use crate::actions::etcd::{MemberReport, Report, status};
use crate::actions::health::Layer;

model! {
    /// Current state of an etcd cluster, as reported by its members.
    ///
    /// A member that does not answer has `reachable = false` and a warning with the reason; it never fails a plan. Nothing is changed
    /// on the hosts, and no lock is taken. Values can change from plan to plan, and so can whatever uses them.
    pub(crate) struct EtcdStatusModel {
        /// The cluster: `access` of an `ha_etcd_cluster`.
        cluster: Value<EtcdAccessModel> = required().from_resource(),
        /// How many hosts can fail now, whichever they are, without an outage. 0 during an outage too.
        tolerated_failures: Value<u64> = computed(),
        /// Everything that is wrong with the services on the hosts, one sentence each, and the warnings about space and expiry. Empty
        /// if all is healthy.
        problems: Value<Vec<String>> = computed(),
        /// Whether every member is a voter and serves, one of them is the leader, and there is no alarm.
        healthy: Value<bool> = computed(),
        /// Whether the cluster has quorum and accepts writes: a linearizable read succeeded.
        quorum: Value<bool> = computed(),
        /// Name of the leader; null if none is known.
        leader: Value<String> = computed(),
        /// Revision of the data, the newest that a member knows; null if none answers.
        revision: Value<u64> = computed(),
        /// Alarms, each with the member that it is about: `b: NOSPACE`.
        alarms: Value<Vec<String>> = computed(),
        /// The members of `cluster.hosts`, by name.
        members: Value<BTreeMap<String, EtcdMemberStatusModel>> = computed(),
    }
}

model! {
    /// How a member is. What is not known is null.
    pub(crate) struct EtcdMemberStatusModel {
        /// Id that etcd gave to it, in hexadecimal digits.
        id: Value<String> = computed(),
        /// Whether it is a learner, without a vote.
        learner: Value<bool> = computed(),
        /// Whether it answers, asked through its host.
        reachable: Value<bool> = computed(),
        /// Version that runs.
        version: Value<String> = computed(),
        /// Size of its data, in bytes.
        db_size: Value<u64> = computed(),
        /// When the first of its certificates expires, like `2027-02-03T04:05:06Z`.
        certificate_expires: Value<String> = computed(),
    }
}

/// The data source.
pub(super) struct EtcdStatus;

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
        let report = match open(&model.cluster, &Path::root("cluster"), client) {
            Ok((access, fleet)) => {
                let layer = Layer::Etcd(access.clone());
                let (report, health) =
                    tokio::join!(status(&fleet, &access, by), layer.check(&fleet, by));
                (model.tolerated_failures, model.problems) = attributes(&health);
                report
            }
            Err(Unresolved::Unknown(unknown)) => {
                let report = unobserved(&model.cluster);
                update_state(&mut model, report);
                let detail = format!("{unknown} is known only after apply.");
                (model.tolerated_failures, model.problems) =
                    (0.into(), vec![detail.clone()].into());
                let warning = Diagnostic::warning("The members cannot be asked yet", detail);
                return Ok(api::Answer { value: model, diags: warning.into() });
            }
            Err(Unresolved::Invalid(error)) => return Err(error.into()),
        };
        let unreachable = report.members.iter().filter_map(|(key, it)| {
            let summary = format!("{key} does not answer, or not completely");
            Some(Diagnostic::warning(summary, format!("{}.", it.trouble.as_ref()?)))
        });
        let diags = unreachable.collect();
        update_state(&mut model, report);
        Ok(api::Answer { value: model, diags })
    }
}

/// Of which nothing is known but its members.
fn unobserved(cluster: &Value<EtcdAccessModel>) -> Report {
    let hosts = cluster.known().and_then(|it| it.hosts.known());
    let keys = hosts.into_iter().flat_map(BTreeMap::keys);
    let members = keys.map(|key| (key.clone(), MemberReport::default())).collect();
    Report { members, ..Report::default() }
}

fn update_state(model: &mut EtcdStatusModel, report: Report) {
    let Report { is_healthy, has_quorum, leader, revision, alarms, members } = report;
    model.healthy = Value::Known(is_healthy);
    model.quorum = Value::Known(has_quorum);
    model.leader = leader.into();
    model.revision = revision.into();
    model.alarms = Value::Known(alarms);
    let members = members.into_iter().map(|(key, it)| (key, member(it)));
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
