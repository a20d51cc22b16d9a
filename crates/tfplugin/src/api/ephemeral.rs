//! The trait for ephemeral resources, which are opened for one run, optionally renewed, then closed, and never stored.

use std::future::Future;
use std::time::SystemTime;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Answer, Client, Context, Provider};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::model::Model;

/// An ephemeral resource.
pub trait Ephemeral: Send + Sync + Sized + 'static {
    /// The full type name: `ha_kubeconfig`.
    const NAME: &'static str;
    /// The provider that serves this ephemeral resource.
    type Provider: Provider;
    /// The model that holds the arguments and the results.
    type Model: Model;
    /// The data needed to renew and close the resource. Terraform keeps it in memory only.
    type Lease: Serialize + DeserializeOwned + Send + Sync;

    /// Validates the arguments beyond the schema's checks. Values may be unknown.
    fn validate(&self, _config: &Self::Model) -> Diagnostics {
        Diagnostics::new()
    }

    /// Opens the resource. All arguments are known. Terraform calls this during plan and again during apply.
    ///
    /// # Errors
    /// The resource could not be opened.
    fn open(
        &self,
        client: &Client<Self::Provider>,
        config: Self::Model,
        context: &Context,
    ) -> impl Future<Output = Result<Opened<Self>, Diagnostics>> + Send;

    /// Renews the resource. OpenTofu passes the lease from the last renewal to `close`, while Terraform passes the lease from `open`, so
    /// either lease must be sufficient to close the resource.
    ///
    /// # Errors
    /// The resource could not be renewed. Terraform up to 1.16 does not show diagnostics from renewals.
    fn renew(
        &self,
        _client: &Client<Self::Provider>,
        _lease: Self::Lease,
        _context: &Context,
    ) -> impl Future<Output = Result<Answer<Renewed<Self::Lease>>, Diagnostics>> + Send {
        async {
            let detail = format!("{} does not support renewal.", Self::NAME);
            Err(Diagnostic::error("This ephemeral resource cannot be renewed", detail).into())
        }
    }

    /// Closes the resource.
    fn close(
        &self,
        _client: &Client<Self::Provider>,
        _lease: Self::Lease,
        _context: &Context,
    ) -> impl Future<Output = Diagnostics> + Send {
        async { Diagnostics::new() }
    }
}

/// An opened ephemeral resource.
pub struct Opened<E: Ephemeral> {
    /// The arguments and the results.
    pub value: E::Model,
    /// The data needed to renew and close the resource.
    pub lease: E::Lease,
    /// The time at which the resource must be renewed, or `None` if it needs no renewal.
    pub renew_at: Option<SystemTime>,
    /// Warnings.
    pub diags: Diagnostics,
}

/// The result of renewing an ephemeral resource.
#[derive(Clone, Debug)]
pub struct Renewed<L> {
    /// The complete data needed for later renewals and for closing. It replaces the previous lease.
    pub lease: L,
    /// The time of the next renewal, or `None` if no further renewal is needed.
    pub renew_at: Option<SystemTime>,
}
