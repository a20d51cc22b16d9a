//! The benchmarks, which share one binary. Its first argument names the benchmark; `scripts/bench` prepares and runs them.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "a benchmark drives processes, and reports its progress"
)]

// The benchmarks.
mod availability;
mod backups;
mod data_path;
mod defragmentation;
mod growth;
mod idle;
mod kubeadm;
mod large;
mod operations;
mod restore;
mod scale;
mod secrets;
mod workers;

// Their parts and helpers.
mod backup_host;
mod chart;
mod comparison;
mod cost;
mod crowd;
mod etcd_proxy;
mod floor;
mod guide;
mod large_cluster;
mod monitor;
mod relay;
mod report;
mod snapshots;
mod stack;
mod writer;

// The simulated Kubernetes cluster of the provider's unit tests, for `workers`.
#[path = "../src/resources/node_pool/tests/fault_injection/api.rs"]
#[allow(dead_code, reason = "the benchmark injects no faults")]
mod api;
#[path = "../src/resources/node_pool/tests/fault_injection/cluster.rs"]
#[allow(dead_code, reason = "the benchmark injects no faults")]
mod cluster;
#[path = "../src/drivers/fake/machines.rs"]
#[allow(dead_code, reason = "the benchmark injects no faults")]
mod machines;

/// The items that `cluster` imports from the provider.
mod drivers {
    pub(crate) use terraform_provider_ha::drivers::stamp_path;

    pub(crate) mod fake {
        pub(crate) use crate::machines;
    }
}

use std::env;
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).filter(|it| it != "--bench").collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    report::outcome(match arguments[..] {
        ["availability"] => availability::main(),
        ["backups"] => backups::main(),
        ["data_path"] => data_path::main(),
        ["defragmentation"] => defragmentation::main(),
        ["growth"] => growth::main(),
        ["idle"] => idle::main(),
        ["kubeadm"] => kubeadm::main(),
        ["large"] => large::main(),
        ["operations"] => operations::main(),
        ["restore"] => restore::main(),
        ["scale"] => scale::main(),
        ["secrets"] => secrets::main(),
        ["workers"] => workers::main(),
        // Two benchmarks start this binary again, as a helper process.
        [relay::MODE, address] => relay::serve(address, growth::ROUND_TRIP),
        [workers::MODE, count] => workers::print_row(count),
        _ => Err("name one benchmark, or run all of them with `make bench`".into()),
    })
}
