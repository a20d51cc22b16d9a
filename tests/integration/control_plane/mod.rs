//! End-to-end tests of control planes with Terraform or OpenTofu, local hosts, real etcd and real Kubernetes.
//!
//! Each scenario runs with one engine: faster tests cover the differences between engines.

mod account_issuers;
mod ca_rotation;
mod clones;
mod company;
mod company_ca;
mod credentials;
mod edits;
mod foreign_snapshot;
mod last_machine;
mod lifecycle;
mod lived_in;
mod lockouts;
mod login;
mod module_inputs;
mod monitoring;
mod nodes;
mod one_node;
mod providers;
mod published;
mod recovery;
mod restores;
mod rotations;
mod sequences;
mod upgrades;
mod versions;
mod way_back;
