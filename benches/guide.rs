//! The load balancer of kubeadm's high availability guide, with the files in `ha-guide`.

use std::{fs, thread};

use harness::lab::Lab;
use harness::lab::kubeadm::Kubeadm;
use serde_json::json;

/// The port of a load balancer on the host of an API server.
const STACKED_PORT: u16 = 8443;

/// The guide's HAProxy and keepalived, as services of the distribution.
pub(crate) struct Balancers<'a> {
    pub(crate) lab: &'a Lab,
    pub(crate) port: u16,
}

impl<'a> Balancers<'a> {
    /// Returns load balancers that share their hosts with the API servers.
    pub(crate) fn stacked(lab: &'a Lab) -> Self {
        Self { lab, port: STACKED_PORT }
    }

    /// Returns the kubeadm cluster whose endpoint these load balancers are.
    pub(crate) fn cluster(&self) -> Kubeadm<'a> {
        Kubeadm::behind_balancers(self.lab, self.port)
    }

    /// Starts a load balancer on each host, and then runs `kubeadm init` and `kubeadm join`. The hosts must have their software.
    pub(crate) fn create_cluster(&self, hosts: &[usize]) {
        self.start(hosts, hosts);
        let cluster = self.cluster();
        cluster.init(&json!({}), "");
        for host in &hosts[1..] {
            cluster.join_control_plane(*host);
        }
    }

    /// Starts load balancers on `hosts`, all at once. `servers` are the hosts of the API servers. A host with a lower number has a higher
    /// priority.
    pub(crate) fn start(&self, hosts: &[usize], servers: &[usize]) {
        self.on_each(hosts, servers, |host| {
            let keepalived = include_str!("ha-guide/keepalived.conf")
                .replace("STATE", if host == hosts[0] && 1 < hosts.len() { "MASTER" } else { "BACKUP" })
                .replace("PRIORITY", &(110 - host).to_string())
                .replace("VIRTUAL_IP", &self.lab.virtual_ip());
            let check = include_str!("ha-guide/check_apiserver.sh").replace("PORT", &self.port.to_string());
            let directory = self.lab.hosts[host].root().join("etc/keepalived");
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("keepalived.conf"), keepalived).unwrap();
            fs::write(directory.join("check_apiserver.sh"), check).unwrap();
            self.lab.ssh(
                host,
                "chmod 755 /etc/keepalived/check_apiserver.sh; chmod 644 /etc/keepalived/keepalived.conf; \
                 systemctl unmask haproxy keepalived; systemctl enable haproxy keepalived; \
                 systemctl restart haproxy keepalived",
            );
        });
    }

    /// Gives the running load balancers on `hosts` other API servers.
    pub(crate) fn reload(&self, hosts: &[usize], servers: &[usize]) {
        self.on_each(hosts, servers, |host| drop(self.lab.ssh(host, "systemctl reload haproxy")));
    }

    /// Writes HAProxy's configuration and then does `work`, for all hosts at once.
    fn on_each(&self, hosts: &[usize], servers: &[usize], work: impl Fn(usize) + Sync) {
        let server = |host: &usize| {
            format!("    server h{host} {}:6443 check verify none\n", self.lab.address(*host))
        };
        let proxy = include_str!("ha-guide/haproxy.cfg")
            .replace("PORT", &self.port.to_string())
            .replace("SERVERS\n", &servers.iter().map(server).collect::<String>());
        thread::scope(|scope| {
            for &host in hosts {
                fs::write(self.lab.hosts[host].root().join("etc/haproxy/haproxy.cfg"), &proxy)
                    .unwrap();
                let work = &work;
                scope.spawn(move || work(host));
            }
        });
    }
}
