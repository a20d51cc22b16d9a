//! The validation RPCs and `ConfigureProvider`.

use std::sync::{Arc, PoisonError};

use super::{Shared, exchange};
use crate::api::Provider;
use crate::diagnostics::Diagnostics;
use crate::model::decode;
use crate::plan;
use crate::proto::tfplugin6::{DynamicValue, configure_provider};
use crate::schema::Schema;
use crate::value::Datum;

impl<P: Provider> Shared<P> {
    pub(super) fn validate_provider(&self, config: Option<&DynamicValue>) -> Diagnostics {
        validated(config, &self.provider_schema, |config| match decode(config) {
            Ok(config) => self.registry.provider.validate(&config),
            Err(errors) => errors,
        })
    }

    pub(super) fn validate_resource(
        &self,
        name: &str,
        config: Option<&DynamicValue>,
    ) -> Diagnostics {
        self.resource(name).map_or_else(Diagnostics::from, |it| {
            validated(config, it.schema(), |config| it.validate(config))
        })
    }

    pub(super) fn validate_data(&self, name: &str, config: Option<&DynamicValue>) -> Diagnostics {
        self.data_source(name).map_or_else(Diagnostics::from, |it| {
            validated(config, it.schema(), |config| it.validate(config))
        })
    }

    pub(super) fn validate_ephemeral(
        &self,
        name: &str,
        config: Option<&DynamicValue>,
    ) -> Diagnostics {
        self.ephemeral(name).map_or_else(Diagnostics::from, |it| {
            validated(config, it.schema(), |config| it.validate(config))
        })
    }

    pub(super) async fn configure(
        self: Arc<Self>,
        request: configure_provider::Request,
    ) -> configure_provider::Response {
        let diags = match self.configured(request.config.as_ref()).await {
            Ok(()) => Diagnostics::new(),
            Err(diags) => diags,
        };
        configure_provider::Response { diagnostics: diags.to_proto() }
    }

    async fn configured(&self, config: Option<&DynamicValue>) -> Result<(), Diagnostics> {
        let config = exchange::read(config, &self.provider_schema)?;
        let errors = plan::check(&self.provider_schema.attributes, &config);
        if errors.has_errors() {
            return Err(errors);
        }
        let client =
            self.registry.provider.configure(decode(&config)?, &self.read_context()).await?;
        *self.client.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(client));
        Ok(())
    }
}

/// Runs the schema's checks, then the type's own `validate`. Deprecations are reported only here, because Terraform validates in every
/// run.
pub(super) fn validated(
    config: Option<&DynamicValue>,
    schema: &Schema,
    validate: impl FnOnce(&Datum) -> Diagnostics,
) -> Diagnostics {
    match exchange::read(config, schema) {
        Ok(config) => {
            let deprecations = plan::deprecations(&schema.attributes, &config);
            let config = plan::without_mocked(&schema.attributes, config);
            let mut diags = plan::check(&schema.attributes, &config);
            diags.extend(deprecations);
            diags.extend(validate(&config));
            diags
        }
        Err(diag) => diag.into(),
    }
}
