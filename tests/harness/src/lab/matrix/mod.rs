//! The matrix of faults: every unit, link and host of a stacked cluster fails in turn, and every host of a cluster with an external etcd.
//! Only client-go's [`Clients`] judge the result.
//!
//! Two properties are required: the API keeps answering while one host is faulty, and afterwards the cluster is healthy without an
//! apply. `CELLS` has comma-separated texts, and each in turn selects the cells whose names contain it. So a repeated text repeats its
//! cells on the same cluster.

mod cells;
mod inject;
mod roles;

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub use self::cells::{Cell, Layout, Proxy};
use self::cells::{Kind, Unit};
use self::inject::Victim;
use crate::engine::Engine;
use crate::lab::availability::Topology;
use crate::lab::clients::{self, Clients, Lap, Place};
use crate::lab::stacked::Stacked;
use crate::paths;
use crate::processes::within;

/// The hosts of the etcd members.
const MEMBERS: [usize; 3] = [0, 1, 2];

/// The hosts of the API servers, if etcd is external.
const SERVERS: [usize; 2] = [3, 4];

/// The shortest time for which a fault lasts. It lasts longer until every client has made progress in spite of it.
const FAULT: Duration = Duration::from_secs(8);

/// The minimum duration of a fault that drops packets. Such a fault may fail a third of the writes. Over 30 s, that equals the outage of
/// 10 s that [`ANSWER_LIMIT`] allows for other faults. In a shorter test, one election of etcd could fail more than a third.
const LOSS: Duration = Duration::from_secs(30);

/// The pause of a writer or a watch that the provider aims for, in seconds.
const AIM: f64 = 3.0;

/// The longest pause of a writer or a watch with which the API still counts as answering, in seconds.
const ANSWER_LIMIT: f64 = 10.0;

/// The limit for any pause on a lossy link, in seconds. TCP doubles its timeout with each loss, so one connection may stall until
/// client-go's ping ends it. The API then counts as answering while most writes succeed.
const STALL_LIMIT: f64 = 50.0;

/// The longest pause of a controller, in seconds. Its lease lasts 15 s, and a standby tries for it every 2 to 4.4 s.
const CONTROLLER_LIMIT: f64 = 25.0;

/// The time in which the cluster must be healthy again.
const RECOVERY_LIMIT: Duration = Duration::from_secs(90);

/// The observations of one cell.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The fault and the role.
    pub cell: Cell,
    /// The measurements during the fault.
    during: Lap,
    /// The measurements from the end of the fault until the cluster is healthy.
    after: Lap,
    /// True if the virtual IP has moved after the end of the fault.
    has_moved_again: bool,
    /// The output of `status`, if the cluster has not become healthy.
    illness: Option<String>,
}

impl Outcome {
    /// Returns the longest pause of a writer or a watch, in seconds.
    fn api_pause(&self) -> f64 {
        api_pause(&self.during).max(api_pause(&self.after))
    }

    /// Returns the longest pause of a controller, in seconds.
    fn controller_pause(&self) -> f64 {
        controller_pause(&self.during).max(controller_pause(&self.after))
    }

    /// Returns the longest pause of the API and that of a controller in seconds, and the number of failed writes.
    pub fn figures(&self) -> String {
        let failed = self.during.failed + self.after.failed;
        let lasts_whole_fault = minimum_duration(self.cell).as_secs_f64() - 0.5 < self.api_pause();
        // Without a failover, the pause only shows how long the test kept the fault in place.
        if !self.cell.is_observable() && lasts_whole_fault {
            return format!("whole fault / {failed}");
        }
        format!("{:.1} / {:.1} / {failed}", self.api_pause(), self.controller_pause())
    }

    /// Lists the requirements that the cell has missed.
    pub fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        let is_lossy = self.cell.is_lossy();
        // Without a failover, the clients wait for the end of the fault. They must still recover in time after that.
        let (api, controllers) = if self.cell.is_observable() {
            (self.api_pause(), self.controller_pause())
        } else {
            (api_pause(&self.after), controller_pause(&self.after))
        };
        let limit = |usual| if is_lossy { STALL_LIMIT } else { usual };
        if limit(ANSWER_LIMIT) <= api {
            found.push(format!("the API did not answer for {api:.1} s"));
        }
        if limit(CONTROLLER_LIMIT) <= controllers {
            found.push(format!("a controller paused for {controllers:.1} s"));
        }
        if is_lossy && self.during.writes < 3 * self.during.failed {
            found.push("more than a third of the writes failed".to_owned());
        }
        if 0 < self.during.lost + self.after.lost {
            found.push("acknowledged writes were lost".to_owned());
        }
        if self.cell.ends_quietly() && self.has_moved_again {
            found.push("the returning host has moved the virtual IP".to_owned());
        }
        found.extend(self.illness.iter().map(|it| format!("the cluster stays unhealthy:\n{it}")));
        found.iter().map(|violation| format!("{}: {violation}", self.cell)).collect()
    }
}

/// Returns how long the test keeps a fault in place before it waits for the clients to make progress.
fn minimum_duration(cell: Cell) -> Duration {
    if cell.is_lossy() { LOSS } else { FAULT }
}

fn api_pause(lap: &Lap) -> f64 {
    lap.pauses.writers.max(lap.pauses.watches)
}

fn controller_pause(lap: &Lap) -> f64 {
    lap.pauses.controller_manager.max(lap.pauses.scheduler)
}

