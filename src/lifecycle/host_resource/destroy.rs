//! The run that removes a resource from its hosts.

use std::collections::BTreeSet;

use tfplugin::api::{Applied, Context, Deleted, Object};

use super::refresh::display_name;
use super::runs::{cluster_lock, run_locked};
use super::{HostResource, OnHosts, approve_for_all_hosts};
use crate::drivers::trial::Trial;
use crate::engine::Run;
use crate::provider::Client;
use crate::reports::explain::{explain, run};
use crate::reports::unusable_hosts::skipped;

/// The end of the error if a resource of the Terraform state was not destroyed.
pub(super) const REMAINS_IN_STATE: &str =
    "The resource remains in the state, so you can destroy it again.";

/// Removes the resource from its hosts and from the local inventory. `saved` tells the user how to go on after a failure.
pub(super) async fn destroy<R: HostResource>(
    client: &Client,
    object: Object<OnHosts<R>>,
    saved: &str,
    context: &Context,
) -> Deleted<OnHosts<R>> {
    let Object { mut state, private, .. } = object;
    let remains = |state, private, diags| Deleted::Remains(Applied { state, private, diags });
    let id = R::id(&mut state).or_default();
    let inputs = match R::resolve(client, &state, None, &private, &id) {
        Ok(inputs) => inputs,
        Err(unresolved) => return remains(state, private, unresolved.into_error().into()),
    };
    let approved = approve_for_all_hosts::<R>(&[R::REMOVAL_KIND], Some(&state));
    let run = Run { lock: cluster_lock::<R>(client, &inputs), ..run(context, approved) };
    let run_result = run_locked::<R>(
        client,
        inputs,
        Some(&state),
        None,
        &BTreeSet::new(),
        &run,
        &mut Trial::default(),
    )
    .await;
    if let Some(stopped) = &run_result.stopped {
        let summary = format!("The {} was not destroyed", R::DISPLAY_NAME);
        let diag = explain(&summary, stopped, &run_result.unusable, saved);
        return remains(state, private, diag.into());
    }
    if let Some(inventory) = &client.inventory {
        inventory.forget(R::NAME, &id);
    }
    let mut diags = skipped(
        &display_name::<R>(&state),
        &run_result.unusable,
        run_result.locations.keys(),
        &client.reported,
    );
    diags.extend(R::destroy_warnings(&state, run_result.observed.as_ref()));
    Deleted::Gone(diags)
}
