//! Tests of etcd clusters on real hosts, through Terraform and OpenTofu. They cover what local hosts lack: systemd, separate machines
//! and network faults. Most scenarios run a client that writes continuously.

mod certificates;
pub(crate) mod client;
mod running_apply;

mod addresses;
mod fault_injection;
mod guide;
mod interrupted;
mod lifecycle;
mod member_failures;
mod removals;
mod restores;
mod secrets;
mod slow_link;
mod upgrade;
mod upkeep;
