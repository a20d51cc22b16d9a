//! The drivers, which observe hosts and perform the planners' steps on them. Each kind of resource has a folder, and the files next to
//! these folders hold shared code.

mod agent_service;
pub mod backup;
mod batch;
mod binaries;
pub mod ca_rotation;
pub mod control_plane;
pub mod dns;
pub mod etcd;
mod etcd_client;
#[cfg(test)]
pub(crate) mod fake;
pub mod health;
mod hosts;
mod identity;
mod installed_versions;
mod journal;
pub mod kubeadm;
mod kubernetes_client;
pub(crate) mod launches;
pub mod layer;
pub mod load_balancer;
pub mod local_file;
pub mod marks;
pub mod node_pool;
pub mod old_releases;
pub mod operation;
mod owned_files;
mod owned_resource;
mod ownership;
pub mod preinstall;
pub mod programs;
pub mod records;
pub mod reminders;
mod renewal;
mod services;
mod short_record;
mod signing;
pub mod trial;

pub use self::hosts::{SeenHost, seen, split_answers, unreachable};
pub use self::identity::random_id;
pub use self::owned_files::remove_own_files;
pub use self::owned_resource::OwnedResource;
pub use self::ownership::{
    Marker, Recorded, Unrecorded, interrupted_creation_id, record_name, recorded, write_record,
};
pub use self::services::{Act, Running, remove_service, run_service, stamp, stamp_path};
pub use self::signing::Issued;
