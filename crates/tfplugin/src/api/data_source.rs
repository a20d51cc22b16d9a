//! The trait for data sources, which read information and change nothing.

use std::future::Future;

use super::{Client, Context, Provider};
use crate::diagnostics::Diagnostics;
use crate::model::Model;

/// A data source.
pub trait DataSource: Send + Sync + Sized + 'static {
    /// The full type name: `ha_etcd_status`.
    const NAME: &'static str;
    /// The provider that serves this data source.
    type Provider: Provider;
    /// The model that holds the arguments and the results.
    type Model: Model;

    /// Validates the arguments beyond the schema's checks. Values may be unknown.
    fn validate(&self, _config: &Self::Model) -> Diagnostics {
        Diagnostics::new()
    }

    /// Reads the data source. Returns `config` with the arguments unchanged and the results filled in.
    ///
    /// # Errors
    /// The data could not be read.
    fn read(
        &self,
        client: &Client<Self::Provider>,
        config: Self::Model,
        context: &Context,
    ) -> impl Future<Output = Result<Answer<Self::Model>, Diagnostics>> + Send;
}

/// A successful result and any warnings that accompany it.
#[derive(Clone, Debug)]
pub struct Answer<T> {
    /// The result.
    pub value: T,
    /// Warnings.
    pub diags: Diagnostics,
}

impl<T> From<T> for Answer<T> {
    fn from(value: T) -> Self {
        Self { value, diags: Diagnostics::new() }
    }
}
