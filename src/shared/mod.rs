//! Code that several Terraform types share: the lifecycle of a resource on hosts, common attributes, and their validation.

pub(crate) mod ca_settings;
pub(crate) mod certificates;
pub(crate) mod checks;
pub(crate) mod client_certificate;
pub(crate) mod control_plane_access;
pub(crate) mod dns;
pub(crate) mod etcd_access;
pub(crate) mod explain;
pub(crate) mod fleet;
pub(crate) mod health;
pub mod host;
pub(crate) mod host_key_pins;
pub(crate) mod host_resource;
pub mod hosts;
pub mod import;
pub(crate) mod inventory;
pub(crate) mod kubeconfig;
pub(crate) mod network;
pub(crate) mod pem;
pub(crate) mod placeholders;
pub(crate) mod programs;
pub(crate) mod recipient;
pub(crate) mod recorded_config;
pub(crate) mod secret_environment;
pub(crate) mod timestamp;
pub(crate) mod unfinished_hosts;
