//! The `ReadDataSource` RPC.

use std::sync::Arc;

use super::{Shared, exchange};
use crate::api::Provider;
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::proto::tfplugin6::read_data_source::{Request, Response};
use crate::{gate, plan};

impl<P: Provider> Shared<P> {
    pub(super) async fn read_data(self: Arc<Self>, request: Request) -> Response {
        self.looked_up(&request).await.unwrap_or_else(|diags| Response {
            diagnostics: diags.to_proto(),
            ..Response::default()
        })
    }

    async fn looked_up(&self, request: &Request) -> Result<Response, Diagnostics> {
        let source = self.data_source(&request.type_name)?;
        let schema = source.schema();
        let config = exchange::read(request.config.as_ref(), schema)?;
        let errors = plan::check(&schema.attributes, &config);
        if errors.has_errors() {
            return Err(errors);
        }
        let client = self.client()?;
        let context = self.read_context();
        let limit = context.remaining();
        let reading = source.read(&client, &config, &context);
        let Ok((state, mut diags)) = tokio::time::timeout(limit, reading).await else {
            let detail = format!("The read took longer than {limit:?}.");
            return Err(Diagnostic::error("Reading the data source timed out", detail).into());
        };
        if diags.has_errors() {
            return Err(diags);
        }
        let mut violations = gate::stored_breaks(&schema.attributes, &state);
        let state =
            exchange::write(&state, schema).map_err(|violation| violations.push(violation)).ok();
        diags.extend(gate::explain(&violations));
        let state = state.filter(|_| violations.is_empty());
        Ok(Response { state, diagnostics: diags.to_proto(), ..Response::default() })
    }
}
