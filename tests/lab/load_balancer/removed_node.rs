//! A test of a node that was removed while it was off, and then comes back.

use std::thread::sleep;
use std::time::Duration;

use harness::engine::Engine;
use harness::processes::until;

use super::front::Front;

const NODES: [(&str, usize); 3] = [("a", 0), ("b", 1), ("c", 2)];

#[test]
fn keeps_virtual_ip_from_removed_node() {
    let Some(on) = &Front::new(Engine::Tofu, 4) else { return };
    on.spec(&NODES, &[0], "");
    on.at.apply();
    on.lab.cut_power(0);
    on.spec(&NODES[1..], &[0], r#"lost_hosts = ["a"]"#);
    on.at.apply();
    on.settled_on(&[1, 2]);

    on.lab.start(0);
    until("keepalived runs there", || (on.pid(0, "keepalived-api") != "0").then_some(()));
    // The node takes the address before it has any evidence.
    on.until_reported(0, "the removed node yields", |report| report.yields);
    until("it has released the address", || on.holders(&[0]).is_empty().then_some(()));
    // The node must not take the address again. The wait is several times as long as a takeover.
    sleep(Duration::from_secs(3));
    // Either remaining node may get the address. keepalived postpones the holder's next advertisement whenever a packet arrives, even
    // one that it discards. So the packets of the removed node can silence the holder, and the standby then takes over.
    assert_ne!(on.settled_on(&[0, 1, 2]).0, 0);
    on.at.status().succeeds();

    // Without its monitor, the node has no evidence against itself.
    on.lab.ssh(0, "systemctl stop backend-monitor-api");
    until("the node holds the address", || (on.holders(&[0]) == [0]).then_some(()));
    let link = on.lab.ssh(0, "cat /sys/class/net/host0/address");
    let problem = format!("unknown machine for the virtual IP (MAC address {})", link.trim());
    on.at.plan().run.prints(&problem).prints("removed with `lost_hosts`");
    on.at.status().fails().prints(&problem);

    let import = |host| {
        std::fs::remove_file(on.at.path("terraform.tfstate")).unwrap();
        let id = format!("api@{}", on.lab.address(host));
        on.at.run(&["import", "ha_load_balancer.this", &id]).succeeds()
    };
    import(0).prints("recorded on b, c differs from the imported one");
    import(1).never_prints("may be outdated");
}