/// Creates a cluster with this layout, and tries those of its cells that `is_chosen` accepts. Returns `None` if this machine cannot run
/// a lab.
pub fn run(layout: Layout, is_chosen: impl Fn(&Cell) -> bool) -> Option<Vec<Outcome>> {
    let proxy = layout.proxy();
    let (on, servers) = match layout {
        Layout::Stacked(_) => (create_stacked(proxy)?, &MEMBERS[..]),
        Layout::ExternalEtcd => (Stacked::with_external_etcd(&MEMBERS, &SERVERS)?, &SERVERS[..]),
    };
    let topology = on.topology(&MEMBERS, servers);
    let filter = std::env::var("CELLS").unwrap_or_default();
    let named = |text| layout.cells().into_iter().filter(move |it| it.to_string().contains(text));
    let mut outcomes = Vec::new();
    for cell in filter.split(',').flat_map(named).filter(is_chosen) {
        let outcome = try_cell(&on, &topology, proxy, cell);
        let is_ill = outcome.illness.is_some();
        outcomes.push(outcome);
        if is_ill {
            // The next cell needs a healthy cluster.
            on.at.apply();
        }
    }
    on.at.plan_is_empty();
    Some(outcomes)
}

fn create_stacked(proxy: Proxy) -> Option<Stacked> {
    let on = Stacked::new(Engine::Terraform, MEMBERS.len())?;
    let metrics = if proxy == Proxy::Nginx { "load_balancer_metrics_port = null" } else { "" };
    on.set(&format!("load_balancer_engine = {:?}\n{metrics}", proxy.engine()));
    on.configure(&MEMBERS, &[], "");
    on.at.apply();
    assert_covers_units(&on, proxy);
    Some(on)
}

/// Asserts that the matrix has every unit of the hosts, so that a new service cannot be forgotten.
fn assert_covers_units(on: &Stacked, proxy: Proxy) {
    let listed = on.lab.ssh(0, "cd /etc/systemd/system && ls *-prod.service");
    let mut found: Vec<_> = listed.lines().map(|it| it.trim_end_matches("-prod.service")).collect();
    let mut known = Unit::ALL.map(|unit| unit.name(proxy));
    found.sort_unstable();
    known.sort_unstable();
    assert_eq!(found, known);
}

/// Returns the host that gets the fault of a cell.
fn choose_host(on: &Topology<'_>, cell: Cell) -> usize {
    match cell.kind {
        // Clients would not notice the loss of a member that no API server uses.
        Kind::Etcd => on.busiest_member(),
        // The first host has the highest VRRP priority, so its return is the hardest.
        _ if cell.ends_quietly() => on.servers[0],
        _ => roles::nearest(on, cell.roles()),
    }
}

fn try_cell(on: &Stacked, topology: &Topology<'_>, proxy: Proxy, cell: Cell) -> Outcome {
    let (host, began) = (choose_host(topology, cell), Instant::now());
    let victim = Victim { on: topology, host, proxy };
    // The last cell must put no more load on the cluster than the first.
    clients::delete_leftovers(&topology.kubeconfig);
    victim.prepare(cell.fault);
    roles::arrange(topology, host, cell.roles());
    // New clients spread over all API servers. The old ones have left the hosts of earlier faults.
    let mut clients = Clients::start(&topology.kubeconfig, &Place::Outside);
    let holder = victim.suffer(cell.fault, || {
        sleep(minimum_duration(cell));
        if cell.is_observable() {
            clients.await_progress();
        }
        clients.split_lap();
        if cell.ends_quietly() { other_holder(topology, victim.host) } else { None }
    });
    let during = clients.finish_lap();
    let illness = recover(on, topology);
    clients.await_progress();
    let after = clients.lap();
    let has_moved_again = holder.is_some_and(|host| host != topology.holder());
    drop(clients);
    let outcome = Outcome { cell, during, after, has_moved_again, illness };
    let figures = outcome.figures();
    eprintln!("{cell} on h{host}, in {:.0?}: {figures}\n    {outcome:.1?}", began.elapsed());
    let is_return_noticed = cell.ends_quietly() && 0 < outcome.after.failed;
    if AIM < outcome.api_pause() || is_return_noticed || !outcome.violations().is_empty() {
        save_logs(on, &format!("{} {cell}", proxy.engine()), began);
    }
    victim.tidy(cell.fault);
    outcome
}

/// Returns the holder of the virtual IP among the hosts that have no fault.
fn other_holder(on: &Topology<'_>, faulty: usize) -> Option<usize> {
    let others: Vec<_> = on.servers.iter().copied().filter(|host| *host != faulty).collect();
    on.lab.holders(&on.lab.virtual_ip(), &others).pop()
}

/// Waits until `status` finds the cluster healthy. Returns its last output if it does not.
fn recover(on: &Stacked, topology: &Topology<'_>) -> Option<String> {
    let mut output = String::new();
    let is_healthy = within(RECOVERY_LIMIT, || {
        let status = on.at.status();
        output = status.text;
        if status.code != Some(0) {
            // Each run of `status` takes processor time from the recovery.
            sleep(Duration::from_secs(1));
        }
        status.code == Some(0) && on.lab.holders(&on.lab.virtual_ip(), &topology.servers).len() == 1
    });
    (!is_healthy).then_some(output)
}

/// Writes the journals of all hosts to `target/tmp/matrix`.
fn save_logs(on: &Stacked, name: &str, since: Instant) {
    let directory = paths::built().with_file_name("tmp").join("matrix");
    fs::create_dir_all(&directory).unwrap();
    let command = format!("journalctl -o short-precise --since=-{}s", since.elapsed().as_secs());
    let logs: Vec<_> = (0..on.lab.hosts.len()).map(|host| on.lab.ssh(host, &command)).collect();
    let mut lines: Vec<_> = logs.iter().flat_map(|log| log.lines()).collect();
    lines.sort_unstable();
    fs::write(directory.join(format!("{name}.log")), lines.join("\n")).unwrap();
}
