//! Plans as an engine makes them, from a configuration and a state, in tables. No host is asked.
#![allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]

mod predicted;
mod refusals;
mod restores;

use serde_json::{Value as Json, json};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Datum;

use super::model::complete;
use super::*;
use crate::resources::host_resource::{OnHosts, protects};
use crate::resources::planned::{self, edited, expect, planned};

/// Members by letters, each on a machine of its own.
fn members(names: &str) -> Json {
    let member = |name: &str| {
        let number = name.as_bytes()[0] - b'a' + 1;
        (name.to_owned(), json!({"host": {"address": format!("192.0.2.{number}")}}))
    };
    Json::Object(names.split_whitespace().map(member).collect())
}

/// A cluster of three, with these attributes instead.
fn cluster(edit: &Json) -> Json {
    let cluster = json!({"name": "prod", "version": "3.6.16", "members": members("a b c")});
    edited(cluster, edit)
}

/// What was planned for such a configuration, and its state once that was applied.
pub(in crate::resources) fn applied(edit: &Json) -> (EtcdClusterModel, Datum) {
    planned::applied(&cluster(edit), |model: &mut EtcdClusterModel| {
        (model.id, model.cluster_id) = ("1".into(), "c1".into());
        model.ca_certificate = "PEM".into();
        complete(model);
    })
}

/// What a plan reports.
#[derive(Debug, Default)]
struct Reported {
    diags: Diagnostics,
    steps: Vec<String>,
    approved: ApprovedChanges,
}

/// As an engine validates and plans it.
pub(in crate::resources) async fn plan_of(prior: Option<&Json>, edit: &Json) -> Diagnostics {
    reported(prior, edit, PrivateState::default()).await.diags
}

/// The same, with this next to the state.
async fn reported(prior: Option<&Json>, edit: &Json, private: PrivateState) -> Reported {
    let (config, prior) = (cluster(edit), prior.map(applied));
    let (diags, change) = planned(&OnHosts(EtcdCluster), &config, prior, private).await;
    let Some(change) = change else { return Reported { diags, ..Reported::default() } };
    Reported { diags, steps: change.steps, approved: change.private.approved }
}

/// A refusal as a plan shows it.
pub(in crate::resources) fn refused(refusal: &planner::etcd::Refusal) -> Diagnostic {
    spec::explain(refusal)
}

/// The same of a restore.
pub(in crate::resources) fn refused_restore(
    refusal: &planner::etcd::restore::Refusal,
) -> Diagnostic {
    restore::explain(refusal)
}
