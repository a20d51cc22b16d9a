//! Formats that the provider and the agent share: unit files of services, backup settings and manifests, key recovery bundles, and
//! records of who uses a cluster.
//!
//! The crate only converts between bytes and values, without I/O. Each stored format is defined once here, so changing the writer
//! without the reader does not compile.

pub mod backup;
pub mod balancer;
pub mod certificate;
pub mod consumers;
pub mod defragmentation;
pub mod disk;
pub mod etcd_proxy;
pub mod fapolicyd;
pub mod kubernetes;
pub mod nginx;
pub mod node;
pub mod recovery;
pub mod renewal;
pub mod service;
pub mod size;
pub mod stored_object;
pub mod supervisor_log;
pub mod text;
pub mod urls;
pub mod wal;
