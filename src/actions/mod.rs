//! The Terraform actions. Each converts its configuration into an [`Operation`], which the subcommand of the same purpose runs too.

pub(crate) mod etcd_defragment;
pub(crate) mod etcd_snapshot;
pub(crate) mod maintain;
pub(crate) mod restart;

use std::time::Duration;

use tfplugin::api::{Action, Context, Progress};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::Model;
use tfplugin::value::Datum;

use crate::drivers::operation::{Cluster, Operation, perform};
use crate::engine::{self, ApprovedChanges, Run};
use crate::lifecycle::operation::{add_neighbours, check, failure};
use crate::provider::{Client, Ha, Unresolved};
use crate::reports::explain::run;
use crate::resources::maintenance::layers::Layers;

/// The conversion of one action's configuration.
pub(crate) trait OperationAction: Send + Sync + 'static {
    const NAME: &'static str;
    /// The title of the error if the operation stops early.
    const SUMMARY: &'static str;
    type Model: Model;

    fn validate(_config: &Self::Model) -> Option<Diagnostic> {
        None
    }
    fn layers(config: &Self::Model) -> Layers;
    fn timeout(config: &Self::Model) -> Duration;
    fn operation(config: &Self::Model, cluster: &Cluster) -> Result<Operation, Diagnostic>;
}

/// The adapter that implements Terraform's [`Action`] for an [`OperationAction`].
pub(crate) struct Thin<A>(pub(crate) A);

impl<A: OperationAction> Action for Thin<A> {
    const NAME: &'static str = A::NAME;
    type Provider = Ha;
    type Model = A::Model;

    fn validate(&self, config: &A::Model) -> Diagnostics {
        A::validate(config).into_iter().collect()
    }

    async fn plan(&self, client: &Client, config: A::Model, _: &Context) -> Diagnostics {
        // The invocation checks the same, once all values are known.
        if !config.encode_object().values().all(Datum::is_wholly_known) {
            return Diagnostics::new();
        }
        match prepare::<A>(client, &config) {
            Err(Unresolved::Invalid(error)) => error.into(),
            Ok(_) | Err(Unresolved::Unknown(_)) => Diagnostics::new(),
        }
    }

    async fn invoke(
        &self,
        client: &Client,
        config: A::Model,
        progress: Progress,
        context: &Context,
    ) -> Diagnostics {
        let (mut cluster, operation) = match prepare::<A>(client, &config) {
            Ok(prepared) => prepared,
            Err(unresolved) => return unresolved.into_error().into(),
        };
        add_neighbours(&mut cluster, &operation, client).await;
        let context = Context::new(context.cancelled().clone(), A::timeout(&config));
        let progress = engine::Progress::to(move |line| progress.report(line));
        let run = Run { progress: progress.clone(), ..run(&context, ApprovedChanges::default()) };
        let outcome = Box::pin(perform(&cluster, &operation, run)).await;
        if let Some(snapshot) = &outcome.snapshot {
            progress.report(format_args!(
                "stored the snapshot {} in {}",
                snapshot.name, snapshot.place
            ));
        }
        failure(A::SUMMARY, &operation, &outcome).into_iter().collect()
    }
}

fn prepare<A: OperationAction>(
    client: &Client,
    config: &A::Model,
) -> Result<(Cluster, Operation), Unresolved> {
    let cluster = A::layers(config).open(client)?;
    let operation = A::operation(config, &cluster).map_err(Unresolved::Invalid)?;
    check(&cluster, &operation).map_err(Unresolved::Invalid)?;
    Ok((cluster, operation))
}
