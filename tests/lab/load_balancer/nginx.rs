//! A test of the distribution's Nginx with a virtual IP, which local hosts cannot have.

use harness::engine::Engine;
use harness::load::Load;
use harness::processes::until;

use super::faults::during;
use super::front::{Front, LBS};

const BOTH: [usize; 2] = [0, 1];

#[test]
fn moves_virtual_ip_with_nginx() {
    let Some(on) = Front::bare(Engine::Tofu, 3) else { return };
    let command = "echo {address} {host} >>/root/moved";
    let more = |engine: &str| {
        format!(
            "engine = \"{engine}\"\n  virtual_ip = {{\n    address = \"{}/24\"\n    router_id = 71\n    \
             on_change = {{ command = [\"/bin/sh\", \"-c\", \"{command}\"] }}\n  }}\n  \
             additional_virtual_ips = {{ v6 = {{ address = \"fd00::100/64\" }} }}",
            on.virtual_ip()
        )
    };
    on.spec_with(&LBS, &[0, 1], &more("nginx"));
    on.apply_until_clean("bring-up with Nginx");
    let (holder, _) = on.settled_on(&BOTH);
    on.lab.assert_confined(0, &["nginx-api", "backend-checks-api"]);
    for host in BOTH {
        let site = on.lab.ssh(host, "systemctl is-active nginx; systemctl is-enabled nginx; true");
        assert_eq!(site, "inactive\ndisabled\n", "the site of the distribution on h{host}");
    }

    // The standby must listen on the virtual IP before it holds that address.
    let load = Load::start(on.to(), &on.trust);
    load.runs_on();
    let lap = during(&load, "Nginx is stopped", || {
        on.lab.ssh(holder, "systemctl stop nginx-api");
        until("the other node holds the virtual IP", || {
            (on.holders(&BOTH) == [1 - holder]).then_some(())
        });
    });
    assert!(lap.outage.as_secs() < 8, "{lap:?}");
    let moved = format!("{} {}", on.virtual_ip(), LBS[1 - holder].0);
    until("the command ran on the other", || {
        (on.lab.ssh(1 - holder, "cat /root/moved || true").trim() == moved).then_some(())
    });
    let second = "ip -6 -o address show to fd00::100/128";
    assert!(on.lab.ssh(1 - holder, second).contains("fd00::100"));
    assert_eq!(on.lab.ssh(holder, second), "");

    on.lab.ssh(holder, "systemctl start nginx-api");
    on.spec_with(&LBS, &[0, 1], &more("haproxy"));
    on.at.plan().run.prints("replace Nginx with HAProxy on lb1");
    let lap = during(&load, "HAProxy takes its place", || drop(on.apply_until_clean("replaced")));
    assert!(lap.outage.as_secs() < 3, "{lap:?}");
    drop(load);
    on.at.destroy();
    for host in BOTH {
        on.is_bare(host);
        on.lab.ssh(host, "test -e /etc/nginx/nginx.conf");
    }
}
