//! End-to-end tests of etcd clusters with Terraform and OpenTofu, local hosts and real etcd.
//!
//! Without the binaries (`scripts/lab/binaries etcd 3.7.4`) the tests print a notice and are skipped, or fail if the environment
//! variable CI is set.

mod backups;
mod clocks;
mod comparison;
mod corruption;
mod defragmentation;
mod destroyed_machines;
mod drills;
mod encrypted_snapshots;
mod foreign_snapshots;
mod gateway;
mod imports;
mod interrupted;
mod lifecycle;
mod mirror;
mod one_member;
mod operations;
mod proxy;
mod reads;
mod regressions;
mod release;
mod repairs;
mod restores;
mod saved_plans;
mod scenario;
mod snapshots;
mod space;
mod stored_restores;
mod stores;
mod unknown_addresses;
mod versions;
