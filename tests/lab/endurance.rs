//! An hour under load: clients reconnect all the time, each host takes a snapshot every minute, and a host is cut off every five minutes.
//! The memory, descriptors and processes of the provider's services must not grow. Files may grow only in the directories of `BOUNDED`.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{env, fs};

use harness::engine::Engine;
use harness::lab::clients::Clients;
use harness::lab::stacked::Stacked;
use harness::lab::{Lab, cgroup};
use harness::load::Load;

const HOSTS: [usize; 3] = [0, 1, 2];

/// The number of failovers. `ENDURANCE_MINUTES` changes the time in which they happen.
const ROUNDS: u32 = 12;

/// The rounds of one cycle, in which each host is cut off once and so loses all its roles. The first cycle is the warm-up.
const CYCLE: usize = HOSTS.len();

/// The time for which a host is cut off. Its controllers lose their leases, but none of our services exits.
const OUTAGE: Duration = Duration::from_secs(12);

const KEPT_SNAPSHOTS: usize = 2;

/// The units that run etcd and Kubernetes. All other units of the cluster are ours.
const UPSTREAM: [&str; 4] =
    ["etcd-prod", "kube-apiserver-prod", "kube-controller-manager-prod", "kube-scheduler-prod"];

/// The paths that may grow, each with its bound.
const BOUNDED: [(&str, &str); 6] = [
    ("/var/lib/etcd/", "etcd's quota, and its limit of log files"),
    ("/srv/etcd/", "the retention, which this test checks"),
    ("/var/log/kubernetes-prod/", "`audit.max_size` and `audit.max_backups`"),
    ("/var/lib/ha-agent/journal/", "two files of 4 MiB"),
    ("/var/log/journal/", "journald's limit"),
    ("/run/log/journal/", "journald's limit"),
];

/// The bytes by which any other directory may grow, because a file that is rewritten may get longer.
const SPARE_BYTES: u64 = 4096;

/// The resources of one unit on one host.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    /// The resident memory that no file backs, in KiB.
    memory: u64,
    descriptors: usize,
    processes: usize,
}

/// The usage of each of our units, by host and unit.
type Sample = BTreeMap<String, Usage>;

impl Usage {
    fn least(self, other: Self) -> Self {
        Self {
            memory: self.memory.min(other.memory),
            descriptors: self.descriptors.min(other.descriptors),
            processes: self.processes.min(other.processes),
        }
    }

    /// Returns true if this usage is not noticeably above `other`.
    fn is_within(self, other: Self) -> bool {
        self.memory <= other.memory + other.memory / 10 + 256
            && self.descriptors <= other.descriptors + 2
            && self.processes <= other.processes
    }
}

/// Reads the usage of our units once.
fn read_usage(lab: &Lab) -> Sample {
    let mut sample = Sample::new();
    for host in &lab.hosts {
        for process in cgroup::processes(&host.machine) {
            // The process may have exited.
            let read =
                |file| fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default();
            let (groups, status) = (read("cgroup"), read("status"));
            let unit = groups
                .split(['/', '\n'])
                .filter_map(|it| it.strip_suffix(".service"))
                .find(|it| it.contains("-prod"));
            let Some(unit) = unit.filter(|it| !UPSTREAM.contains(it)) else { continue };
            let memory =
                status.lines().find_map(|it| it.strip_prefix("RssAnon:")?.strip_suffix(" kB"));
            let usage = sample.entry(format!("{} {unit}", host.name)).or_default();
            usage.memory += memory.map_or(0, |it| it.trim().parse().unwrap());
            usage.descriptors +=
                fs::read_dir(format!("/proc/{process}/fd")).map_or(0, Iterator::count);
            usage.processes += 1;
        }
    }
    sample
}

/// Returns the least usage of each unit in the samples, which excludes temporary peaks, such as during a snapshot.
fn least(samples: impl IntoIterator<Item = Sample>) -> Sample {
    let mut least = Sample::new();
    for (unit, usage) in samples.into_iter().flatten() {
        least.entry(unit).and_modify(|it| *it = it.least(usage)).or_insert(usage);
    }
    least
}

fn sample_usage(lab: &Lab) -> Sample {
    least((0..10).map(|_| {
        sleep(Duration::from_millis(700));
        read_usage(lab)
    }))
}

