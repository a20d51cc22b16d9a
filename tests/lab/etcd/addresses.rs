//! A test of real hosts that exchange their addresses.

use std::fs;

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED};
use harness::versions::ETCD;

/// Reboots the first two hosts with each other's address, and corrects `known_hosts`.
fn swap_addresses(on: &Cluster) {
    let mut known_hosts = on.lab.hosts[2].known_hosts_line();
    for (host, other) in [(0, 1), (1, 0)] {
        let [from, to] = [host, other].map(|it| on.lab.address(it));
        let edit = format!("sed -i 's|={from}/|={to}/|' /etc/systemd/network/10-host0.network");
        // The delay lets both commands end before an address changes.
        let reboot = "systemd-run --on-active=5 --timer-property=AccuracySec=1s systemctl reboot";
        on.lab.ssh(host, &format!("{edit} && {reboot}"));
        known_hosts.push_str(&on.lab.hosts[host].known_hosts_line().replacen(from, to, 1));
    }
    fs::write(on.lab.known_hosts(), known_hosts).unwrap();
    for host in [0, 1] {
        on.lab.answers(host).unwrap();
    }
}

mod soak {
    use super::*;

    #[test]
    fn keeps_data_after_swapped_addresses() {
        let Some(on) = Cluster::new(Engine::Terraform, 3) else { return };
        on.spec(ETCD, &ABC, UNPROTECTED);
        on.at.apply_until_clean();
        on.etcdctl(2, &["put", "fruit", "apple"]);

        swap_addresses(&on);
        on.at.plan().run.prints("If the machine has another address now");
        let swapped = [("a", 1), ("b", 0), ("c", 2)];
        on.spec(ETCD, &swapped, UNPROTECTED);
        on.at.apply_fails().prints("the hosts no longer have the addresses of their members");
        let restore = format!("{UNPROTECTED}\nrestore = {{ generation = 1, from = \"survivor\" }}");
        on.spec(ETCD, &swapped, &restore);
        on.at.apply_until_clean();
        assert_eq!(on.etcdctl(2, &["get", "fruit", "--print-value-only"]), "apple");
        assert_eq!(on.members(2).len(), 3);
        on.at.destroy();
    }
}
