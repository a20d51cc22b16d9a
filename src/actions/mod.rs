//! Observe and perform: the only layer that asks a host for what a domain wants. What several resources need is here.

pub mod backup;
pub mod balancer;
mod binaries;
pub mod ca_rotation;
pub mod dns;
pub mod etcd;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a snapshot has the time at which it was taken")]
pub(crate) mod fake_stack;
pub mod health;
mod host_state;
mod hosts;
mod identity;
mod installed;
pub mod kubernetes;
pub mod local_file;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a program knows since when it runs")]
pub(crate) mod machines;
pub mod maintenance;
mod own;
mod own_files;
mod ownership;
pub mod pool;
pub mod programs;
mod renewal;
mod services;
mod signing;

pub use self::hosts::{SeenHost, former_key, is_former, parted, seen, unreachable};
pub use self::identity::random_id;
pub use self::own::OwnedResource;
pub use self::own_files::remove_own_files;
pub use self::ownership::{
    Marker, Recorded, Unrecorded, begun_before, record_name, recorded, write_record,
};
pub use self::services::{Act, Running, remove_service, run_service, stamp, stamp_path};
pub use self::signing::Issued;
