//! The work that the hosts of a control plane do in its cluster between applies (ADR 0031). It runs in their renewal service.

pub(crate) mod dns_pods;
pub(crate) mod endpoints;
pub(crate) mod leases;
pub(crate) mod objects;
