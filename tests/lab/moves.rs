//! New addresses for a cluster with two workers: those for SSH, the endpoint and the virtual IP.

use std::fs;
use std::time::Instant;

use harness::bind::Bind;
use harness::engine::Engine;
use harness::lab::clients::Clients;
use harness::lab::nodes::pool;
use harness::lab::stacked::{BACKUP, Stacked};

use crate::running_apply::{LIMIT, during, kill_provider};

const HOSTS: [usize; 2] = [0, 1];
const WORKERS: [usize; 2] = [2, 3];

// The arguments of the module. NET is the first three numbers of the lab's addresses.
const FIRST_IP: &str = r#"virtual_ip = { address = "NET.100/25", router_id = 71 }"#;
const SECOND_IP: &str = r#"virtual_ip = { address = "NET.101", router_id = 71 }"#;
const KEEP_FIRST_IP: &str = r#"additional_virtual_ips = { previous = { address = "NET.100" } }"#;
const AT_FIRST_IP: &str = r#"endpoint = "NET.100:6443""#;
const AT_SECOND_IP: &str = r#"endpoint = "NET.101:6443""#;
const AT_NAME: &str = r#"endpoint = "api.example.test:6443""#;
const FROM_FIRST_IP: &str = r#"previous_endpoints = ["NET.100:6443"]"#;
const FROM_SECOND_IP: &str = r#"previous_endpoints = ["NET.101:6443"]"#;
const ZONE: &str = r#"dns_zone = "example.test""#;

mod soak {
    use super::*;

    #[test]
    fn changes_addresses_of_running_cluster() {
        let (Some(on), Some(bind)) = (Stacked::with_nodes(Engine::Terraform, 4), Bind::start())
        else {
            return;
        };
        let cluster = Moving { on, bind };
        cluster.create();
        cluster.follows_new_ssh_addresses();
        cluster.moves_to_other_virtual_ip();
        cluster.moves_to_name();
        cluster.reverts_move();
        cluster.repairs_lost_endpoint();
        cluster.keeps_source_address_after_lapsed_lease();
    }
}

struct Moving {
    on: Stacked,
    bind: Bind,
}

impl Moving {
    fn expand(&self, text: &str) -> String {
        text.replace("NET", self.on.lab.address(0).rsplit_once('.').unwrap().0)
    }

    fn set(&self, lines: &[&str]) {
        self.on.set(&self.expand(&lines.join("\n")));
    }

    fn ssh(&self, host: usize, command: &str) -> String {
        self.on.lab.ssh(host, &self.expand(command))
    }

    /// Configures the module, with this last number in the SSH address of each host.
    fn configure(&self, numbers: [usize; 4]) {
        let lab = &self.on.lab;
        let [h0, h1, w1, w2] = [0, 1, 2, 3]
            .map(|host| format!("address = \"NET.{}\", instance_id = \"i-{host}\"", numbers[host]));
        let hosts = format!("locals {{\n  hosts = {{ h0 = {{ {h0} }}, h1 = {{ {h1} }} }}\n}}\n");
        fs::write(self.on.at.path("hosts_override.tf"), self.expand(&hosts)).unwrap();
        let [a, b, c, d] = [0, 1, 2, 3].map(|host| lab.address(host));
        let arguments = [
            format!("nodes = {{ w1 = {{ {w1} }}, w2 = {{ {w2} }} }}"),
            format!("addresses = {{ h0 = {a:?}, h1 = {b:?}, w1 = {c:?}, w2 = {d:?} }}"),
            format!("etcd_members = [\"h0\"]\nservice_through_load_balancer = true\n{BACKUP}"),
        ];
        self.on.configure(
            &HOSTS,
            &[],
            &format!("node_pool = {}\n{}", pool(), self.expand(&arguments.join("\n"))),
        );
    }

