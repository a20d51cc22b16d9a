//! Failures that any service can have, and the power loss of a host.

use harness::processes::poll;

use super::{Cell, Cluster, SETTLE, number};

/// Removes the faults of this file that no apply repairs.
pub(super) const UNDO: &str = "nft delete table inet fault; rm -f /run/systemd/system/*.d/fault.conf; \
    mv /usr/sbin/runc.gone /usr/sbin/runc; systemctl daemon-reload";

/// A service and the host on which the test breaks it.
#[derive(Clone, Copy)]
struct Service {
    host: &'static str,
    /// The name of the unit, without `.service`.
    unit: &'static str,
    /// An nftables match for the packets to drop, with `$a` and `$vip` for addresses, and the expected warning. `None` if another
    /// function cuts the service off, or if it has no dependency.
    cut: Option<(&'static str, &'static str)>,
}

const NO_BACKEND: &str = "ip daddr != $vip tcp dport 6443";

const SERVICES: [Service; 16] = [
    Service {
        host: "c",
        unit: "etcd-prod",
        cut: Some(("tcp dport 2380", "c is cut off from a, b")),
    },
    Service {
        host: "d",
        unit: "kube-apiserver-prod",
        cut: Some((
            "ip daddr $a tcp dport 2379",
            "kube-apiserver-prod.service on d cannot reach the etcd member a",
        )),
    },
    // The cell of the API server cuts the connections of its proxy.
    Service { host: "d", unit: "kube-etcd-proxy-prod", cut: None },
    Service {
        host: "d",
        unit: "kube-controller-manager-prod",
        cut: Some((
            "meta skuid kube-controller-manager tcp dport 6443",
            "kube-controller-manager-prod.service on d cannot use the API server",
        )),
    },
    Service {
        host: "d",
        unit: "kube-scheduler-prod",
        cut: Some((
            "meta skuid kube-scheduler tcp dport 6443",
            "kube-scheduler-prod.service on d cannot use the API server",
        )),
    },
    Service {
        host: "w",
        unit: "haproxy-prod",
        cut: Some((NO_BACKEND, "haproxy-prod.service on w cannot reach any backend")),
    },
    Service {
        host: "w",
        unit: "nginx-second",
        cut: Some((NO_BACKEND, "nginx-second.service on w cannot reach any backend")),
    },
    // The checks tell Nginx which backends to use, so the plan names Nginx.
    Service {
        host: "w",
        unit: "backend-checks-second",
        cut: Some((
            "ip daddr $a tcp dport 6443",
            "nginx-second.service on w cannot reach backend a",
        )),
    },
    // The cell of HAProxy cuts the connections of its monitor.
    Service { host: "w", unit: "backend-monitor-prod", cut: None },
    Service { host: "b", unit: "keepalived-prod", cut: None },
    Service {
        host: "c",
        unit: "etcd-backup-prod_backup",
        cut: Some((
            "tcp dport 7070",
            "etcd-backup-prod_backup.service on c cannot reach the object store",
        )),
    },
    // The renewal on a member of etcd talks to its own member only, and has no connection to lose.
    Service { host: "c", unit: "renew-certificates-etcd-prod", cut: None },
    // The same holds for the defragmentation, while there is nothing to free.
    Service { host: "c", unit: "defragment-etcd-prod", cut: None },
    Service {
        host: "d",
        unit: "renew-certificates-kubernetes-prod",
        cut: Some((
            "tcp dport 2379",
            "renew-certificates-kubernetes-prod.service on d cannot reach",
        )),
    },
    Service {
        host: "w",
        unit: "kubelet",
        cut: Some((
            "ip daddr $vip tcp dport 6443",
            "kubelet.service on w cannot reach the Kubernetes API endpoint",
        )),
    },
    Service { host: "w", unit: "containerd", cut: None },
];

pub(super) fn all() -> Vec<Cell> {
    let mut cells = Vec::new();
    for service in SERVICES {
        let name = |failure| format!("{}: {failure}", service.short_name());
        cells.push(Cell::new(name("stopped"), move |it| service.stop(it)));
        cells.push(Cell::new(name("restart loop"), move |it| service.break_binary(it)));
        if service.unit == "keepalived-prod" {
            cells.push(Cell::new(name("frozen"), move |it| service.freeze_until_restarted(it)));
        } else {
            cells.push(Cell::new(name("frozen"), move |it| service.freeze(it)));
        }
        if service.unit != "containerd" {
            cells.push(Cell::new(name("disabled"), move |it| service.disable(it)));
        }
        if let Some(cut) = service.cut {
            cells.push(Cell::new(name("cut off"), move |it| service.cut_off(it, cut)));
        }
    }
    cells.push(Cell::new("keepalived: cut off", block_vrrp));
    cells.push(Cell::new("containerd: disabled", disable_containerd));
    cells.push(Cell::new("containerd: cut off", remove_runc));
    cells.push(Cell::new("host: off", cut_power));
    cells
}

