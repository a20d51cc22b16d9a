//! The chapters with planned changes.

use std::fs;
use std::os::unix::fs::symlink;

use harness::binaries::{COMPONENTS, binaries};
use harness::lab::program::run;
use harness::processes::until;
use harness::relabeled::relabel_kubernetes;
use harness::versions::{ETCD, KUBERNETES, later_patch};

use super::{RECOVERY, Story, readme};
use crate::control_plane::assert_hardened;

/// The units of etcd and Kubernetes.
pub(super) const SERVICES: [&str; 4] =
    ["etcd-prod", "kube-apiserver-prod", "kube-controller-manager-prod", "kube-scheduler-prod"];

/// The number of informers among the clients.
const INFORMERS: usize = 6;

/// Applies the unchanged configuration with today's provider and module. Then moves on to today's README.
pub(super) fn takes_over(story: &mut Story) {
    let processes = |story: &Story| {
        let mut all = story.processes(&story.hosts, &SERVICES);
        all.extend(story.processes(&[0, 1], &["haproxy-prod", "keepalived-prod"]));
        all.extend(story.processes(&story.hosts, &["kube-etcd-proxy-prod"]));
        all
    };
    let before = processes(story);
    // An API server ends the connection of every thousandth request, so only those of the informers must last.
    let watches = connections(story)[..INFORMERS].to_vec();
    story.cluster.use_current();
    // So far, only the last release has written to the hosts.
    super::on_call::connect(story, "early", 0).run("status").succeeds();
    fs::remove_file(story.cluster.path("modules")).unwrap();
    symlink(story.cluster.sources().join("modules"), story.cluster.path("modules")).unwrap();
    story.cluster.run(&["init"]).succeeds();
    let lap = story.carries_on(|story| drop(story.cluster.apply()));
    assert_eq!(processes(story), before, "the update of the provider restarted a service");
    assert_eq!(lap.failed, 0, "{lap:?}");
    let remaining = connections(story);
    assert!(
        watches.iter().all(|it| remaining.contains(it)),
        "the update of the provider cut a watch"
    );
    story.assert_whole();

    let today = readme::configuration(&story.cluster);
    if today != fs::read_to_string(story.cluster.path("main.tf")).unwrap() {
        story.cluster.config(&today);
        story.carries_on(|story| drop(story.cluster.apply()));
        story.assert_whole();
    }
    let status = story.cluster.until_healthy(RECOVERY).prints("snapshots are only on the hosts");
    // The users have an aggregated API, and the cluster has no nodes.
    let status = status.prints("cannot reach the aggregated API v1beta1.metrics.k8s.io");
    assert_eq!(status.text.matches("advice").count(), 2, "{}", status.text);
}

/// Returns the local addresses of the clients' connections to the virtual IP, beginning with those that have sent the least.
fn connections(story: &Story) -> Vec<String> {
    let endpoint = format!("{}:6443", story.cluster.lab.virtual_ip());
    let all = run("ss", &["-HtnpiO", "state", "established", "dst", &endpoint]).unwrap();
    let process = format!("pid={},", story.clients.id());
    let mut own: Vec<_> = all.lines().filter(|line| line.contains(&process)).collect();
    own.sort_by_key(|line| {
        let sent = line.split_whitespace().find_map(|word| word.strip_prefix("bytes_sent:"));
        sent.unwrap().parse::<u64>().unwrap()
    });
    own.iter().map(|line| line.split_whitespace().nth(2).unwrap().to_owned()).collect()
}

/// Makes two edits that the plan refuses, and one that the apply undoes. `edits` has the whole table.
pub(super) fn survives_mistakes(story: &mut Story) {
    for (argument, value) in [("anonymous_paths", "[]"), ("load_balancer_port", "443")] {
        story.set(argument, value);
        let plan = story.cluster.plan_fails().prints("would cut off the clients");
        if argument == "load_balancer_port" {
            story.assert_recorded("refused-edit", &[("terraform plan", &plan)]);
        }
        story.set(argument, "null");
    }
    story.set("load_balancer_health_check", "{ server_name = \"kubernets\" }");
    story.carries_on(|story| {
        let apply = story.cluster.apply_fails().prints("was undone");
        story.assert_recorded("undone-edit", &[("terraform apply", &apply)]);
    });
    story.set("load_balancer_health_check", "{}");
    story.cluster.apply();
    story.assert_whole();
}

