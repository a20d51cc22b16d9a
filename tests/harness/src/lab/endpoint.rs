//! API servers behind two load balancers with a virtual IP, on the hosts of a lab.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rustix::process::{Signal, kill_process};

use crate::backend::Caller;
use crate::engine::Engine;
use crate::lab::Lab;
use crate::lab::cluster::Cluster;
use crate::processes::{until, until_within};
use crate::versions::{ETCD, KUBERNETES};

/// The keys and hosts of the API servers. Each host also has an etcd member.
pub const SERVERS: [(&str, usize); 3] = [("a", 0), ("b", 1), ("c", 2)];
const BALANCERS: [(&str, usize); 2] = [("lb1", 3), ("lb2", 4)];
/// The hosts of the two load balancers.
pub const BOTH: [usize; 2] = [3, 4];
/// The port on which the load balancers serve their metrics.
pub const METRICS_PORT: u16 = 9100;

/// Timeout for an API server to start next to two running ones, on two cores.
const UP_TIMEOUT: Duration = Duration::from_mins(2);

impl Cluster {
    /// Creates the workspace for a lab, with root's key and the binaries of Kubernetes.
    pub fn in_lab(lab: Lab, engine: Engine) -> Self {
        let key = format!("private_key_file = \"{}\"", lab.key().display());
        let cluster = Self::on(lab, engine, "root", &key);
        cluster.offer(KUBERNETES.as_str());
        cluster
    }

    /// Configures etcd, the control plane, the load balancer and a kubeconfig. `more` has further arguments of the control plane.
    pub fn spec_endpoint(&self, more: &str) {
        let element = |it: &(&str, usize)| {
            let address = self.lab.address(it.1);
            format!("    {} = {{ host = {{ address = \"{address}\" }} }}\n", it.0)
        };
        let servers: String = SERVERS.iter().map(element).collect();
        let balancers: String = BALANCERS.iter().map(element).collect();
        let more = crate::local_control_plane::with_recipients(more);
        let (virtual_ip, path) = (self.lab.virtual_ip(), self.at.path("kubeconfig"));
        self.at.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"store\"\n  version = \"{ETCD}\"\n  \
             deletion_protection = false\n  members = {{\n{servers}  }}\n}}\n\
             resource \"ha_control_plane\" \"this\" {{\n  name = \"prod\"\n  version = \"{KUBERNETES}\"\n  \
             endpoint = \"{virtual_ip}:6443\"\n  etcd = ha_etcd_cluster.this.access\n  \
             deletion_protection = false\n  {more}\n  nodes = {{\n{servers}  }}\n}}\n\
             resource \"ha_load_balancer\" \"this\" {{\n  name = \"api\"\n  port = 6443\n  metrics_port = {METRICS_PORT}\n  \
             nodes = {{\n{balancers}  }}\n  backends = ha_control_plane.this.api_servers\n  \
             health_check = {{ ca_certificate = ha_control_plane.this.ca_certificate }}\n  \
             virtual_ip = {{ address = \"{virtual_ip}/24\", router_id = 71 }}\n}}\n\
             resource \"ha_kubeconfig_file\" \"admin\" {{\n  control_plane = ha_control_plane.this.access\n  \
             path = \"{}\"\n}}\n",
            path.display()
        ));
    }

    /// Returns the address to which clients connect.
    pub fn to(&self) -> SocketAddr {
        format!("{}:6443", self.lab.virtual_ip()).parse().unwrap()
    }

    /// Returns client settings with the credentials of the kubeconfig.
    pub fn caller(&self) -> Caller {
        let text = fs::read_to_string(self.at.path("kubeconfig")).unwrap();
        let data = |name: &str| {
            let line = text.lines().find_map(|it| it.trim().strip_prefix(name)).unwrap();
            BASE64_STANDARD.decode(line.trim()).unwrap()
        };
        let [ca, certificate, key] =
            ["certificate-authority-data:", "client-certificate-data:", "client-key-data:"]
                .map(data);
        Caller::user(&ca, &certificate, &key, "/api/v1/namespaces/default")
    }

    /// Waits until exactly one of these hosts has the virtual IP, and returns that host.
    pub fn holder(&self, hosts: &[usize]) -> usize {
        self.holder_of(&self.lab.virtual_ip(), hosts)
    }

    /// Waits until exactly one of these hosts has `address`, and returns that host.
    pub fn holder_of(&self, address: &str, hosts: &[usize]) -> usize {
        until("one holder", || match self.lab.holders(address, hosts)[..] {
            [one] => Some(one),
            _ => None,
        })
    }

    /// Returns the number of API servers that the load balancer on a host considers up.
    pub fn up(&self, host: usize) -> usize {
        let output = Command::new("curl")
            .args(["-s", "-m", "5"])
            .arg(format!("http://{}:{METRICS_PORT}/metrics", self.lab.address(host)))
            .output()
            .unwrap();
        count_up(&String::from_utf8(output.stdout).unwrap())
    }

    /// Waits until both load balancers consider all API servers up.
    #[track_caller]
    pub fn until_all_are_up(&self) {
        self.until_all_are_up_for(&BOTH);
    }

    /// Waits until these load balancers consider all API servers up.
    #[track_caller]
    pub fn until_all_are_up_for(&self, balancers: &[usize]) {
        for (_, host) in SERVERS {
            self.until_ready(host);
        }
        let all_are_up = || balancers.iter().all(|it| self.up(*it) == SERVERS.len()).then_some(());
        until_within(UP_TIMEOUT, "every API server is given connections", all_are_up);
    }

    /// Sends a signal to the API server of a host directly, without the delay of an SSH login.
    pub fn signal(&self, host: usize, signal: Signal) {
        kill_process(self.lab.process(host, "kube-apiserver").unwrap().0, signal).unwrap();
    }
}

/// Returns the number of servers that HAProxy's metrics report as up.
pub fn count_up(metrics: &str) -> usize {
    let is_up = |it: &&str| {
        it.starts_with("haproxy_server_status{")
            && it.contains("state=\"UP\"")
            && it.ends_with(" 1")
    };
    metrics.lines().filter(is_up).count()
}