/// Returns the bytes of each directory without a known bound, by host and directory. A file counts for at least 512 bytes.
fn unbounded_directories(lab: &Lab) -> BTreeMap<String, u64> {
    let mut sizes = BTreeMap::new();
    for host in HOSTS {
        // Files may vanish during the search.
        let files = lab.ssh(
            host,
            "find /etc /run /srv /tmp /usr/local /var -type f -printf '%s %h/\\n' || true",
        );
        for (size, directory) in files.lines().filter_map(|it| it.split_once(' ')) {
            if !BOUNDED.iter().any(|(path, _)| directory.starts_with(path)) {
                *sizes.entry(format!("h{host} {directory}")).or_default() +=
                    size.parse::<u64>().unwrap().max(512);
            }
        }
    }
    sizes
}

/// Returns the main process of each of our units. A restart would hide a leak.
fn main_processes(lab: &Lab, usage: &Sample) -> Vec<String> {
    let of_host = |host: usize| {
        let prefix = format!("h{host} ");
        let units: Vec<_> = usage.keys().filter_map(|it| it.strip_prefix(&prefix)).collect();
        lab.ssh(host, &format!("systemctl show -p Id,MainPID {}", units.join(" ")))
    };
    HOSTS.map(of_host).into()
}

fn snapshots(lab: &Lab, host: usize) -> BTreeSet<String> {
    lab.ssh(host, "find /srv/etcd -name '*.db.zst'").lines().map(str::to_owned).collect()
}

mod soak {
    use super::*;

    #[test]
    fn does_not_grow_under_load() {
        let minutes = env::var("ENDURANCE_MINUTES").map_or(60, |it| it.parse().unwrap());
        let round_time = Duration::from_mins(minutes) / ROUNDS;
        let Some(on) = Stacked::new(Engine::Terraform, HOSTS.len()) else { return };
        let arguments = format!(
            r#"backup = {{ schedule = "* * * * *", retention = {{ last = {KEPT_SNAPSHOTS} }} }}
               service_through_load_balancer = true"#
        );
        on.configure(&HOSTS, &[], &arguments);
        on.apply();
        let (lab, topology) = (&on.lab, on.topology(&HOSTS, &HOSTS));
        let mut clients = Clients::start_slowly(&topology.kubeconfig);
        let load = Load::start(on.to(), &on.caller());
        let units = sample_usage(lab);
        let processes = main_processes(lab, &units);

        let (mut samples, mut directories, mut taken) =
            (Vec::new(), BTreeMap::new(), BTreeSet::new());
        for round in 0..ROUNDS as usize {
            let (end, began) = (Instant::now() + round_time, load.begin());
            let host = HOSTS[round % CYCLE];
            lab.isolate(host);
            sleep(OUTAGE);
            lab.heal();
            topology.until_healthy();
            sleep(end.saturating_duration_since(Instant::now()));
            samples.push(sample_usage(lab));
            if samples.len() == CYCLE {
                directories = unbounded_directories(lab);
            }
            let (writes, requests) = (clients.lap(), load.lap(&began));
            eprintln!(
                "round {round}, h{host} cut off: {writes:.1?}\n  {requests:?}\n  {:?}",
                samples[round]
            );
            assert_eq!(writes.lost, 0, "acknowledged writes were lost");
            assert!(2 * writes.failed < writes.writes && requests.failed < requests.answered);
            let kept = snapshots(lab, host);
            // The retention follows a snapshot, so there may be one more for a moment.
            assert!(kept.len() <= KEPT_SNAPSHOTS + 1 && !kept.is_subset(&taken), "{kept:?}");
            taken.extend(kept);
        }

        assert_eq!(main_processes(lab, &units), processes, "a service was restarted");
        let cycles: Vec<_> = samples.chunks(CYCLE).map(|it| least(it.iter().cloned())).collect();
        for (unit, usage) in cycles.last().unwrap() {
            let warm = cycles[1][unit];
            assert!(usage.is_within(warm), "{unit} has grown from {warm:?} to {usage:?}");
        }
        for (directory, size) in unbounded_directories(lab) {
            let before = directories.get(&directory).copied().unwrap_or_default();
            assert!(
                size <= before + SPARE_BYTES,
                "{directory} has grown from {before} to {size} bytes"
            );
        }
        drop((clients, load));
        on.status().succeeds();
    }
}
