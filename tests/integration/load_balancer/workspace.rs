//! A Terraform working directory for load balancer tests, with local hosts and backend servers.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::path::Path;

use harness::backend::{Server, Trust};
use harness::engine::Engine;
use harness::local_hosts::{LocalHosts, processes_of};
use harness::run::Run;
use rustix::process::Pid;
use serde_json::Value;

pub(crate) const PORT: u16 = 6443;
const NODES: [&str; 3] = ["lb1", "lb2", "lb3"];
const SERVERS: [&str; 3] = ["cp1", "cp2", "cp3"];

/// [`LocalHosts`] for the proxies, and the backend servers.
pub(crate) struct Workspace {
    hosts: LocalHosts,
    pub(crate) trust: Trust,
    pub(crate) servers: BTreeMap<&'static str, Server>,
}

fn has(program: &str) -> bool {
    let is_there = Path::new("/usr/sbin").join(program).exists();
    if !is_there {
        harness::skipped::record_or_fail_in_ci(&format!("no {program}"));
    }
    is_there
}

/// The arguments of the load balancer, except for its nodes and backends.
#[derive(Clone, Debug)]
pub(crate) struct Spec {
    pub(crate) port: u16,
    pub(crate) more: String,
}

impl Workspace {
    /// Creates a workspace. Returns `None` and prints a notice if Nginx or HAProxy is missing.
    pub(crate) fn with_nginx(engine: Engine) -> Option<Self> {
        if has("nginx") { Self::new(engine) } else { None }
    }

    /// Creates a workspace. Returns `None` and prints a notice if HAProxy is missing.
    pub(crate) fn new(engine: Engine) -> Option<Self> {
        if !has("haproxy") {
            return None;
        }
        let hosts = LocalHosts::new(engine, 128);
        let mut at = Self { hosts, trust: Trust::new(), servers: BTreeMap::new() };
        for (name, number) in SERVERS.into_iter().zip(20..) {
            let address = SocketAddr::new(at.number(number), PORT);
            at.servers.insert(name, Server::start(name, address, &at.trust));
        }
        fs::write(at.path("ca.crt"), &at.trust.pem).unwrap();
        let block = "terraform {\n  required_providers {\n    ha = { source = \"terraform-ha/ha\" }\n  }\n}\nprovider \"ha\" {}\n";
        at.provider(block);
        Some(at)
    }

    pub(crate) fn address(&self, node: &str) -> IpAddr {
        self.number(10 + u8::try_from(NODES.iter().position(|it| *it == node).unwrap()).unwrap())
    }

    /// Returns the address at which clients connect to a node.
    pub(crate) fn front(&self, node: &str) -> SocketAddr {
        SocketAddr::new(self.address(node), PORT)
    }

    pub(crate) fn spec(&self, nodes: &[&str], backends: &[&str], more: &str) {
        let spec = Spec { port: PORT, more: more.to_owned() };
        self.spec_for(nodes, backends, &spec);
    }

    pub(crate) fn spec_for(&self, nodes: &[&str], backends: &[&str], spec: &Spec) {
        let node = |it: &&str| self.element(it, self.address(it));
        let backend = |it: &&str| format!("    {it} = \"{}\"\n", self.servers[*it].address);
        let nodes: String = nodes.iter().map(node).collect();
        let backends: String = backends.iter().map(backend).collect();
        let Spec { port, more } = spec;
        self.config(&format!(
            "resource \"ha_load_balancer\" \"this\" {{\n  name = \"api\"\n  port = {port}\n  {more}\n  \
             nodes = {{\n{nodes}  }}\n  backends = {{\n{backends}  }}\n  \
             health_check = {{ ca_certificate = file(\"ca.crt\") }}\n}}\n"
        ));
    }

    #[track_caller]
    pub(crate) fn import(&self, id: &str) -> Run {
        self.run(&["import", "ha_load_balancer.this", id]).succeeds()
    }

    pub(crate) fn outputs(&self) -> Value {
        self.state()["outputs"].clone()
    }

    /// Returns the main process and the workers of HAProxy on a node.
    pub(crate) fn processes(&self, node: &str) -> Vec<Pid> {
        let config = self.root(node).join("etc/balancer-api/haproxy.cfg");
        let is_it = |line: &str| {
            line.starts_with("/usr/sbin/haproxy/ ") && line.contains(&config.display().to_string())
        };
        let all = processes_of(&config.display().to_string()).into_iter();
        all.filter(|it| is_it(&it.1)).map(|it| it.0).collect()
    }
}

impl Deref for Workspace {
    type Target = LocalHosts;

    fn deref(&self) -> &LocalHosts {
        &self.hosts
    }
}
