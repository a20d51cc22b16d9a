//! The load balancer of kubeadm's high availability guide, with the files in `ha-guide`.

use std::fs;

use harness::lab::Lab;

/// Installs the guide's configuration files on two hosts, and starts the distribution's services. `servers` are the hosts of the API
/// servers.
pub(crate) fn install(lab: &Lab, hosts: [usize; 2], servers: &[usize], virtual_ip: &str) {
    let server = |host: &usize| {
        format!("    server h{host} {}:6443 check verify none\n", lab.address(*host))
    };
    let servers: String = servers.iter().map(server).collect();
    let proxy = include_str!("ha-guide/haproxy.cfg").replace("SERVERS\n", &servers);
    for (host, (state, priority)) in hosts.into_iter().zip([("MASTER", "101"), ("BACKUP", "100")]) {
        let keepalived = include_str!("ha-guide/keepalived.conf")
            .replace("STATE", state)
            .replace("PRIORITY", priority)
            .replace("VIRTUAL_IP", virtual_ip);
        let etc = lab.hosts[host].root().join("etc");
        fs::create_dir_all(etc.join("keepalived")).unwrap();
        fs::write(etc.join("haproxy/haproxy.cfg"), &proxy).unwrap();
        fs::write(etc.join("keepalived/keepalived.conf"), keepalived).unwrap();
        fs::write(
            etc.join("keepalived/check_apiserver.sh"),
            include_str!("ha-guide/check_apiserver.sh"),
        )
        .unwrap();
        lab.ssh(
            host,
            "chmod 755 /etc/keepalived/check_apiserver.sh; chmod 644 /etc/keepalived/keepalived.conf; \
             systemctl unmask haproxy keepalived; systemctl enable haproxy keepalived; \
             systemctl restart haproxy keepalived",
        );
    }
}