/// Removes the package of the HAProxy that stands by, and the role of the administrators. One apply repairs both.
pub(super) fn repairs_removals(story: &mut Story) {
    let before = story.processes(&story.hosts, &SERVICES);
    story.cluster.ssh(1, "apt-get remove -y haproxy");
    story.cluster.kubectl("delete clusterrole cluster-admin --wait=false").unwrap();
    until("the lockout", || story.cluster.kubectl("get namespaces").err());
    story
        .cluster
        .status()
        .exits_with(1)
        .prints("/usr/sbin/haproxy is missing")
        .prints("refuses the administrators")
        .never_prints("needs a restart");
    story
        .cluster
        .subcommand(&["restart", "load-balancer", "b", "--yes"])
        .fails()
        .prints("was left running");

    story.cluster.apply().prints("/usr/sbin/haproxy is missing");
    story.cluster.kubectl("get namespaces").unwrap();
    // The clients are administrators, so they were locked out too.
    story.clients.await_progress();
    story.cluster.subcommand(&["restart", "load-balancer", "b", "--yes"]).succeeds();
    story.assert_whole();
    assert_eq!(story.processes(&story.hosts, &SERVICES), before, "a service was restarted");
}

/// Goes from three hosts to five.
pub(super) fn grows(story: &mut Story) {
    let last = story.hosts[2];
    let hosts = [&story.hosts[..], &[last + 1, last + 2]].concat();
    scale(story, hosts);
    assert_hardened(&story.cluster, last + 2);
}

/// Goes back to three hosts: `c`, which has been there from the beginning, and the newest host leave.
pub(super) fn shrinks(story: &mut Story) {
    let leaving = [2, story.hosts[4]];
    let hosts = story.hosts.iter().copied().filter(|it| !leaving.contains(it)).collect();
    scale(story, hosts);
    for host in leaving {
        story.assert_bare(host);
    }
}

/// Applies another set of hosts, and asserts that nothing restarts on those that stay.
fn scale(story: &mut Story, hosts: Vec<usize>) {
    let staying: Vec<_> = hosts.iter().copied().filter(|it| story.hosts.contains(it)).collect();
    let before = story.processes(&staying, &SERVICES);
    story.set_hosts(hosts);
    story.carries_on(|story| drop(story.cluster.apply()));
    story.assert_whole();
    assert_eq!(story.processes(&staying, &SERVICES), before, "a service was restarted");
}

/// Upgrades etcd and Kubernetes, and rotates the encryption key, in one apply. The later Kubernetes is a stand-in: the same binaries with
/// another version, because a second build takes minutes. `control_plane::upgrades` has real ones.
pub(super) fn installs_patches(story: &mut Story) {
    let later = later_patch(KUBERNETES.as_str());
    relabel_kubernetes(
        &binaries("kubernetes", KUBERNETES.as_str()).unwrap(),
        &story.cluster.artifacts(),
    );
    story.set("etcd_version", &format!("{ETCD:?}"));
    story.set("kubernetes_version", &format!("{later:?}"));
    story.set_second_key();
    story.carries_on(|story| {
        story.assert_recorded("upgrade", &[("terraform apply", &story.cluster.apply())]);
    });
    story.assert_whole();
    story.lived_in.assert_intact();
    for host in story.hosts.iter().copied() {
        let member = story.cluster.etcdctl(host, &["endpoint", "status", "-w=json"]);
        assert!(member.contains(&format!("\"version\":\"{ETCD}\"")), "{member}");
        let server = story.kubectl_on(host, "get --raw /version").unwrap();
        assert!(server.contains(&format!("\"v{later}\"")), "{server}");
        for component in COMPONENTS {
            let (_, command) = story.cluster.lab.process(host, component).unwrap();
            assert!(command.contains(&format!("/{later}/")), "{command}");
        }
    }
}

/// Destroys the cluster.
pub(super) fn destroys(story: &mut Story) {
    story.clients.stop();
    story.ledger.stop();
    story.set("deletion_protection", "false");
    story.cluster.apply();
    story.cluster.destroy();
    for host in &story.hosts {
        story.assert_bare(*host);
    }
}
