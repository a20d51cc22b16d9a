//! Benchmark of the processor time and the logs of clusters without clients, next to kubeadm's. Writes its table into docs/benchmarks.md.
//!
//! `scripts/bench idle` starts the hosts (`harness::lab`), for which it needs root.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::lab::stacked::Stacked;
use harness::lab::{Lab, cgroup};
use harness::versions::{ETCD, KUBERNETES};

use crate::comparison::numbers;
use crate::floor::machine;
use crate::guide::Balancers;
use crate::report::{Result, report};

/// The time in which a new cluster finishes its start, before it is measured.
const WARM_UP: Duration = Duration::from_secs(30);

const PERIOD: Duration = Duration::from_mins(1);

/// The unit of the times in `/proc/PID/stat`.
const TICKS_PER_SECOND: f64 = 100.0;

/// The row of the programs that only kubeadm's hosts have.
const NODES: &str = "kubelet, containerd and kube-proxy";

/// The rows of the table, each with the beginnings of the names of its programs. A program belongs to the first row that matches.
const PROGRAMS: [(&str, &[&str]); 7] = [
    ("etcd", &["etcd"]),
    ("API servers", &["kube-apiserver"]),
    ("controller managers and schedulers", &["kube-controller", "kube-scheduler"]),
    ("HAProxy and keepalived, with their checks", &["haproxy", "keepalived"]),
    ("our agents", &["ha-"]),
    (NODES, &["kubelet", "containerd", "kube-proxy"]),
    ("the rest of the hosts", &[""]),
];

/// A shell command that prints the bytes of a host's logs: the journal as text, the audit log, and the logs of pods.
const LOG_BYTES: &str =
    "{ journalctl -q; find /var/log -name '*.log' -type f -exec cat {} +; } | wc -c";

/// The cost of one cluster.
struct Cost {
    /// The share of one core that each row of [`PROGRAMS`] takes on all hosts together, in percent.
    processor: BTreeMap<&'static str, f64>,
    /// The megabytes that a host logs in a day, on average.
    logs: f64,
}

impl Cost {
    fn total(&self) -> f64 {
        self.processor.values().sum()
    }
}

pub(crate) fn main() -> Result<()> {
    let (mut head, mut costs) = (String::new(), Vec::new());
    for size in numbers("IDLE_HOSTS", "3,5")? {
        let hosts: Vec<_> = (0..size as usize).collect();
        let lab = || Lab::with_nodes(hosts.len()).ok_or("there are no hosts to measure with");
        let ours = by_provider(lab()?, &hosts)?;
        costs.push([ours, by_kubeadm(&lab()?, &hosts)?]);
        write!(head, " ours, {size} hosts | kubeadm | ratio |")?;
    }
    let mut text = format!(
        "{}, etcd {ETCD}, Kubernetes {KUBERNETES}; {} s of each cluster.\n\n| |{head}\n| --- |{}\n",
        machine()?,
        PERIOD.as_secs(),
        " ---: |".repeat(3 * costs.len())
    );
    let mut row = |what: &str, unit: &str, figure: &dyn Fn(&Cost) -> Option<f64>| {
        let cell = |it: Option<f64>| it.map(|it| format!("{it:.1} {unit}")).unwrap_or_default();
        let cells = |both: &[Cost; 2]| {
            let [ours, peer] = both.each_ref().map(figure);
            let ratio = ours.zip(peer).map(|(ours, peer)| format!("{:.2}", ours / peer));
            format!(" {} | {} | {} |", cell(ours), cell(peer), ratio.unwrap_or_default())
        };
        writeln!(text, "| {what} |{}", costs.iter().map(cells).collect::<String>())
    };
    for (what, _) in PROGRAMS {
        row(what, "%", &|cost| cost.processor.get(what).copied())?;
    }
    row("**all programs**", "%", &|cost| Some(cost.total()))?;
    let without_nodes = |cost: &Cost| cost.total() - cost.processor.get(NODES).unwrap_or(&0.0);
    row("all but the programs of nodes", "%", &|cost| Some(without_nodes(cost)))?;
    row("**logs of a host in a day**", "MB", &|cost| Some(cost.logs))?;
    eprintln!("{text}");
    report("idle", &text)
}

fn by_provider(lab: Lab, hosts: &[usize]) -> Result<Cost> {
    let on = Stacked::on(lab, Engine::Terraform);
    on.configure(hosts, &[], "");
    on.apply();
    measure(&on.lab)
}

fn by_kubeadm(lab: &Lab, hosts: &[usize]) -> Result<Cost> {
    let balancers = Balancers::stacked(lab);
    balancers.cluster().install(hosts);
    balancers.create_cluster(hosts);
    measure(lab)
}

fn measure(lab: &Lab) -> Result<Cost> {
    sleep(WARM_UP);
    // The logs are read outside of the period, because that takes processor time.
    let (logged, logs_began) = (log_bytes(lab)?, Instant::now());
    let (before, began) = (ticks(lab), Instant::now());
    sleep(PERIOD);
    let (after, seconds) = (ticks(lab), began.elapsed().as_secs_f64());
    let share = |(what, ticks): (&'static str, f64)| {
        let used = ticks - before.get(what).unwrap_or(&0.0);
        (what, 100.0 * used / TICKS_PER_SECOND / seconds)
    };
    let days = logs_began.elapsed().div_duration_f64(Duration::from_hours(24));
    let cost = Cost {
        processor: after.into_iter().map(share).collect(),
        logs: (log_bytes(lab)? - logged) / 1e6 / days,
    };
    eprintln!("{:.1} % of a core, {:.0} MB a day: {:.1?}", cost.total(), cost.logs, cost.processor);
    Ok(cost)
}

/// Returns the average number of bytes in the logs of a host.
fn log_bytes(lab: &Lab) -> Result<f64> {
    let (mut sum, mut count) = (0.0, 0.0);
    for host in 0..lab.hosts.len() {
        sum += lab.ssh(host, LOG_BYTES).trim().parse::<f64>()?;
        count += 1.0;
    }
    Ok(sum / count)
}

/// Returns the processor time of each row of [`PROGRAMS`] that has a process. It includes that of the children which have exited.
fn ticks(lab: &Lab) -> BTreeMap<&'static str, f64> {
    let of_process = |process| {
        let line = fs::read_to_string(format!("/proc/{process}/cmdline")).ok()?;
        let name = line.split('\0').next()?.rsplit('/').next()?;
        let (what, _) = PROGRAMS.iter().find(|it| it.1.iter().any(|it| name.starts_with(it)))?;
        let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
        // These are the fields 14 to 17, from `utime` to `cstime`. The state, after the name, is the third.
        let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
        Some((*what, times.filter_map(|it| it.parse::<f64>().ok()).sum::<f64>()))
    };
    let mut all = BTreeMap::new();
    let processes = lab.hosts.iter().flat_map(|host| cgroup::processes(&host.machine));
    for (what, ticks) in processes.filter_map(of_process) {
        *all.entry(what).or_default() += ticks;
    }
    all
}
