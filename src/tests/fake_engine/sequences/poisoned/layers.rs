//! The three layers on hosts in memory, each with a poisoned setting.

use std::sync::{Arc, LazyLock};

use serde_json::{Map, Value as Json, json};
use testkit::hosts::FakeHost;
use tfplugin::api::erase_resource;
use tokio_util::sync::CancellationToken;

use super::{Config, MACHINES, address, name};
use crate::drivers::{control_plane, etcd, load_balancer};
use crate::lifecycle::host_resource::OnHosts;
use crate::resources::load_balancer::LoadBalancer;
use crate::resources::{control_plane as control_plane_resource, etcd_cluster};
use crate::tests::fake_engine::{SimulatedHosts, Terraform};

/// The state of a host's service, as a client would find it if the host is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Stopped,
    Working,
    Poisoned,
}

pub(super) trait Layer: SimulatedHosts + Sized {
    /// True if no host may restart while another one is dead.
    const HAS_QUORUM: bool = false;

    fn create() -> (Arc<Self>, Terraform);

    fn arguments(config: &Config) -> Json;

    fn copy(&self) -> Arc<Self>;

    fn machine(&self, machine: usize) -> &FakeHost;

    fn service(&self, machine: usize) -> Service;

    /// Returns a token that is cancelled after this number of further changes.
    fn interrupt_after(&self, changes: usize) -> CancellationToken;

    fn history(&self) -> Vec<String>;

    /// Makes the poison harmless on these machines, if the layer can simulate that.
    fn make_immune(&self, _machines: &[usize]) {}
}

fn addresses() -> Vec<String> {
    (1..=MACHINES).map(address).collect()
}

fn hosts(config: &Config) -> Map<String, Json> {
    let entry = |machine: &usize| (name(*machine), json!({"host": {"address": address(*machine)}}));
    config.hosts.iter().map(entry).collect()
}

fn lost_hosts(config: &Config) -> Vec<String> {
    config.lost.iter().copied().map(name).collect()
}

fn service(runs: bool, is_poisoned: bool) -> Service {
    match (runs, is_poisoned) {
        (false, _) => Service::Stopped,
        (true, false) => Service::Working,
        (true, true) => Service::Poisoned,
    }
}

pub(super) type Etcd = etcd::fake::Machines;

const TINY_REQUESTS: &str = "--max-request-bytes=1536";

impl Layer for Etcd {
    const HAS_QUORUM: bool = true;

    fn create() -> (Arc<Self>, Terraform) {
        let addresses = addresses();
        let machines = Self::new(&addresses.iter().map(String::as_str).collect::<Vec<_>>());
        let checksums = json!({"etcd-v3.6.16-linux-amd64.tar.gz": "a".repeat(64)});
        let resource = erase_resource(OnHosts(etcd_cluster::EtcdCluster));
        (machines, Terraform::new(resource, json!({"artifacts": {"checksums": checksums}})))
    }

    fn arguments(config: &Config) -> Json {
        let mut flags = vec![format!("--max-txn-ops={}", 128 + config.valid_edits)];
        flags.extend(config.is_poisoned.then(|| TINY_REQUESTS.to_owned()));
        json!({
            "name": "prod", "version": "3.6.16", "members": hosts(config), "extra_args": flags,
            "lost_hosts": lost_hosts(config),
        })
    }

    fn copy(&self) -> Arc<Self> {
        self.checkpoints().remove(0).resume()
    }

    fn machine(&self, machine: usize) -> &FakeHost {
        self.host(&address(machine))
    }

    fn service(&self, machine: usize) -> Service {
        let processes = self.machine(machine).processes();
        let member = processes.iter().find(|(unit, ..)| unit == "etcd-prod.service");
        let unit = member.map(|(.., text)| String::from_utf8_lossy(text));
        service(unit.is_some(), unit.is_some_and(|it| it.contains(TINY_REQUESTS)))
    }

    fn interrupt_after(&self, changes: usize) -> CancellationToken {
        self.cancels_after(changes)
    }

    fn history(&self) -> Vec<String> {
        self.changes()
    }
}

pub(super) type ControlPlane = control_plane::fake::Machines;

impl Layer for ControlPlane {
    fn create() -> (Arc<Self>, Terraform) {
        let addresses = addresses();
        let machines = Self::with_etcd(&addresses.iter().map(String::as_str).collect::<Vec<_>>());
        machines.programs().skips_delays = true;
        (machines, control_plane_resource::tests::fault_injection::new_engine())
    }

    fn arguments(config: &Config) -> Json {
        let mut arguments = control_plane_resource::tests::fault_injection::plain("a1");
        arguments["nodes"] = hosts(config).into();
        arguments["lost_hosts"] = lost_hosts(config).into();
        arguments["shutdown_delay"] = format!("{}s", 5 + config.valid_edits).into();
        if config.is_poisoned {
            arguments["enable_admission_plugins"] = json!(["AlwaysDeny"]);
        }
        arguments
    }

    fn copy(&self) -> Arc<Self> {
        self.checkpoints().remove(0).resume()
    }

    fn machine(&self, machine: usize) -> &FakeHost {
        self.host(&address(machine))
    }

    fn service(&self, machine: usize) -> Service {
        let is_poisoned = self.programs().refuses_writes(&address(machine));
        service(self.machine(machine).runs("kube-apiserver-prod.service"), is_poisoned)
    }

    fn interrupt_after(&self, changes: usize) -> CancellationToken {
        self.cancels_after(changes)
    }

    fn history(&self) -> Vec<String> {
        self.changes()
    }

    fn make_immune(&self, machines: &[usize]) {
        self.programs().immune = machines.iter().copied().map(address).collect();
    }
}

pub(super) type Balancer = load_balancer::fake::Machines;

static BACKEND_CA: LazyLock<String> = LazyLock::new(|| FakeHost::new("ca").make_ca("/ca", "ca"));

impl Layer for Balancer {
    fn create() -> (Arc<Self>, Terraform) {
        let addresses = addresses();
        let machines = Self::new(&addresses.iter().map(String::as_str).collect::<Vec<_>>());
        machines.run_monitors();
        (machines, Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({})))
    }

    fn arguments(config: &Config) -> Json {
        let name = if config.is_poisoned { load_balancer::fake::WRONG_NAME } else { "kubernetes" };
        json!({
            "name": "api", "port": 6443, "nodes": hosts(config), "lost_hosts": lost_hosts(config),
            "backends": {"a": "192.0.2.41:6443", "b": "192.0.2.42:6443"},
            "health_check": {"ca_certificate": *BACKEND_CA, "server_name": name, "rise": 2 + config.valid_edits},
            "virtual_ip": (1 < config.hosts.len()).then(|| json!({"address": "192.0.2.100/24", "router_id": 71})),
        })
    }

    fn copy(&self) -> Arc<Self> {
        self.fork()
    }

    fn machine(&self, machine: usize) -> &FakeHost {
        self.host(&address(machine))
    }

    fn service(&self, machine: usize) -> Service {
        let loaded = self.loaded(&address(machine));
        service(
            loaded.is_some(),
            loaded.is_some_and(|it| it.contains(load_balancer::fake::WRONG_NAME)),
        )
    }

    fn interrupt_after(&self, changes: usize) -> CancellationToken {
        self.kills_at(self.changes().len() + changes)
    }

    fn history(&self) -> Vec<String> {
        self.changes()
    }
}
