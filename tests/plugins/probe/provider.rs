//! The provider block of the probe.

use std::path::PathBuf;

use tfplugin::api::{Context, Provider, Registry};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use crate::store::Store;
use crate::thing::Thing;
use crate::things::Things;
use crate::token::Token;

model! {
    /// A provider for tests. Each object is a JSON file in a directory.
    pub struct ProbeConfig {
        /// Directory that holds the objects. Defaults to the environment variable `PROBE_DIRECTORY`.
        directory: Value<String> = optional(),
        /// An unused secret, to test sensitive provider arguments.
        token: Value<Secret<String>> = optional().sensitive(),
    }
}

pub(crate) fn registry() -> Registry<Probe> {
    Registry::new(Probe).resource(Thing).data_source(Things).ephemeral(Token)
}

pub(crate) struct Probe;

/// The object store, or `None` while the provider's `directory` is unknown.
pub(crate) struct Objects(Option<Store>);

impl Objects {
    pub(crate) fn known(&self) -> Result<&Store, Diagnostics> {
        self.0.as_ref().ok_or_else(|| {
            let detail = "`directory` of the provider is known only after apply.";
            Diagnostic::error("The objects cannot be reached yet", detail).into()
        })
    }

    /// Returns the store if its directory is known, for operations that must also succeed without it, such as a read.
    pub(crate) fn if_known(&self) -> Option<&Store> {
        self.0.as_ref()
    }
}

impl Provider for Probe {
    type Config = ProbeConfig;
    type Client = Objects;

    async fn configure(&self, config: ProbeConfig, _: &Context) -> Result<Objects, Diagnostics> {
        let directory = match config.directory {
            Value::Unknown => return Ok(Objects(None)),
            Value::Known(directory) => Some(PathBuf::from(directory)),
            Value::Null => std::env::var_os("PROBE_DIRECTORY").map(PathBuf::from),
        };
        let Some(directory) = directory else {
            let detail = "Set `directory`, or the environment variable PROBE_DIRECTORY.";
            let diag = Diagnostic::error("No object directory is configured", detail);
            return Err(diag.at(Path::root("directory")).into());
        };
        let store = Store::open(directory).map_err(|err| {
            Diagnostic::error("The directory of the probe cannot be used", &err)
                .at(Path::root("directory"))
        })?;
        Ok(Objects(Some(store)))
    }
}
