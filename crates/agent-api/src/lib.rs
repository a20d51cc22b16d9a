//! The messages and the service between the provider and the agent on a host, generated from `proto/agent.proto`: the whole list
//! of what can be done to a host. Both ends use this crate, so that they cannot disagree on it.
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::pedantic,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code, documented in the .proto file"
)]

tonic::include_proto!("ha.agent.v1");

/// The calls of the Container Runtime Interface that the agent makes to containerd, generated from `proto/cri.proto`.
pub mod cri {
    tonic::include_proto!("runtime.v1");
}
