//! Table tests that plan `ha_etcd_cluster` from a configuration and a state, without contacting any host.
#![allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]

mod advice;
mod fault_injection;
mod moves;
mod predicted;
mod refusals;
mod replacements;
mod restores;
mod space;

use serde_json::{Value as Json, json};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Datum;

use super::model::complete;
use super::*;
use crate::engine::ApprovedChanges;
use crate::lifecycle::host_resource::{OnHosts, protects};
use crate::tests::plans::{self, edited, expect, planned};

/// Builds `members` from single-letter names, each on its own machine.
fn members(names: &str) -> Json {
    let member = |name: &str| {
        let number = name.as_bytes()[0] - b'a' + 1;
        (name.to_owned(), json!({"host": {"address": format!("192.0.2.{number}")}}))
    };
    Json::Object(names.split_whitespace().map(member).collect())
}

/// Returns the configuration of a three-member cluster, with the attributes in `edit` overridden.
fn cluster(edit: &Json) -> Json {
    let cluster = json!({"name": "prod", "version": "3.6.16", "members": members("a b c")});
    edited(cluster, edit)
}

/// Returns the model and the stored state of this configuration after an apply.
pub(crate) fn applied(edit: &Json) -> (EtcdClusterModel, Datum) {
    plans::applied(&cluster(edit), |model: &mut EtcdClusterModel| {
        (model.id, model.cluster_id) = ("1".into(), "c1".into());
        model.ca_certificate = "PEM".into();
        complete(model);
    })
}

/// The diagnostics, steps and approved changes of a plan.
#[derive(Debug, Default)]
struct Reported {
    diags: Diagnostics,
    steps: Vec<String>,
    approved: ApprovedChanges,
}

/// Validates and plans the configuration as Terraform would, and returns the diagnostics.
pub(crate) async fn plan_of(prior: Option<&Json>, edit: &Json) -> Diagnostics {
    reported(prior, edit, PrivateState::default()).await.diags
}

/// Validates and plans the configuration with this private state.
async fn reported(prior: Option<&Json>, edit: &Json, private: PrivateState) -> Reported {
    let (config, prior) = (cluster(edit), prior.map(applied));
    let (diags, change) = planned(&OnHosts(EtcdCluster), &config, prior, private).await;
    let Some(change) = change else { return Reported { diags, ..Reported::default() } };
    Reported { diags, steps: change.steps, approved: change.private.common.approved }
}

/// Returns the error that a plan shows for a refusal.
pub(crate) fn refused(refusal: &planner::etcd::Refusal) -> Diagnostic {
    spec::explain(refusal)
}

/// Returns the error that a plan shows for a refused restore.
pub(crate) fn refused_restore(refusal: &planner::etcd::restore::Refusal) -> Diagnostic {
    restore::explain(refusal)
}
