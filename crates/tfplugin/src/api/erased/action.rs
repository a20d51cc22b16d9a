//! Type-erased wrapper for actions.

use std::sync::Arc;

use super::{Erased, or_return};
use crate::api::{Action, Client, Context, Progress};
use crate::diagnostics::Diagnostics;
use crate::model::{Model, decode};
use crate::schema::Schema;
use crate::value::Datum;

#[tonic::async_trait]
pub(crate) trait AnyAction<C>: Send + Sync {
    fn schema(&self) -> &Schema;
    fn validate(&self, config: &Datum) -> Diagnostics;
    async fn plan(&self, client: &C, config: &Datum, context: &Context) -> Diagnostics;
    async fn invoke(
        &self,
        client: &C,
        config: &Datum,
        progress: Progress,
        context: &Context,
    ) -> Diagnostics;
}

pub(crate) fn erase_action<A: Action>(inner: A) -> Arc<dyn AnyAction<Client<A::Provider>>> {
    Arc::new(Erased { inner, schema: A::Model::schema(0), identity: None })
}

#[tonic::async_trait]
impl<A: Action> AnyAction<Client<A::Provider>> for Erased<A> {
    fn schema(&self) -> &Schema {
        &self.schema
    }

    fn validate(&self, config: &Datum) -> Diagnostics {
        decode(config).map_or_else(|errors| errors, |config| self.inner.validate(&config))
    }

    async fn plan(
        &self,
        client: &Client<A::Provider>,
        config: &Datum,
        context: &Context,
    ) -> Diagnostics {
        let model = or_return!(decode(config), |errors| errors);
        self.inner.plan(client, model, context).await
    }

    async fn invoke(
        &self,
        client: &Client<A::Provider>,
        config: &Datum,
        progress: Progress,
        context: &Context,
    ) -> Diagnostics {
        let model = or_return!(decode(config), |errors| errors);
        self.inner.invoke(client, model, progress, context).await
    }
}
