//! The provider block: its schema and its resolved form, which all types share with what the provider remembers between calls.
//!
//! [`Settings`] is the block as the user wrote it. [`Client`] is the resolved form, with defaults and environment variables applied. A
//! value that is known only after apply makes only its own part of the client [`Unresolved`], so the other parts remain usable.

mod artifacts;
mod client;
mod config_file;
mod connections;
mod dns;
pub(crate) mod host_key_pins;
pub mod host_model;
pub(crate) mod inventory;
mod object_stores;
pub(crate) mod planned_restores;
pub(crate) mod protected_objects;
mod reader;
pub(crate) mod recent_checks;
pub(crate) mod reported_facts;
mod saved_login;
mod settings;
pub(crate) mod stored_access;
#[cfg(test)]
#[allow(clippy::needless_pass_by_value, reason = "the rows of a table are values")]
pub(crate) mod tests;
mod tunnels;
mod unresolved;

use std::sync::Arc;

use host::Hosts;
use serde_json::Value as Json;
use tfplugin::api::{Context, Provider};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model::configured;
use tfplugin::serve::state_directory;

pub use self::artifacts::{Artifacts, ArtifactsSettings, FetchFrom};
pub use self::client::Client;
pub(crate) use self::dns::server;
pub use self::dns::{DnsSettings, Rfc2136, Rfc2136Settings, Tsig};
use self::inventory::{Inventory, PROVIDER};
pub use self::object_stores::{ObjectStoreSettings, S3Settings};
use self::reader::{Environment, environment};
pub use self::settings::{BastionSettings, ConnectionSettings, Settings};
pub use self::unresolved::{Unknown, Unresolved};

/// The environment variable that makes a refresh fail for everything that it would otherwise report as drift or as a warning, except for
/// advice.
pub(crate) const REQUIRE_HEALTHY: &str = "HA_REQUIRE_HEALTHY";

/// The provider `ha`.
#[derive(Clone, Copy, Debug)]
pub struct Ha;

impl Provider for Ha {
    type Config = Settings;
    type Client = Client;

    /// Validates the block as if every environment variable were set, because validation may run on another machine than the apply.
    fn validate(&self, config: &Settings) -> Diagnostics {
        let anything = |_: &str| Some("AAAA".to_owned());
        read(config, &anything).err().unwrap_or_default()
    }

    async fn configure(&self, config: Settings, _: &Context) -> Result<Client, Diagnostics> {
        let mut client = read(&config, &environment)?;
        let directory = state_directory(PROVIDER).ok();
        client.inventory = directory.map(|it| Inventory::new(&it, saved_login::note(&config)));
        Ok(client)
    }
}

/// Builds a client from a provider block that was saved in the inventory. The saved block has no secrets, so they are read from the
/// environment.
///
/// # Errors
/// The provider block is invalid, for example because a connection has no key.
pub(crate) fn from_saved_settings(settings: &Json) -> Result<Client, Diagnostics> {
    read(&configured(settings)?, &environment)
}

/// Returns a provider block in the form in which the inventory saves it.
///
/// # Errors
/// The provider block is invalid.
pub(crate) fn to_saved_settings(block: &Json) -> Result<Json, Diagnostics> {
    Ok(saved_login::note(&configured(block)?))
}

fn read(config: &Settings, environment: Environment<'_>) -> Result<Client, Diagnostics> {
    let hosts = Hosts::new(caller(environment), None);
    Client::read(config, environment, Arc::new(hosts))
}

/// Describes this user, machine and process. Another run shows this text when it finds a host locked.
fn caller(environment: Environment<'_>) -> String {
    let user =
        environment("USER").unwrap_or_else(|| rustix::process::getuid().as_raw().to_string());
    let system = rustix::system::uname();
    let machine = system.nodename().to_string_lossy();
    format!("{user}@{machine}, process {}", std::process::id())
}
