//! Subcommands that run next to keepalived on a load balancer node.

pub(crate) mod address_hook;
pub(crate) mod probe;
