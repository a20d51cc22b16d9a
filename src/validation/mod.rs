//! Checks of single values in a configuration, which the provider block and the Terraform types both use.

pub(crate) mod checks;
pub(crate) mod client_certificate;
pub(crate) mod pem;
pub(crate) mod unknown_fields;
