//! Benchmark of a creation and a repair next to kubeadm, and of the migration from kubeadm. Writes its table into docs/benchmarks.md,
//! and the log of the last replacement into `target/bench/kubeadm`.
//!
//! `scripts/bench kubeadm` starts the hosts (`harness::lab`), for which it needs root.

use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::Cluster;
use harness::lab::kubeadm::Kubeadm;
use harness::lab::migration::Operator;
use harness::lab::stacked::Stacked;
use harness::processes::until;
use harness::versions::{ETCD, KUBERNETES};
use serde_json::json;

use crate::comparison::{Row, load, table};
use crate::floor::{logs, machine};
use crate::guide::Balancers;
use crate::report::{Result, report};

const ROUNDS: usize = 3;

const THREE: [usize; 3] = [0, 1, 2];
/// The host that loses its power.
const DEAD: usize = 2;
/// The hosts after its replacement.
const REPAIRED: [usize; 3] = [0, 1, 3];
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time after which the benchmark stops waiting for the virtual IP.
const CUTOVER_LIMIT: Duration = Duration::from_mins(10);

/// The durations of the provider's applies, in seconds.
struct Ours {
    create: f64,
    replace: f64,
}

/// The durations of the same operations with kubeadm, in seconds. Installing the hosts' software is timed separately.
struct Theirs {
    install: f64,
    create: f64,
    install_one: f64,
    replace: f64,
}

pub(crate) fn main() -> Result<()> {
    let load = load()?;
    let lab = |hosts| Lab::with_nodes(hosts).ok_or("there are no hosts to measure with");
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        ours.push(by_provider(&Stacked::on(lab(4)?, Engine::Terraform)));
        theirs.push(by_kubeadm(&lab(4)?));
    }
    let [outage, whole] = cutover(&Cluster::in_lab(lab(6)?, Engine::Terraform));
    let row = |what, of_ours: fn(&Ours) -> f64, of_theirs: fn(&Theirs) -> f64| Row {
        what,
        unit: "s",
        ours: ours.iter().map(of_ours).collect(),
        peer: theirs.iter().map(of_theirs).collect(),
    };
    let alone = |what, seconds| Row { what, unit: "s", ours: vec![seconds], peer: Vec::new() };
    let rows = [
        row(
            "three control plane nodes from bare hosts",
            |it| it.create,
            |it| it.install + it.create,
        ),
        row(
            "the same, if kubeadm's hosts already have their software",
            |it| it.create,
            |it| it.create,
        ),
        row(
            "replace a dead node by a bare host",
            |it| it.replace,
            |it| it.install_one + it.replace,
        ),
        row(
            "the same, if kubeadm's host already has its software",
            |it| it.replace,
            |it| it.replace,
        ),
        alone("cutover from kubeadm: the API is unavailable", outage),
        alone("the same, to the end of the apply", whole),
    ];
    let text = format!(
        "{}, etcd {ETCD}, Kubernetes {KUBERNETES}, load average {load} before it began; medians of {ROUNDS} runs in turns with their \
         ranges, and one cutover.\n\n{}",
        machine()?,
        table("kubeadm", &rows)?
    );
    eprintln!("{text}");
    report("kubeadm", &text)
}

fn seconds<T>(work: impl FnOnce() -> T) -> f64 {
    let began = Instant::now();
    work();
    began.elapsed().as_secs_f64()
}

fn by_provider(on: &Stacked) -> Ours {
    on.configure(&THREE, &[], "");
    let create = seconds(|| on.apply());
    on.cut_power(DEAD);
    on.until_balanced(&REPAIRED[..2]);
    on.configure(&REPAIRED, &[DEAD], "");
    let log = logs("kubeadm").join("replace");
    let replace = on.run_logged(&["apply", "-auto-approve"], &log).as_secs_f64();
    eprintln!("ours: created in {create:.1} s, replaced in {replace:.1} s");
    on.plan_is_empty();
    Ours { create, replace }
}

