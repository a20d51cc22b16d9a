//! A Terraform and OpenTofu plugin library: protocol 6, served over gRPC.
//!
//! A provider implements the traits of [`api`], declares its attributes by [`model!`], and hands both to [`serve::run`].
//! What is between, from the handshake to the rules that Terraform and OpenTofu enforce on each answer, is done here. The
//! library knows nothing of any provider; `examples/note.rs` is a small one.

pub mod api;
pub mod diagnostics;
pub mod docs;
pub mod gate;
pub mod isolate;
mod log;
pub mod model;
pub mod path;
pub mod plan;
pub mod proto;
pub mod schema;
pub mod serve;
pub mod service;
pub mod types;
pub mod value;
pub mod wire;
