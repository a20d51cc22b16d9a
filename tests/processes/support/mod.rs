//! A client that starts and calls a plugin as Terraform does.

pub(crate) mod identity;
pub(crate) mod plugin_client;