impl Service {
    fn short_name(self) -> &'static str {
        self.unit.trim_end_matches("_backup").trim_end_matches("-prod").trim_end_matches("-second")
    }

    /// Returns the line of `drift` for a problem of this service.
    fn drift(self, problem: &str) -> String {
        format!("{}: {}.service {problem}", self.host, self.unit)
    }

    fn systemctl(self, cluster: &Cluster<'_>, verb: &str) -> String {
        cluster.ssh(self.host, &format!("systemctl {verb} {}", self.unit))
    }

    fn main_process(self, cluster: &Cluster<'_>) -> String {
        self.systemctl(cluster, "show --value --property=MainPID").trim().to_owned()
    }

    fn stop(self, cluster: &Cluster<'_>) {
        self.systemctl(cluster, "stop");
        cluster.repairs(&self.drift("does not run"));
    }

    fn freeze(self, cluster: &Cluster<'_>) {
        self.systemctl(cluster, "kill --signal=STOP");
        cluster.repairs(&self.drift("is frozen"));
    }

    /// Freezes keepalived, and waits until the monitor on its host has restarted it. Unlike [`Self::freeze`], this expects no drift in a
    /// plan, because the restart often happens before the plan has looked at the host.
    fn freeze_until_restarted(self, cluster: &Cluster<'_>) {
        let frozen = self.main_process(cluster);
        self.systemctl(cluster, "kill --signal=STOP");
        let after = poll(SETTLE, || self.main_process(cluster), |it| *it != frozen);
        assert_ne!(after, frozen, "it did not restart");
        cluster.becomes_clean();
    }

    fn disable(self, cluster: &Cluster<'_>) {
        let before = self.main_process(cluster);
        self.systemctl(cluster, "disable");
        cluster.repairs(&self.drift("is disabled and will not start at the next boot"));
        self.systemctl(cluster, "is-enabled");
        assert_eq!(self.main_process(cluster), before, "it restarted");
    }

    /// No apply can repair this, so the apply has to quote the cause and name the next action.
    fn break_binary(self, cluster: &Cluster<'_>) {
        let Self { host, unit, .. } = self;
        let pid = self.main_process(cluster);
        let directory = format!("/run/systemd/system/{unit}.service.d");
        let hide = format!("[Service]\nInaccessiblePaths=$(readlink /proc/{pid}/exe)");
        cluster.ssh(host, &format!("mkdir -p {directory} && echo \"{hide}\" >{directory}/fault.conf && systemctl daemon-reload"));
        // A blocking start could fail or wait forever.
        cluster.ssh(host, &format!("systemctl stop {unit} && systemctl start --no-block {unit}"));

        // systemd searches for containerd by its name.
        let cause = if unit == "containerd" { "No such file" } else { "Permission denied" };
        let plan = cluster.reports(&self.drift("exits at every start; its log says:"));
        assert_eq!(plan.prints(cause).code, Some(2));
        cluster.apply_plan().fails().prints(cause);
        cluster.ssh(host, UNDO);
        cluster.apply().succeeds();
        cluster.becomes_clean();
    }

    fn cut_off(self, cluster: &Cluster<'_>, (packets, warning): (&str, &str)) {
        let (a, vip) = (cluster.address("a"), cluster.on.lab.virtual_ip());
        drop_packets(cluster, self.host, &packets.replace("$a", a).replace("$vip", &vip));
        // A controller does not say why its API server gives it no authorisation.
        let is_controller = warning.contains("the API server");
        let advice = if is_controller {
            "Look for the cause in the log"
        } else {
            "with `nft list ruleset` or `iptables -S`"
        };
        cluster.comes_to_report(warning).prints(advice);
        cluster.ssh(self.host, UNDO);
        cluster.becomes_clean();
    }
}

fn drop_packets(cluster: &Cluster<'_>, host: &str, packets: &str) {
    let chain = format!("chain output {{ type filter hook output priority 0; {packets} drop; }}");
    cluster.ssh(host, &format!("nft 'table inet fault {{ {chain}; }}'"));
}

/// Blocks VRRP on both nodes: only the holder of the virtual IP advertises, and either node may be the holder.
fn block_vrrp(cluster: &Cluster<'_>) {
    for host in ["b", "w"] {
        drop_packets(cluster, host, "ip protocol 112");
    }
    let warning = "keepalived-prod.service on b, w holds the virtual IP together with another node";
    cluster.comes_to_report(warning).prints("Allow VRRP");
    for host in ["b", "w"] {
        cluster.ssh(host, UNDO);
    }
    cluster.becomes_clean();
}

/// Asserts that the plan stays empty: the kubelet's unit starts containerd, so a disabled containerd is no failure.
fn disable_containerd(cluster: &Cluster<'_>) {
    cluster.ssh("w", "systemctl disable containerd");
    cluster.plan().plans_nothing();
    cluster.on.lab.cut_power(number("w"));
    cluster.on.lab.start(number("w"));
    cluster.becomes_clean();
}

fn remove_runc(cluster: &Cluster<'_>) {
    cluster.ssh("w", "mv /usr/sbin/runc /usr/sbin/runc.gone");
    let plan = cluster.reports("containerd.service on w cannot start containers without runc");
    plan.prints("Reinstall the package `runc`");
    cluster.ssh("w", UNDO);
    cluster.becomes_clean();
}

/// Powers off a host with an etcd member and an API server.
fn cut_power(cluster: &Cluster<'_>) {
    cluster.on.lab.cut_power(number("a"));
    let plan = cluster.reports("etcd cluster \"prod\": a ").prints("Check block assertion failed");
    // The other warning comes from the `check` block of the configuration.
    assert_eq!(plan.warnings().len(), 2, "{}", plan.text);
    cluster.status().fails().prints("etcd cluster prod: DEGRADED, tolerates no failed host");
    cluster.on.lab.start(number("a"));
    cluster.becomes_clean();
}
