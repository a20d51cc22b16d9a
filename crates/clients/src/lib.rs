//! Clients for services other than the agent: etcd, Kubernetes and HAProxy over any stream, name servers, and HTTP servers.
//!
//! The provider and the agent both use this crate, and each links only the code that it calls. `dns` is behind a feature because it
//! needs additional crates.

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
