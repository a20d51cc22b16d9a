//! Benchmark of what Kubernetes clients see while an etcd member or a host fails. Writes its tables into docs/benchmarks.md, and
//! draws the chart of the README from them.
//!
//! `scripts/bench availability` starts the hosts (`harness::lab`), for which it needs root. `AVAILABILITY_PARTS` selects some of
//! `stacked`, `nodes`, `work`, `external`, `kubeadm`, `matrix` and `matrix-external`, separated by commas.

use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::availability::{Fault, Outcome, Role, Topology, Trial};
use harness::lab::clients::Lap;
use harness::lab::kubeadm::Kubeadm;
use harness::lab::matrix::{self, Layout, Proxy};
use harness::lab::nodes::pool;
use harness::lab::stacked::Stacked;
use harness::versions::{ETCD, KUBERNETES};
use serde_json::json;

use crate::chart;
use crate::floor::machine;
use crate::guide::Balancers;
use crate::report::{Result, report_part};

/// A part of the benchmark, which returns the rows of its table.
type Part = fn() -> Option<Vec<String>>;

/// The name of each part, the head of its table, and its function.
const PARTS: [(&str, &str, Part); 7] = [
    ("stacked", HEAD, stacked),
    ("nodes", NODES_HEAD, nodes),
    ("work", HEAD, work),
    ("external", HEAD, external),
    ("kubeadm", HEAD, kubeadm),
    ("matrix", MATRIX_HEAD, matrix),
    ("matrix-external", EXTERNAL_MATRIX_HEAD, external_matrix),
];

const HEAD: &str = "\
| | failed writes | the last began after | watches | controller manager | scheduler | controllers that exited | connections cut |
| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |";

const NODES_HEAD: &str = "\
| clients | the host that loses power | failed writes | the last began after | watches |
| --- | --- | ---: | ---: | ---: |";

const MATRIX_HEAD: &str = "\
| fault | with the role | without a role | Nginx, with the role | Nginx, without |
| --- | ---: | ---: | ---: | ---: |";

const EXTERNAL_MATRIX_HEAD: &str = "\
| fault | with the role | without a role |
| --- | ---: | ---: |";

const THREE: [usize; 3] = [0, 1, 2];

/// The duration of a fault. A controller exits after 10 s without its lease, and a standby takes over after 15 s.
const FAULT: Duration = Duration::from_secs(25);

/// The duration of a fault that clients may notice only by their pings, which take 45 s.
const LONG_FAULT: Duration = Duration::from_secs(50);

const SATURATION: Duration = Duration::from_mins(10);

/// The arguments of the module for a lease of 6 s.
const SHORT_LEASE: &str = r#"{ extra_args = ["--leader-elect-lease-duration=6s", "--leader-elect-renew-deadline=4s", "--leader-elect-retry-period=1s"] }"#;

pub(crate) fn main() -> Result<()> {
    let chosen = std::env::var("AVAILABILITY_PARTS").ok();
    for (name, head, part) in PARTS {
        if chosen.as_ref().is_some_and(|it| !it.split(',').any(|it| it == name)) {
            continue;
        }
        let rows = part().ok_or("there are no hosts to measure with")?.join("\n");
        let text = format!(
            "{}, etcd {ETCD}, Kubernetes {KUBERNETES}; one run of each.\n\n{head}\n{rows}\n",
            machine()?
        );
        eprintln!("{text}");
        report_part("availability", &format!("availability-{name}"), &text)?;
    }
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs");
    let drawn = chart::draw(&fs::read_to_string(docs.join("benchmarks.md"))?);
    Ok(fs::write(docs.join(chart::FILE), drawn.ok_or("the tables lack a figure of the chart")?)?)
}

fn last_failure(lap: &Lap) -> String {
    if lap.failed == 0 { String::new() } else { format!("{:.1} s", lap.last_failure) }
}

/// Formats a row. `exits` is `None` for work that restarts the controllers itself.
fn cells(what: &str, Outcome { lap, cut, .. }: &Outcome, exits: Option<usize>) -> String {
    let last = last_failure(lap);
    let pauses = [lap.pauses.watches, lap.pauses.controller_manager, lap.pauses.scheduler];
    let pauses = pauses.map(|it| format!("{it:.1} s")).join(" | ");
    let exits = exits.map(|it| it.to_string()).unwrap_or_default();
    format!("| {what} | {} of {} | {last} | {pauses} | {exits} | {cut} |", lap.failed, lap.writes)
}

fn row(what: &str, outcome: &Outcome) -> String {
    cells(what, outcome, Some(outcome.exits))
}

