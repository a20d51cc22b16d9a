//! The lifecycle of a load balancer under continuous load, from bare hosts to its destroy.

use std::fs;

use harness::engine::Engine;
use harness::load::{Load, NoAnswer};
use harness::processes::until;

use super::front::{Front, LBS};

/// The number of idle connections.
const IDLE_CONNECTIONS: usize = 20;

/// Applies a change that does not move the virtual IP, and asserts that no request fails.
#[track_caller]
pub(crate) fn unnoticed(on: &Front, load: &Load, what: &str) {
    let began = load.begin();
    on.apply_until_clean(what);
    load.runs_on();
    let lap = load.lap(&began);
    eprintln!("{what}: {lap:?}");
    assert_eq!(lap.failed, 0, "{what}: {lap:?}");
}

/// Applies a change that may move the virtual IP, and asserts that the outage is short.
#[track_caller]
fn noticed_briefly(on: &Front, load: &Load, what: &str) {
    let began = load.begin();
    on.apply_until_clean(what);
    load.runs_on();
    let lap = load.lap(&began);
    eprintln!("{what}: {lap:?}");
    assert!(lap.outage.as_secs() < 3, "{what}: {lap:?}");
}

mod soak {
    use super::*;

    #[test]
    fn creates_and_destroys_with_terraform() {
        let Some(on) = Front::bare(Engine::Terraform, 4) else { return };
        keeps_foreign_files(&on);
        on.spec(&LBS, &[0, 1], "install = \"never\"");
        on.at
            .apply_fails()
            .prints("haproxy (or keepalived, if `virtual_ip` is set) is not installed on lb1, lb2");
        on.spec(&LBS, &[0, 1], "");
        let plan = on.at.plan().run.prints("install the load balancer packages on lb1, lb2");
        plan.prints("start keepalived on lb1");
        on.apply_until_clean("bring-up");
        let (_, took) = on.settled_on(&[0, 1]);
        eprintln!("an answer after {took:?}");

        let load = Load::start(on.to(), &on.trust);
        load.runs_on();
        changes_are_not_noticed(&on, &load);
        sends_nothing_invalid(&on, &load);
        repair_of_edited_files(&on, &load);
        imports_after_lost_state(&on);

        // A higher connection limit needs a restart, during which another node holds the virtual IP.
        on.spec(&LBS, &[1, 2], "max_connections = 9000");
        on.at.plan().run.prints("restart HAProxy on lb2");
        noticed_briefly(&on, &load, "more connections");

        // A third node replaces the holder.
        let (holder, _) = on.settled_on(&[0, 1]);
        let stays = LBS.iter().find(|it| it.1 != holder).copied().unwrap();
        on.spec(&[stays, ("lb3", 2)], &[1, 2], "max_connections = 9000");
        on.at.plan().run.prints(&format!("remove the load balancer from {}", LBS[holder].0));
        noticed_briefly(&on, &load, "a node is replaced");
        on.settled_on(&[stays.1, 2]);
        on.is_bare(holder);

        // The new holder keeps its key, and moves to the host that is now free.
        let nodes = [(stays.0, holder), ("lb3", 2)];
        on.spec(&nodes, &[1, 2], "max_connections = 9000");
        on.at.plan().run.prints(&format!("stop keepalived on the former host of {}", stays.0));
        noticed_briefly(&on, &load, "a node moves");
        on.settled_on(&[holder, 2]);
        on.is_bare(stays.1);
        drop(load);

        the_address_changes(&on, &nodes);
        on.at.destroy();
        for host in [0, 1, 2] {
            on.is_bare(host);
        }
        assert_eq!(on.answers(), None);
    }
}

fn keeps_foreign_files(on: &Front) {
    let config = "/etc/balancer-api/haproxy.cfg";
    on.lab.ssh(1, &format!("mkdir /etc/balancer-api; echo '# mine' >{config}"));
    on.spec(&LBS, &[0, 1], "");
    on.at.apply_fails().prints(&format!("{config} on lb2 already exists"));
    assert_eq!(on.lab.ssh(1, &format!("cat {config}")), "# mine\n");
    on.is_bare(0);
    on.lab.ssh(1, "rm -r /etc/balancer-api");
}

fn changes_are_not_noticed(on: &Front, load: &Load) {
    let (holder, _) = on.settled_on(&[0, 1]);
    let mut idle = NoAnswer::open(on.to(), &on.trust, IDLE_CONNECTIONS);
    let workers = [0, 1].map(|it| on.workers(it));
    on.spec(&LBS, &[0, 1, 2], "");
    unnoticed(on, load, "a backend comes");
    assert_eq!([0, 1].map(|it| on.workers(it)), workers, "nothing is reloaded");
    until("the new backend is asked", || (on.answers().as_deref() == Some("cp2")).then_some(()));
    on.spec(&LBS, &[1, 2], "");
    unnoticed(on, load, "a backend goes");
    assert_ne!(on.answers().as_deref(), Some("cp0"));
    on.spec(&LBS, &[1, 2], "balance = \"roundrobin\"\n  proxy_timeouts = { idle = \"2h\" }");
    unnoticed(on, load, "parameters change");
    assert_ne!(on.workers(holder), workers[holder], "it is reloaded");
    assert_eq!(idle.cut(), 0);
    assert_eq!(on.settled_on(&[0, 1]).0, holder, "nothing moves");
    on.spec(&LBS, &[1, 2], "");
    unnoticed(on, load, "parameters change back");
}

