//! The endpoints of the Service `kubernetes` through the life of `service_through_load_balancer`.

use std::fs;

use harness::engine::Engine;
use harness::lab::stacked::{BACKUP, RESTORE, Stacked};

use crate::running_apply::{during, kill_provider};

const OFF: &str = "service_through_load_balancer = false";
const ON: &str = "service_through_load_balancer = true";

/// Waits until both objects of the Service have exactly these addresses.
#[track_caller]
fn leads_to(on: &Stacked, addresses: &[&str]) {
    for (kind, path) in [
        ("endpointslice", "endpoints[*].addresses[*]"),
        ("endpoints", "subsets[*].addresses[*].ip"),
    ] {
        on.until_kubectl(&format!("get {kind} kubernetes -o jsonpath={{.{path}}}"), |it| {
            it == addresses.join(" ")
        });
    }
}

mod soak {
    use super::*;

    #[test]
    fn keeps_endpoints_of_service_current() {
        let Some(on) = Stacked::new(Engine::Tofu, 2) else { return };
        let (lab, at) = (&on.lab, &on.at);
        let (servers, address) = ([lab.address(0), lab.address(1)], lab.virtual_ip());
        let configure = |more: &str| {
            on.configure(&[0, 1], &[], &format!("etcd_members = [\"h0\"]\n{BACKUP}\n{more}"));
        };
        configure(OFF);
        at.apply();
        leads_to(&on, &servers);
        configure("");
        at.apply_until_clean();
        leads_to(&on, &servers);

        // The provider dies at the restart of the last API server that publishes its own address.
        configure(ON);
        let running = during(at, "on h1 with Kubernetes");
        kill_provider(&running);
        running.end();
        on.until_kubectl("get endpointslice kubernetes", |it| {
            it.contains(&address) || it.contains(servers[1])
        });
        at.apply_until_clean();
        leads_to(&on, &[&address]);
        on.kubectl("delete endpoints,endpointslice kubernetes").unwrap();
        leads_to(&on, &[&address]);

        // The snapshot has the addresses of the API servers.
        configure(&format!("{ON}\n{RESTORE}"));
        at.apply_until_clean();
        leads_to(&on, &[&address]);

        // An address that does not answer is withdrawn.
        for host in [0, 1] {
            lab.ssh(host, "systemctl stop keepalived-prod");
        }
        let line = format!("--server=https://{}:6443 get endpointslice kubernetes", servers[0]);
        on.until_kubectl(&line, |it| it.contains(&servers.join(",")));
        at.apply_until_clean();
        leads_to(&on, &[&address]);

        let moved = format!("{}.77", address.rsplit_once('.').unwrap().0);
        let config = fs::read_to_string(at.path("main.tf")).unwrap().replace(&address, &moved);
        let allowed = format!("{ON}\nallow_outage_of = \"{address}:6443\"");
        fs::write(at.path("main.tf"), config.replace(ON, &allowed)).unwrap();
        at.apply_until_clean();
        leads_to(&on, &[&moved]);

        fs::write(at.path("main.tf"), config.replace(ON, OFF)).unwrap();
        at.apply_until_clean();
        leads_to(&on, &servers);
    }
}
