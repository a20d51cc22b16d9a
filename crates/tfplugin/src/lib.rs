//! A Terraform and OpenTofu plugin library: protocol 6, served over gRPC.
//!
//! A provider implements the traits in [`api`], declares its attributes with [`model!`], and passes both to [`serve::run`]. The library
//! handles the rest, from the handshake to the rules that Terraform and OpenTofu enforce on each response. It does not depend on any
//! particular provider. See `examples/note.rs` for a small example.
#![deny(missing_docs)]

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
