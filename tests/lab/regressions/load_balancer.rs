//! Regression tests of load balancers on hosts that are booting or busy.

use std::fs::{self, File};
use std::thread;
use std::time::Duration;

use harness::engine::Engine;
use harness::load::Load;
use harness::processes::{until, until_within};
use rustix::fs::{FlockOperation, fcntl_lock};

use crate::load_balancer::faults::etcd_pauses;
use crate::load_balancer::front::{Front, LBS};
use crate::load_balancer::moves::Moves;

/// A command that wraps `apt-get` in a script, which copies its errors to `/root/apt-errors`.
const RECORD_APT_ERRORS: &str = r#"mkdir /usr/lib/wrapped && mv /usr/bin/apt-get /usr/lib/wrapped/ &&
printf '%s\n' '#!/bin/sh' '/usr/lib/wrapped/apt-get "$@" 2>/root/apt-error' 'code=$?' \
    'tee -a /root/apt-errors </root/apt-error >&2' 'exit $code' >/usr/bin/apt-get && chmod +x /usr/bin/apt-get"#;

fn created() -> Option<Front> {
    let on = Front::new(Engine::Terraform, 3)?;
    on.spec(&LBS, &[0, 1, 2], "");
    on.at.apply();
    Some(on)
}

mod soak {
    use super::*;

    #[test]
    fn keeps_one_holder_after_late_address() {
        let Some(on) = created() else { return };
        let (holder, _) = on.settled_on(&[0, 1]);
        let address = format!("{}/24 dev host0", on.lab.address(1 - holder));
        let boot = format!(
            "systemctl stop keepalived-api; ip address del {address}; systemctl start --no-block keepalived-api; sleep 5; \
             systemctl is-active keepalived-api >/root/state; ip address add {address}; mv /root/state /root/state-without-address"
        );
        on.lab.ssh(1 - holder, &format!("systemd-run sh -c 'sleep 1; {boot}'"));
        let state = on.lab.hosts[1 - holder].root().join("root/state-without-address");
        let state = until("the address is back", || fs::read_to_string(&state).ok());
        assert_eq!(state.trim(), "activating", "keepalived waits for the address");
        until("keepalived runs", || (on.pid(1 - holder, "keepalived-api") != "0").then_some(()));
        // The virtual IP must not move. The wait is several times as long as a takeover.
        thread::sleep(Duration::from_secs(10));
        assert_eq!(on.holders(&[0, 1]), [holder]);
        on.lab.cut_power(holder);
        on.settled_on(&[1 - holder]);
    }

    #[test]
    fn keeps_connections_while_etcd_stalls() {
        let Some(on) = created() else { return };
        on.settled_on(&[0, 1]);
        let load = Load::start(on.to(), &on.trust);
        load.runs_on();
        etcd_pauses(&on, &load);
    }

    #[test]
    fn waits_for_lock_of_package_lists() {
        let Some(on) = Front::bare(Engine::Terraform, 2) else { return };
        on.spec_with(&LBS[..1], &[0], "");
        let root = on.lab.hosts[0].root();
        on.lab.ssh(0, RECORD_APT_ERRORS);
        let lock = File::create(root.join("var/lib/apt/lists/lock")).unwrap();
        fcntl_lock(&lock, FlockOperation::LockExclusive).unwrap();
        thread::scope(|scope| {
            scope.spawn(|| on.at.apply());
            until_within(Duration::from_mins(2), "apt-get meets the lock", || {
                let errors = fs::read_to_string(root.join("root/apt-errors")).ok()?;
                errors.contains("Could not get lock /var/lib/apt/lists/lock").then_some(())
            });
            // About as long as another `apt-get update` holds the lock.
            thread::sleep(Duration::from_secs(10));
            drop(lock);
        });
    }

    /// A host that is not a node advertises the router ID with the highest priority, like a former node that comes back.
    #[test]
    fn ignores_advertisements_of_other_hosts() {
        let Some(on) = created() else { return };
        let (holder, _) = on.settled_on(&[0, 1]);
        let (peer, address) = (on.lab.address(holder), on.virtual_ip());
        let config = format!(
            "vrrp_instance other {{\nstate MASTER\nversion 3\ninterface host0\nvirtual_router_id 71\npriority 254\n\
             advert_int 1\nunicast_peer {{\n{peer}\n}}\nvirtual_ipaddress {{\n{address}/32\n}}\n}}\n"
        );
        fs::write(on.lab.hosts[2].root().join("root/other.conf"), config).unwrap();
        let moves = Moves::watch(&on.lab, &[0, 1], on.virtual_ip());
        // The other host's ARP replies disturb clients. No setting of the nodes prevents that, so the test runs no clients.

        on.lab.ssh(2, "systemd-run --unit=other keepalived -nlP -f /root/other.conf");
        until("it advertises", || (on.holders(&[2]) == [2]).then_some(()));
        let is_heard =
            || on.lab.ssh(holder, "journalctl -u keepalived-api").contains(on.lab.address(2));
        until("the holder hears it", || is_heard().then_some(()));
        assert_eq!((on.holders(&[0, 1]), moves.since(holder).1), (vec![holder], 0));

        // Faster advertisements keep keepalived from sending its own, unless the guide's nftables rule drops them.
        let guide = include_str!("../../../docs/guides/load-balancer.md");
        let rule = guide.split("```").find_map(|it| it.strip_prefix("nft\n")).unwrap();
        let rule =
            rule.replace("10.0.0.11", on.lab.address(0)).replace("10.0.0.12", on.lab.address(1));
        on.lab.ssh(holder, &format!("echo '{rule}' | nft -f -"));
        on.lab
            .ssh(2, "sed -i 's/advert_int 1/advert_int 0.05/' other.conf; systemctl restart other");
        until("it advertises again", || (on.holders(&[2]) == [2]).then_some(()));
        // The wait is several times as long as a takeover.
        on.lab.ssh(2, "sleep 3; systemctl stop other");
        assert_eq!((on.holders(&[0, 1]), moves.since(holder).1), (vec![holder], 0));
    }
}