    fn create(&self) {
        let (on, lab) = (&self.on, &self.on.lab);
        let mut known_hosts = fs::read_to_string(lab.known_hosts()).unwrap();
        for host in 0..4 {
            self.ssh(
                host,
                &format!(
                    "ip address add NET.5{host} dev host0 && ip address add NET.6{host} dev host0"
                ),
            );
            known_hosts = known_hosts.replace(
                lab.address(host),
                &self.expand(&format!("{},NET.5{host},NET.6{host}", lab.address(host))),
            );
        }
        fs::write(lab.known_hosts(), known_hosts).unwrap();
        on.use_name_server(&self.bind);
        self.set(&[AT_FIRST_IP, FIRST_IP]);
        self.configure([50, 51, 52, 53]);
        on.at.apply();
        assert!(self.has_own_source(self.holder("NET.100")));
        on.connect_at(&self.expand("NET.100"));
        on.install_pod_network();
        on.kubectl(&self.expand("create configmap -n kube-public cluster-info --from-literal=kubeconfig=https://NET.100:6443")).unwrap();
        on.until_kubectl("get nodes", |it| it.matches(" Ready ").count() == 2);
        on.run_pod("w1", WORKERS[0]);
        on.run_pod("w2", WORKERS[1]);
    }

    fn holder(&self, address: &str) -> usize {
        let holders = self.on.lab.holders(&self.expand(address), &HOSTS);
        assert_eq!(holders.len(), 1, "{holders:?}");
        holders[0]
    }

    fn has_own_source(&self, host: usize) -> bool {
        self.ssh(host, "ip route get NET.20")
            .contains(&format!("src {} ", self.on.lab.address(host)))
    }

    /// Runs `event`, and asserts that the clients, the nodes and their pods did not notice it.
    fn unnoticed(&self, name: &str, event: impl FnOnce()) {
        let on = &self.on;
        let state =
            || (on.readiness(), WORKERS.map(|host| on.lab.process(host, "sample").unwrap().0));
        let (before, began) = (state(), Instant::now());
        let mut clients = Clients::start_slowly(&on.at.path("kubeconfig"));
        event();
        clients.await_progress();
        let lap = clients.lap();
        eprintln!("{name} took {:.0?}: {lap:?}", began.elapsed());
        assert!(0 < lap.writes && lap.lost == 0 && lap.pauses.writers < 10.0, "{lap:?}");
        assert_eq!(state(), before);
    }

    #[track_caller]
    fn assert_clients_use(&self, host: &str) {
        let server = self.expand(&format!("https://{host}:6443"));
        for worker in WORKERS {
            assert!(self.ssh(worker, "grep server: /etc/kubelet/kubelet.conf").contains(&server));
        }
        for object in ["-n kube-system kube-proxy", "-n kube-public cluster-info"] {
            let text = self.on.kubectl(&format!("get configmap {object} -o yaml")).unwrap();
            assert!(text.contains(&server), "{text}");
        }
    }

    fn follows_new_ssh_addresses(&self) {
        let at = &self.on.at;
        self.configure([51, 50, 52, 53]);
        at.apply_fails().prints("A new SSH address leads to another machine");

        let services = || {
            [(0, "etcd"), (0, "kube-apiserver"), (1, "kube-apiserver"), (2, "kubelet")]
                .map(|(host, name)| self.on.lab.process(host, name).unwrap().0)
        };
        let before = services();
        for host in 0..4 {
            self.ssh(host, &format!("ip address delete NET.5{host}/32 dev host0"));
        }
        self.configure([60, 61, 62, 63]);
        self.unnoticed("new SSH addresses", || {
            at.apply_until_clean()
                .never_prints("from the cluster")
                .never_prints("wipe")
                .never_prints("expected to fail");
        });
        assert_eq!(services(), before);
        for host in 0..4 {
            assert_eq!(
                self.ssh(host, "grep -rlF NET.5 /var/lib/ha-agent/records || true").trim(),
                ""
            );
        }
    }