/// Measures the faults that every kind of cluster gets.
fn common(trial: &mut Trial<'_>, lasts: Duration) -> Vec<String> {
    let [follower, _] = trial.inject(Fault::PowerLoss, Role::Follower, lasts);
    let [leader, back] = trial.inject(Fault::PowerLoss, Role::Leader, lasts);
    let [cut_off, _] = trial.inject(Fault::CutOff, Role::Follower, lasts);
    vec![
        row("a follower's host loses power", &follower),
        row("the host of etcd's leader loses power", &leader),
        row("that host returns", &back),
        row("a follower is cut off from its peers", &cut_off),
    ]
}

fn created(hosts: &[usize], more: &str) -> Option<Stacked> {
    let on = Stacked::new(Engine::Terraform, hosts.len())?;
    on.configure(hosts, &[], more);
    on.at.apply();
    Some(on)
}

fn stacked() -> Option<Vec<String>> {
    let on = created(&THREE, "")?;
    let topology = on.topology(&THREE, &THREE);
    let mut trial = Trial::start(&topology);
    let mut rows = vec![row("no fault", &trial.during("no fault", || thread::sleep(FAULT)))];
    rows.extend(common(&mut trial, FAULT));
    for (what, fault, role) in [
        ("the leader is cut off from its peers", Fault::CutOff, Role::Leader),
        ("a follower accepts no connection of its peers", Fault::OneWay, Role::Follower),
        ("a follower is cut off for 3 s in every 6 s", Fault::Flapping, Role::Follower),
        ("a follower is frozen", Fault::Frozen, Role::Follower),
        ("the leader is frozen", Fault::Frozen, Role::Leader),
        ("a follower's disk stalls", Fault::StalledDisk, Role::Follower),
        ("the leader's disk stalls", Fault::StalledDisk, Role::Leader),
        ("the host of the leading controllers loses power", Fault::PowerLoss, Role::Controllers),
    ] {
        rows.push(row(what, &trial.inject(fault, role, FAULT)[0]));
    }
    Some(rows)
}

/// Measures kubelets and pods next to the clients outside. w1 uses the endpoint, and w2 has a proxy.
fn nodes() -> Option<Vec<String>> {
    let on = Stacked::with_nodes(Engine::Terraform, 5)?;
    let node = |name: &str, host| json!({ name: { "address": on.lab.address(host) } });
    let pools = json!({ "proxied": { "nodes": node("w2", 4), "api_proxy": {} } });
    let arguments =
        format!("node_pool = {}\nnodes = {}\nnode_pools = {pools}", pool(), node("w1", 3));
    on.configure(&THREE, &[], &arguments);
    on.at.apply();
    on.install_pod_network();
    let ([direct, pod], [proxied, _]) = (on.run_pod("w1", 3), on.run_pod("w2", 4));
    let (topology, readiness) = (on.topology(&THREE, &THREE), on.readiness());
    let mut trial = Trial::with_places(&topology, &[direct, proxied, pod.clone()]);
    let laps = |it: &Outcome| [std::slice::from_ref(&it.lap), &it.inside].concat();
    let calm = laps(&trial.during("no fault", || thread::sleep(FAULT)));
    let mut lose = |role| laps(&trial.inject(Fault::PowerLoss, role, LONG_FAULT)[0]);
    let holder = topology.holder();
    let others: Vec<_> =
        THREE.into_iter().filter(|it| *it != holder).map(|it| lose(Role::Host(it))).collect();
    let holder = lose(Role::VirtualIp);
    drop(trial);

    on.configure(&THREE, &[], &format!("{arguments}\nservice_through_load_balancer = false"));
    on.at.apply();
    let mut trial = Trial::with_places(&topology, &[pod]);
    let [opted_out, _] = trial.inject(Fault::PowerLoss, Role::Follower, LONG_FAULT);
    assert_eq!(on.readiness(), readiness, "a node has become NotReady");

    let line = |clients: &str, host: &str, lap: &Lap| {
        let failed = if lap.writes == 0 {
            String::new()
        } else {
            format!("{} of {}", lap.failed, lap.writes)
        };
        format!(
            "| {clients} | {host} | {failed} | {} | {:.1} s |",
            last_failure(lap),
            lap.pauses.watches
        )
    };
    let mut rows = Vec::new();
    let names = ["outside clients", "a kubelet", "a kubelet with `api_proxy`", "a pod"];
    for (index, clients) in names.into_iter().enumerate() {
        // Clients may have had no connection to the lost host, so failed writes count first.
        let all = others.iter().map(|it| &it[index]).chain((index == 0).then_some(&opted_out.lap));
        let worse = all.max_by(|a, b| {
            a.failed.cmp(&b.failed).then(a.pauses.watches.total_cmp(&b.pauses.watches))
        })?;
        rows.extend([
            line(clients, "none", &calm[index]),
            line("", "the holder of the virtual IP", &holder[index]),
            line("", "another", worse),
        ]);
    }
    rows.push(line(
        "a pod, with `service_through_load_balancer = false`",
        "another",
        &opted_out.inside[0],
    ));
    Some(rows)
}

