//! `probe_things`: a data source.

use tfplugin::api::{Answer, Context, DataSource};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::value::Value;

use crate::provider::{Objects, Probe};

model! {
    /// The things that exist.
    pub struct ThingsModel {
        /// Lists only things whose names begin with this prefix.
        prefix: Value<String> = optional(),
        /// The names, sorted.
        names: Value<Vec<String>> = computed(),
    }
}

pub(crate) struct Things;

impl DataSource for Things {
    const NAME: &'static str = "probe_things";
    type Provider = Probe;
    type Model = ThingsModel;

    async fn read(
        &self,
        objects: &Objects,
        mut config: ThingsModel,
        _: &Context,
    ) -> Result<Answer<ThingsModel>, Diagnostics> {
        let names = objects.known()?.names();
        let names = names.map_err(|err| Diagnostic::error("The directory cannot be read", &err))?;
        let prefix = config.prefix.known().cloned().unwrap_or_default();
        let wanted: Vec<_> = names.into_iter().filter(|it| it.starts_with(&prefix)).collect();
        config.names = wanted.into();
        Ok(config.into())
    }
}
