//! Type-erased wrapper for data sources.

use std::sync::Arc;

use super::{Erased, or_return};
use crate::api::{Client, Context, DataSource};
use crate::diagnostics::Diagnostics;
use crate::model::{Model, decode, encode_over};
use crate::schema::Schema;
use crate::value::Datum;

#[tonic::async_trait]
pub(crate) trait AnyDataSource<C>: Send + Sync {
    fn schema(&self) -> &Schema;
    fn validate(&self, config: &Datum) -> Diagnostics;
    async fn read(&self, client: &C, config: &Datum, context: &Context) -> (Datum, Diagnostics);
}

pub(crate) fn erase_data_source<D: DataSource>(
    inner: D,
) -> Arc<dyn AnyDataSource<Client<D::Provider>>> {
    Arc::new(Erased { inner, schema: D::Model::schema(0), identity: None })
}

#[tonic::async_trait]
impl<D: DataSource> AnyDataSource<Client<D::Provider>> for Erased<D> {
    fn schema(&self) -> &Schema {
        &self.schema
    }

    fn validate(&self, config: &Datum) -> Diagnostics {
        decode(config).map_or_else(|errors| errors, |config| self.inner.validate(&config))
    }

    async fn read(
        &self,
        client: &Client<D::Provider>,
        config: &Datum,
        context: &Context,
    ) -> (Datum, Diagnostics) {
        let none = |diags| (Datum::Null, diags);
        let model = or_return!(decode(config), none);
        let answer = or_return!(self.inner.read(client, model, context).await, none);
        (encode_over(&answer.value, config), answer.diags)
    }
}
