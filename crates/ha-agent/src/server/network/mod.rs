//! Network checks and connections that the agent makes from this host on behalf of the provider.

pub(crate) mod address_conflicts;
pub(crate) mod dial;
pub(crate) mod disconnect;
pub(crate) mod forward;
pub(crate) mod oidc;
mod path_mtu;
pub(crate) mod port_check;