    fn moves_to_other_virtual_ip(&self) {
        let at = &self.on.at;
        self.set(&[AT_SECOND_IP, SECOND_IP]);
        at.run(&["plan"])
            .fails()
            .prints(&self.expand(FROM_FIRST_IP))
            .prints(&self.expand(KEEP_FIRST_IP));
        self.unnoticed("the move to another virtual IP", || {
            let moving = [AT_SECOND_IP, SECOND_IP, FROM_FIRST_IP, KEEP_FIRST_IP];
            self.set(&moving);
            let running = during(at, "switch the kubelet to the new endpoint on w1");
            kill_provider(&running);
            running.end_within(LIMIT);
            self.set(&[AT_SECOND_IP, SECOND_IP]);
            at.run(&["plan"]).fails().prints("have not been switched away").prints("w2");
            self.set(&moving);
            at.apply_until_clean();
        });
        self.assert_clients_use("NET.101");

        self.on.connect_at(&self.expand("NET.101"));
        self.set(&[AT_SECOND_IP, SECOND_IP]);
        self.unnoticed("the end of that move", || drop(at.apply_until_clean()));
        assert_eq!(self.on.lab.holders(&self.expand("NET.100"), &HOSTS), [0; 0]);
        self.on.until_kubectl("get endpointslices", |it| it.contains(&self.expand("NET.101")));
    }

    fn moves_to_name(&self) {
        let at = &self.on.at;
        self.set(&[AT_NAME, SECOND_IP, ZONE, FROM_SECOND_IP]);
        self.unnoticed("the move to a name", || {
            // Only this machine reaches the name server.
            at.apply_fails().prints("api.example.test cannot be resolved");
            self.assert_clients_use("NET.101");
            for host in 0..4 {
                self.ssh(host, "echo NET.101 api.example.test new.example.test >>/etc/hosts");
            }
            at.apply_until_clean();
        });
        self.assert_clients_use("api.example.test");
    }

    fn reverts_move(&self) {
        let at = &self.on.at;
        let has_records =
            || ["api", "new"].map(|name| self.bind.shows(name, "A").ends_with(".101"));
        // The clients of the test cannot resolve the names.
        let set = |endpoint: &str, previous: &str| {
            self.set(&[endpoint, previous, SECOND_IP, ZONE, r#"extra_sans = ["NET.101"]"#]);
        };
        self.unnoticed("a reverted move", || {
            set(
                r#"endpoint = "new.example.test:6443""#,
                r#"previous_endpoints = ["api.example.test:6443"]"#,
            );
            at.apply();
            self.assert_clients_use("new.example.test");
            assert_eq!(has_records(), [true, true]);
            set(AT_NAME, r#"previous_endpoints = ["new.example.test:6443"]"#);
            at.apply();
            assert_eq!(has_records(), [true, true]);
            set(AT_NAME, "");
            at.apply_until_clean();
        });
        self.assert_clients_use("api.example.test");
        assert_eq!(has_records(), [true, false]);
    }

    fn repairs_lost_endpoint(&self) {
        for host in 0..4 {
            self.ssh(host, "sed -i /example.test/d /etc/hosts");
        }
        for worker in WORKERS {
            self.ssh(worker, "systemctl restart kubelet");
        }
        self.set(&[AT_SECOND_IP, SECOND_IP]);
        self.on.at.apply_until_clean();
        self.assert_clients_use("NET.101");
        assert_eq!(self.on.kubectl("get nodes").unwrap().matches(" Ready ").count(), 2);
    }

    fn keeps_source_address_after_lapsed_lease(&self) {
        let holder = self.holder("NET.101");
        let own = format!("{}/24 dev host0", self.on.lab.address(holder));
        self.set(&[AT_SECOND_IP, r#"virtual_ip = { address = "NET.101/24", router_id = 71 }"#]);
        self.on.at.apply();
        self.ssh(holder, &format!("sysctl net.ipv4.conf.host0.promote_secondaries=1 && ip address delete {own} && ip address add {own}"));
        assert!(self.has_own_source(holder));
    }
}
