//! The trait for actions, which do something once and store nothing. Terraform has them since 1.14; other clients ignore them.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use super::{Client, Context, Provider};
use crate::diagnostics::Diagnostics;
use crate::model::Model;

/// An action, which a user runs with `terraform apply -invoke` or from the `action_trigger` of a resource.
///
/// # Guarantees
/// - Every configuration has passed the schema's checks, and has its defaults.
/// - `invoke` runs to completion in its own task, even if the client cancels or disconnects.
pub trait Action: Send + Sync + Sized + 'static {
    /// The full type name: `ha_restart`.
    const NAME: &'static str;
    /// The provider that serves this action.
    type Provider: Provider;
    /// The model of the `config` block.
    type Model: Model;

    /// Validates the configuration beyond the schema's checks. Values may be unknown.
    fn validate(&self, _config: &Self::Model) -> Diagnostics {
        Diagnostics::new()
    }

    /// Returns errors and warnings for the plan, without changing anything. Values may be unknown.
    fn plan(
        &self,
        _client: &Client<Self::Provider>,
        _config: Self::Model,
        _context: &Context,
    ) -> impl Future<Output = Diagnostics> + Send {
        async { Diagnostics::new() }
    }

    /// Performs the action. An error fails the apply.
    fn invoke(
        &self,
        client: &Client<Self::Provider>,
        config: Self::Model,
        progress: Progress,
        context: &Context,
    ) -> impl Future<Output = Diagnostics> + Send;
}

/// The receiver of the lines that Terraform prints while an action runs.
#[derive(Clone)]
pub struct Progress(Arc<dyn Fn(&str) + Send + Sync>);

impl Progress {
    /// Creates a receiver that passes each line to `receive`, which must not block.
    pub fn new(receive: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(receive))
    }

    /// Shows a line to the user.
    pub fn report(&self, message: &str) {
        (self.0)(message);
    }
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Progress")
    }
}
