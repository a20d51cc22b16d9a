//! Clients of services that are no agents: etcd, Kubernetes and HAProxy over any stream, name servers, and HTTP servers.
//!
//! Provider and agent both use it. Neither links what it does not call; `dns` is a feature, for the crates that it needs.

mod body;
#[cfg(feature = "dns")]
pub mod dns;
pub mod etcd;
pub mod fetch;
pub mod haproxy;
pub mod http;
pub mod kubernetes;
pub mod oidc;
mod plain;
mod tls;
