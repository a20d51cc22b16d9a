//! What the provider and the agent on a host both read and write: unit files of services, settings and manifests of backups,
//! bundles that recover keys, and records of who uses a cluster. Pure: bytes in, values out, and back. Whatever is stored has its
//! form here, so that a change of one end without the other does not compile.

pub mod backup;
pub mod consumers;
pub mod disk;
pub mod nginx;
pub mod node;
pub mod recovery;
pub mod renewal;
pub mod service;
pub mod text;