fn by_kubeadm(lab: &Lab) -> Theirs {
    let balancers = Balancers::stacked(lab);
    let cluster = balancers.cluster();
    let install = seconds(|| cluster.install(&THREE));
    let create = seconds(|| {
        balancers.create_cluster(&THREE);
        until_ready(&cluster, lab.address(DEAD));
    });
    let pki = "/etc/kubernetes/pki/etcd";
    let etcdctl = format!(
        "exec -n kube-system etcd-h0 -- etcdctl --cacert {pki}/ca.crt --cert {pki}/peer.crt --key {pki}/peer.key member"
    );
    let members = cluster.kubectl(&format!("{etcdctl} list"));
    let member = members.lines().find(|it| it.contains(lab.address(DEAD))).unwrap();
    let (survivors, new) = (&REPAIRED[..2], REPAIRED[2]);
    lab.cut_power(DEAD);
    until_served_by(lab, survivors, survivors);
    let install_one = seconds(|| cluster.install(&[new]));
    let replace = seconds(|| {
        let remove = format!("{etcdctl} remove {}", member.split(',').next().unwrap());
        // A request that has timed out may still remove the member.
        until("the dead member is removed", || {
            let error = cluster.try_kubectl(&remove).err();
            error.is_none_or(|it| it.contains("member not found")).then_some(())
        });
        cluster.kubectl(&format!("delete node h{DEAD}"));
        // kubeadm finds the members by their mirror pods, and would try the dead one.
        cluster.kubectl(&format!(
            "delete pods -n kube-system --force --field-selector=spec.nodeName=h{DEAD}"
        ));
        cluster.join_control_plane(new);
        until_ready(&cluster, lab.address(new));
        balancers.reload(survivors, &REPAIRED);
        balancers.start(&[new], &REPAIRED);
        until_served_by(lab, &REPAIRED, &REPAIRED);
    });
    eprintln!(
        "kubeadm: created in {install:.1} + {create:.1} s, replaced in {install_one:.1} + {replace:.1} s"
    );
    Theirs { install, create, install_one, replace }
}

/// Waits until the guide's load balancers on `hosts` consider exactly the API servers on `servers` up.
fn until_served_by(lab: &Lab, hosts: &[usize], servers: &[usize]) {
    let up = |host: usize| {
        let metrics = lab.ssh(host, "curl -s localhost:9100/metrics || true");
        let is_up =
            |line: &&str| line.starts_with("haproxy_server_status") && line.ends_with("\"UP\"} 1");
        metrics.lines().filter(is_up).count()
    };
    for host in hosts {
        until("the load balancers agree on the API servers", || {
            (up(*host) == servers.len()).then_some(())
        });
    }
}

/// Returns the time from the command that stops the old API servers until a new one is ready behind the endpoint, and until the apply has
/// ended.
fn cutover(on: &Cluster) -> [f64; 2] {
    let cluster = Kubeadm::new(&on.lab);
    cluster.install(&THREE);
    cluster.init(&json!({}), "");
    for host in &THREE[1..] {
        cluster.join_control_plane(*host);
    }
    until_ready(&cluster, on.lab.address(THREE[2]));
    let operator = Operator::new(on, &THREE, &[3, 4, 5]);
    operator.follow("Read the cluster", 0);
    operator.follow("Prepare the new hosts", 0);
    let began = Instant::now();
    operator.follow("Cut over", 1);
    cluster.endpoint("delete");
    thread::scope(|scope| {
        let back = scope.spawn(|| {
            // Starting kubectl again and again would slow the apply down.
            let endpoint = SocketAddr::new(on.lab.virtual_ip().parse().unwrap(), 6443);
            while TcpStream::connect_timeout(&endpoint, POLL_INTERVAL).is_err()
                && began.elapsed() < CUTOVER_LIMIT
            {
                thread::sleep(POLL_INTERVAL);
            }
            until_ready(&cluster, &on.lab.virtual_ip());
            began.elapsed()
        });
        operator.follow("Cut over", 2);
        let ended = began.elapsed();
        [back.join().unwrap(), ended].map(|it| it.as_secs_f64())
    })
}

fn until_ready(cluster: &Kubeadm<'_>, address: &str) {
    let line = format!("get --raw /readyz --request-timeout=2s --server=https://{address}:6443");
    until("a ready API server", || {
        cluster.try_kubectl(&line).inspect_err(|_| thread::sleep(POLL_INTERVAL)).ok()
    });
}