/// Tests a configuration that HAProxy's validation rejects, and one that passes validation but cannot be served.
fn sends_nothing_invalid(on: &Front, load: &Load) {
    let config = "sha256sum /etc/balancer-api/*";
    let before = [0, 1].map(|it| on.lab.ssh(it, config));
    let began = load.begin();
    for host in [0, 1] {
        on.lab.ssh(host, "sed -i s/^haproxy:/nobody-else:/ /etc/passwd");
    }
    on.spec(&LBS, &[1, 2], "balance = \"source\"");
    on.at.apply_fails().prints("configuration (the active one is unchanged)");
    assert_eq!([0, 1].map(|it| on.lab.ssh(it, config)), before);
    for host in [0, 1] {
        on.lab.ssh(host, "sed -i s/^nobody-else:/haproxy:/ /etc/passwd");
    }
    // Another process holds the port exclusively.
    let taken = "printf 'global\\n noreuseport\\ndefaults\\n timeout client 1s\\nfrontend x\\n mode http\\n bind 0.0.0.0:9443\\n' >/root/x.cfg; \
                 systemd-run --quiet --unit=taken haproxy -db -f /root/x.cfg; \
                 until ss -tln | grep -q :9443; do :; done";
    for host in [0, 1] {
        on.lab.ssh(host, taken);
    }
    on.spec(&LBS, &[1, 2], "metrics_port = 9443");
    on.at
        .apply_fails()
        .prints("did not become ready with this configuration, so the rollout was stopped");
    for host in [0, 1] {
        on.lab.ssh(host, "systemctl stop taken");
    }
    load.runs_on();
    let lap = load.lap(&began);
    eprintln!("invalid configurations: {lap:?}");
    assert_eq!(lap.failed, 0, "{lap:?}");
    on.spec(&LBS, &[1, 2], "");
    unnoticed(on, load, "back to what worked");
}

fn repair_of_edited_files(on: &Front, load: &Load) {
    let (holder, _) = on.settled_on(&[0, 1]);
    let other = 1 - holder;
    on.lab.ssh(holder, "sed -i 's/retries 2/retries 3/' /etc/balancer-api/haproxy.cfg");
    on.lab.ssh(other, "systemctl stop keepalived-api");
    let plan = on.at.plan().run;
    let plan = plan.prints(&format!(
        "{}: /etc/balancer-api/haproxy.cfg does not match the configuration",
        LBS[holder].0
    ));
    plan.prints(&format!("{}: keepalived-api.service does not run", LBS[other].0));
    unnoticed(on, load, "edited files are repaired");
    assert_eq!(on.settled_on(&[0, 1]).0, holder);

    // A node whose proxy stops releases the virtual IP, and does not take it back.
    on.lab.ssh(holder, "systemctl stop haproxy-api");
    until("the other node holds the virtual IP", || (on.holders(&[0, 1]) == [other]).then_some(()));
    on.at.plan().run.prints(&format!("{}: haproxy-api.service does not run", LBS[holder].0));
    unnoticed(on, load, "a proxy that was stopped runs again");
    assert_eq!(on.settled_on(&[0, 1]).0, other);
}

fn imports_after_lost_state(on: &Front) {
    let id = || on.at.state()["resources"][0]["instances"][0]["attributes"]["id"].clone();
    let before = id();
    fs::remove_file(on.at.path("terraform.tfstate")).unwrap();
    on.at.apply_fails().prints("belongs to the load_balancer \"api\" with the id");
    let import = format!("api@{}", on.lab.address(1));
    on.at.run(&["import", "ha_load_balancer.this", &import]).succeeds();
    assert_eq!(id(), before);
    on.at.plan_is_empty();
}

/// Changes the virtual IP, removes it, and adds it again.
fn the_address_changes(on: &Front, nodes: &[(&str, usize)]) {
    let hosts: Vec<_> = nodes.iter().map(|it| it.1).collect();
    let old = on.virtual_ip();
    let other = format!("{}1", &old[..old.len() - 1]);
    let spec = |address: &str| {
        let virtual_ip = format!("{{ address = \"{address}/24\", router_id = 72 }}");
        on.spec_with(nodes, &[1, 2], &format!("virtual_ip = {virtual_ip}"));
    };
    spec(&other);
    on.apply_until_clean("another virtual IP");
    let to = std::net::SocketAddr::new(other.parse().unwrap(), on.to().port());
    until("an answer there", || harness::backend::ask(to, &on.trust));
    assert_eq!(on.holders(&hosts), [0; 0], "the old one is gone");

    on.spec_with(nodes, &[1, 2], "");
    on.at.plan().run.prints("remove keepalived from lb3");
    on.apply_until_clean("no virtual IP");
    for host in &hosts {
        let to = std::net::SocketAddr::new(on.lab.address(*host).parse().unwrap(), on.to().port());
        until("an answer of the node", || harness::backend::ask(to, &on.trust));
    }
    assert_eq!(harness::backend::ask(to, &on.trust), None);
    on.spec(nodes, &[1, 2], "");
    on.apply_until_clean("a virtual IP again");
    on.settled_on(&hosts);
}
