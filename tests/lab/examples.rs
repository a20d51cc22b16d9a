//! Tests that run the repository's examples unchanged on real hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use harness::bind::Bind;
use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::Cluster;
use harness::load::Load;
use harness::processes::{poll, until};
use harness::published::Published;
use serde_json::json;

use crate::etcd::client::Client;
use crate::load_balancer::faults::{DETECTION, FAILOVER, during};

/// Hosts by their names in the examples, and their numbers in the lab.
const HOSTS: [(&str, usize); 5] = [("a", 0), ("b", 1), ("c", 2), ("lb1", 3), ("lb2", 4)];
pub(crate) const ALL: [usize; 5] = [0, 1, 2, 3, 4];

/// Returns the example in `dir` on these hosts, with the variables that all examples need.
pub(crate) fn example<'a>(on: &'a Cluster, dir: &'a str, hosts: &[(&str, usize)]) -> Published<'a> {
    let cluster = &on;
    cluster.at.overrides(&harness::paths::built());
    let mut it = Published::new(&cluster.at, dir, &cluster.artifacts());
    let hosts: BTreeMap<_, _> = hosts.iter().map(|it| (it.0, on.lab.address(it.1))).collect();
    it.variables.insert("hosts", json!(hosts).to_string());
    it.variables.insert("virtual_ip", format!("{}/24", on.lab.virtual_ip()));
    it.variables.insert("ssh_private_key_file", on.lab.key().display().to_string());
    it.variables.insert("ssh_known_hosts_file", on.lab.known_hosts().display().to_string());
    it.variables.insert("kubeconfig", cluster.at.path("kubeconfig").display().to_string());
    it.variables.insert("recovery_recipients", "[]".to_owned());
    it.variables.insert("deletion_protection", "false".to_owned());
    it
}

pub(crate) fn ssh<'a>(on: &'a Cluster, bind: &Bind) -> Published<'a> {
    let mut it = example(on, "examples/ssh", &HOSTS);
    it.variables.insert("dns_zone", "example.test".to_owned());
    it.variables.insert("dns_server", bind.server.to_string());
    it.secret = Some(bind.secret.clone());
    it
}

pub(crate) fn members(of: &mut Published<'_>, names: &[&str]) {
    of.variables.insert("members", json!(names).to_string());
}

/// Asserts that a destroy has left only the files that the hosts guide lists, and no running service.
#[track_caller]
pub(crate) fn leaves_what_is_documented(lab: &Lab, host: usize, before: &BTreeSet<String>) {
    let page = include_str!("../../docs/guides/hosts.md");
    let (_, table) = page.split_once("\n## What a destroy leaves\n").unwrap();
    let rows = table.lines().filter_map(|it| it.strip_prefix("| `")?.split_once("` | "));
    let paths = rows.flat_map(|it| it.0.split("`, `"));
    // The cluster names in the lab.
    let named = paths.flat_map(|it| ["prod", "store"].map(|name| it.replace("<name>", name)));
    let named: Vec<_> = named.map(|it| it.trim_end_matches('…').to_owned()).collect();
    let left = lab.hosts[host].own_files();
    let is_reported = |it: &&String| named.iter().any(|reported| it.starts_with(reported));
    let unreported: Vec<_> = left.difference(before).filter(|it| !is_reported(it)).collect();
    assert!(unreported.is_empty(), "h{host}: {unreported:?}");
    let records = "/var/lib/ha-agent/records/";
    assert!(!left.iter().any(|it| it.starts_with(records)), "h{host} has records: {left:?}");
    // The patterns exclude the distribution's own HAProxy and keepalived units.
    let running = "pgrep -l '^(etcd|kube-|ha-agent)'; systemctl list-units --plain --no-legend 'haproxy-*' 'keepalived-*' 'etcd-*' 'renew-*' 'defragment-*' || true";
    // The agent of the last run may still be exiting.
    until("nothing runs", || lab.ssh(host, running).is_empty().then_some(()));
}

/// Applies `examples/stacked` on three hosts, and cuts the power of the host with the virtual IP. Also returns that host's number.
fn create_and_fail_over(on: &Cluster) -> (Published<'_>, Load, usize) {
    let example = example(on, "examples/stacked", &HOSTS[..3]);
    let began = Instant::now();
    example.apply_until_clean();
    eprintln!("from bare hosts: {:?}", began.elapsed());

    let all = [0, 1, 2];
    let load = Load::start(on.to(), &on.caller());
    load.runs_on();
    let holder = on.holder(&all);
    let others: Vec<_> = all.into_iter().filter(|it| *it != holder).collect();
    let lap = during(&load, "the power of the host with the virtual IP is cut", || {
        on.lab.cut_power(holder);
        on.holder(&others);
    });
    // After the virtual IP has moved, a request may still wait for the dead API server.
    assert!(lap.outage < FAILOVER + DETECTION, "{lap:?}");
    (example, load, holder)
}

/// Replaces a host with the fourth host.
fn replace(on: &Cluster, example: &mut Published<'_>, host: usize) {
    let stay = HOSTS[..3].iter().filter(|it| it.1 != host).chain([&("d", 3)]);
    let hosts: BTreeMap<_, _> = stay.map(|it| (it.0, on.lab.address(it.1))).collect();
    example.variables.insert("hosts", json!(hosts).to_string());
    let began = Instant::now();
    example.apply_until_clean();
    eprintln!("another host: {:?}", began.elapsed());
    on.lab.ssh(3, "systemctl is-active etcd-stacked && pgrep -x kube-apiserver && systemctl is-active haproxy-stacked");
}

