//! What a user of etcd clusters sees: real Terraform and real OpenTofu, local hosts, and real etcd.
//!
//! Without the binaries (`scripts/lab-binaries etcd 3.6.16`) the tests are left out with a word about it; where the
//! environment variable CI is set they fail.

mod backups;
mod gateway;
mod imports;
mod interrupted;
mod lifecycle;
mod mirror;
mod reads;
mod regressions;
mod release;
mod repairs;
mod restores;
mod scenario;
mod snapshots;
mod space;
mod stored_restores;
mod stores;
mod versions;
