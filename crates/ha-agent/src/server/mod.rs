//! The gRPC server on standard input and output: its calls, its lifetime, and the locks that protect changes.

pub(crate) mod change;
pub(crate) mod lifetime;
pub(crate) mod lock;
pub(crate) mod rpc;
pub(crate) mod stdio;