/// Tests create, failover, replacement of the dead host and destroy on a Debian suite.
fn replaces_dead_host_on(suite: &'static str) {
    let Some(lab) = Lab::with_packages_of(suite, 4) else { return };
    let on = Cluster::in_lab(lab, Engine::Tofu);
    let (mut example, load, dead) = create_and_fail_over(&on);
    drop(load);
    example.variables.insert("lost_hosts", json!([HOSTS[dead].0]).to_string());
    replace(&on, &mut example, dead);
    Load::start(on.to(), &on.caller()).runs_on();
    // Without this timeout, a restart or a destroy would wait for the dead host's etcd watches.
    assert_eq!(on.lab.ssh(3, "systemctl show --value -p TimeoutStopUSec etcd-stacked"), "15s\n");
    example.run_on_state("destroy", &["-auto-approve"]).succeeds();
    for host in (0..4).filter(|it| *it != dead) {
        let left = "systemctl list-units --all --plain --no-legend 'etcd-*' 'kube-*'";
        assert_eq!(on.lab.ssh(host, left), "", "h{host}");
    }
}

/// Tests a longer lifecycle under load: the failed host returns before it is replaced, and Nginx replaces HAProxy.
fn runs_stacked_example_on(suite: &'static str, engine: Engine) {
    let Some(lab) = Lab::with_packages_of(suite, 4) else { return };
    let on = Cluster::in_lab(lab, engine);
    let (mut example, load, holder) = create_and_fail_over(&on);
    on.lab.start(holder);
    // The host starts all its services while two clusters under load may share the machine.
    let began = Instant::now();
    let plan = || example.run_on_state("plan", &["-detailed-exitcode"]);
    poll(Duration::from_mins(2), plan, |it| it.has("No changes.")).prints("No changes.");
    eprintln!("the plan is clean again: {:?}", began.elapsed());

    let lap = during(&load, "another host takes its place", || replace(&on, &mut example, holder));
    assert!(lap.outage < 2 * FAILOVER, "{lap:?}");

    example.variables.insert("load_balancer_engine", "nginx".to_owned());
    let lap = during(&load, "Nginx replaces HAProxy", || drop(example.apply_until_clean()));
    assert!(lap.outage < 2 * FAILOVER, "{lap:?}");
    on.lab.ssh(3, "systemctl is-active nginx-stacked");
    drop(load);
    example.run_on_state("destroy", &["-auto-approve"]).succeeds();
}

mod soak {
    use super::*;

    #[test]
    fn runs_ssh_example_on_five_hosts() {
        let (Some(lab), Some(bind)) = (Lab::with_hosts(5), Bind::start()) else { return };
        let on = Cluster::in_lab(lab, Engine::Tofu);
        let mut example = ssh(&on, &bind);
        let before = ALL.map(|it| on.lab.hosts[it].own_files());
        let began = Instant::now();
        example.apply_until_clean();
        eprintln!("from bare hosts: {:?}", began.elapsed());
        let virtual_ip = on.lab.virtual_ip();
        assert_eq!(bind.shows("api", "A"), format!("30: {virtual_ip}"));

        // The journal names the lock under which each binary was installed.
        on.lab.ssh(0, "grep -r preinstall- /var/lib/ha-agent/journal | grep -q -e fetch -e take");

        // Replace a host while clients write to etcd and call the API.
        let client = Client::start(&on, &ALL);
        let load = Load::start(on.to(), &on.caller());
        load.runs_on();
        members(&mut example, &["a", "b", "lb1"]);
        let began = Instant::now();
        let lap = during(&load, "lb1 takes the place of c", || drop(example.apply_until_clean()));
        assert!(lap.outage < 2 * FAILOVER, "{lap:?}");
        assert!(on.members(0).contains_key("lb1"));
        eprintln!("{:?}: {:?}", began.elapsed(), client.lap());
        drop(load);
        eprintln!("{} writes", client.end());

        let began = Instant::now();
        example.run_on_state("destroy", &["-auto-approve"]).succeeds();
        eprintln!("destroy: {:?}", began.elapsed());
        assert_eq!(bind.shows("api", "A"), "-");
        for host in ALL {
            leaves_what_is_documented(&on.lab, host, &before[host]);
        }
    }

    #[test]
    fn replaces_dead_host_on_debian_11() {
        replaces_dead_host_on("bullseye");
    }

    #[test]
    fn replaces_dead_host_on_debian_13() {
        replaces_dead_host_on("trixie");
    }

    #[test]
    fn runs_stacked_example_on_debian_11() {
        runs_stacked_example_on("bullseye", Engine::Tofu);
    }

    #[test]
    fn runs_stacked_example_on_debian_12() {
        runs_stacked_example_on("bookworm", Engine::Terraform);
    }

    #[test]
    fn runs_stacked_example_on_debian_13() {
        runs_stacked_example_on("trixie", Engine::Tofu);
    }

    #[test]
    fn runs_stacked_example_on_ubuntu_24_04() {
        runs_stacked_example_on("noble", Engine::Terraform);
    }

    #[test]
    fn runs_stacked_example_on_debian_testing() {
        runs_stacked_example_on("forky", Engine::Terraform);
    }
}
