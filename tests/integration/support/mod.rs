//! Helpers shared by the integration tests.

pub(crate) mod agent_client;
pub(crate) mod engines;
pub(crate) mod identity;
pub(crate) mod plugin_client;
