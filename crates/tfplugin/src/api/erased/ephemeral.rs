//! Type-erased wrapper for ephemeral resources.

use std::sync::Arc;

use bytes::Bytes;

use super::{Erased, Leased, or_return, private, private_bytes};
use crate::api::{Client, Context, Ephemeral};
use crate::diagnostics::Diagnostics;
use crate::model::{Model, decode, encode_over};
use crate::schema::Schema;
use crate::value::Datum;

#[tonic::async_trait]
pub(crate) trait AnyEphemeral<C>: Send + Sync {
    fn schema(&self) -> &Schema;
    fn validate(&self, config: &Datum) -> Diagnostics;
    async fn open(&self, client: &C, config: &Datum, context: &Context) -> Leased;
    async fn renew(&self, client: &C, lease: &Bytes, context: &Context) -> Leased;
    async fn close(&self, client: &C, lease: &Bytes, context: &Context) -> Diagnostics;
}

pub(crate) fn erase_ephemeral<E: Ephemeral>(
    inner: E,
) -> Arc<dyn AnyEphemeral<Client<E::Provider>>> {
    Arc::new(Erased { inner, schema: E::Model::schema(0), identity: None })
}

#[tonic::async_trait]
impl<E: Ephemeral> AnyEphemeral<Client<E::Provider>> for Erased<E> {
    fn schema(&self) -> &Schema {
        &self.schema
    }

    fn validate(&self, config: &Datum) -> Diagnostics {
        decode(config).map_or_else(|errors| errors, |config| self.inner.validate(&config))
    }

    async fn open(
        &self,
        client: &Client<E::Provider>,
        config: &Datum,
        context: &Context,
    ) -> Leased {
        let none = |diags| Leased { diags, ..Leased::default() };
        let model = or_return!(decode(config), none);
        let opened = or_return!(self.inner.open(client, model, context).await, none);
        let value = encode_over(&opened.value, config);
        let mut diags = opened.diags;
        let lease = Some(private_bytes(&opened.lease, &Bytes::new(), &mut diags));
        Leased { value, lease, renew_at: opened.renew_at, diags }
    }

    async fn renew(
        &self,
        client: &Client<E::Provider>,
        lease: &Bytes,
        context: &Context,
    ) -> Leased {
        // OpenTofu closes the resource with the lease that a renewal returns, even if the renewal failed.
        let unchanged = |diags| Leased { lease: Some(lease.clone()), diags, ..Leased::default() };
        let held = or_return!(private(lease), unchanged);
        let renewed = or_return!(self.inner.renew(client, held, context).await, unchanged);
        let (renewed, mut diags) = (renewed.value, renewed.diags);
        let lease = Some(private_bytes(&renewed.lease, lease, &mut diags));
        Leased { value: Datum::Null, lease, renew_at: renewed.renew_at, diags }
    }

    async fn close(
        &self,
        client: &Client<E::Provider>,
        lease: &Bytes,
        context: &Context,
    ) -> Diagnostics {
        let lease = or_return!(private(lease), |diags| diags);
        self.inner.close(client, lease, context).await
    }
}