/// Measures saturated cores, planned restarts, and a shorter lease.
fn work() -> Option<Vec<String>> {
    let on = created(&THREE, "")?;
    let topology = on.topology(&THREE, &THREE);
    let mut trial = Trial::start(&topology);
    let saturated = trial.during("saturated cores", || saturate(&on.lab));
    let mut rows = vec![row("ten minutes on saturated cores", &saturated)];
    let pause = Duration::from_secs(5);
    rows.push(row("all members pause for 5 s", &trial.pause_etcd(pause)));
    let mut arguments = String::new();
    for (what, more) in [
        (
            "an apply restarts etcd",
            r#"etcd_restart_triggers = { reason = "benchmark" }"#.to_owned(),
        ),
        (
            "an apply restarts the API servers",
            r#"api_server = { extra_args = ["--v=1"] }"#.to_owned(),
        ),
        (
            "an apply restarts the controllers",
            format!("controller_manager = {SHORT_LEASE}\nscheduler = {SHORT_LEASE}"),
        ),
    ] {
        arguments = format!("{arguments}\n{more}");
        on.configure(&THREE, &[], &arguments);
        let applied = trial.during(what, || {
            on.at.apply();
            thread::sleep(pause);
        });
        rows.push(cells(what, &applied, None));
    }
    let [lost, _] = trial.inject(Fault::PowerLoss, Role::Controllers, FAULT);
    rows.push(row("lease of 6 s: the host of the leading controllers loses power", &lost));
    rows.push(row("lease of 6 s: all members pause for 5 s", &trial.pause_etcd(pause)));
    Some(rows)
}

/// Runs as many busy loops on each host as this machine has cores.
fn saturate(lab: &Lab) {
    let cores = thread::available_parallelism().unwrap();
    let command = format!(
        "systemd-run -p RuntimeMaxSec={} sh -c 'while :; do :; done'",
        SATURATION.as_secs()
    );
    for host in THREE {
        lab.ssh(host, &format!("for core in $(seq {cores}); do {command}; done"));
    }
    thread::sleep(SATURATION);
}

fn matrix() -> Option<Vec<String>> {
    matrix_of(&[Layout::Stacked(Proxy::Haproxy), Layout::Stacked(Proxy::Nginx)])
}

fn external_matrix() -> Option<Vec<String>> {
    matrix_of(&[Layout::ExternalEtcd])
}

/// Measures the faults of the first layout, with two columns for each layout. Fails if a cell misses a requirement.
fn matrix_of(layouts: &[Layout]) -> Option<Vec<String>> {
    let all: Vec<_> = layouts.iter().map(|it| matrix::run(*it, |_| true)).collect::<Option<_>>()?;
    let violations: Vec<_> = all.iter().flatten().flat_map(matrix::Outcome::violations).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    let figures = |outcomes: &[matrix::Outcome], fault: &str, has_role: bool| {
        let found =
            outcomes.iter().find(|it| it.cell.fault() == fault && it.cell.has_role == has_role);
        found.map(matrix::Outcome::figures).unwrap_or_default()
    };
    let faults = all[0].iter().filter(|it| it.cell.has_role).map(|it| it.cell.fault());
    let row = |fault: String| {
        let columns =
            all.iter().flat_map(|it| [true, false].map(|has_role| figures(it, &fault, has_role)));
        format!("| {fault} | {} |", columns.collect::<Vec<_>>().join(" | "))
    };
    Some(faults.map(row).collect())
}

fn external() -> Option<Vec<String>> {
    let servers = [3, 4];
    let on = Stacked::with_external_etcd(&THREE, &servers)?;
    Some(common(&mut Trial::start(&on.topology(&THREE, &servers)), FAULT))
}

fn kubeadm() -> Option<Vec<String>> {
    let lab = Lab::with_nodes(5)?;
    let cluster = Kubeadm::new(&lab);
    cluster.install(&THREE);
    cluster.init(&json!({}), "");
    for host in THREE {
        // The packages of kubeadm enable the kubelet at boot.
        lab.ssh(host, "systemctl add-wants multi-user.target kubelet");
    }
    for host in &THREE[1..] {
        cluster.join_control_plane(*host);
    }
    cluster.endpoint("delete");
    Balancers { lab: &lab, port: 6443 }.start(&[3, 4], &THREE);
    let (kubeconfig, member_keys) = (cluster.kubeconfig(), "etc/kubernetes/pki/etcd");
    let topology = Topology {
        lab: &lab,
        kubeconfig,
        members: THREE.into(),
        member_keys,
        servers: THREE.into(),
    };
    Some(common(&mut Trial::start(&topology), LONG_FAULT))
}
