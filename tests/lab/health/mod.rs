//! A matrix of services and failures on one cluster. In each cell, the plan names the host and the service, the pipeline check fails,
//! the apply repairs the failure or names the next action, and the next plan is clean.
//!
//! `CELLS=frozen,kubelet` limits the whole matrix to the cells whose names contain one of these words.

mod advice;
mod cells;
mod etcd;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use harness::binaries::binaries;
use harness::engine::Engine;
use harness::lab::Lab;
use harness::processes::{Daemon, poll};
use harness::published::Published;
use harness::run::Run;

use crate::examples::example;
use crate::nodes;

/// The hosts of `main.tf`, with their numbers in the lab.
const HOSTS: [(&str, usize); 5] = [("a", 0), ("b", 1), ("c", 2), ("d", 3), ("w", 4)];
/// The time in which services notice that a connection is lost, or that it is back.
const SETTLE: Duration = Duration::from_mins(2);

/// One failure of one service.
struct Cell {
    name: String,
    run: Box<dyn Fn(&Cluster<'_>)>,
}

impl Cell {
    fn new(name: impl Into<String>, run: impl Fn(&Cluster<'_>) + 'static) -> Self {
        Self { name: name.into(), run: Box::new(run) }
    }
}

/// The applied `main.tf`.
struct Cluster<'a> {
    on: &'a harness::lab::cluster::Cluster,
    config: Published<'a>,
}

mod soak {
    use super::*;

    #[test]
    fn reports_and_repairs_sample_of_failures() {
        let sample = [
            "etcd: damaged WAL",
            "haproxy: cut off",
            "kube-scheduler: frozen",
            "keepalived: disabled",
        ];
        run(all_cells(), &sample);
    }

    #[test]
    fn reports_and_repairs_even_cells() {
        run_half(0);
    }

    #[test]
    fn reports_and_repairs_odd_cells() {
        run_half(1);
    }
}

fn all_cells() -> impl Iterator<Item = Cell> {
    cells::all().into_iter().chain(etcd::all()).chain(advice::all())
}

/// Runs every second cell, beginning with the cell at index `first`.
fn run_half(first: usize) {
    let selected = env::var("CELLS").unwrap_or_default();
    run(all_cells().skip(first).step_by(2), &selected.split(',').collect::<Vec<_>>());
}

fn run(cells: impl Iterator<Item = Cell>, selected: &[&str]) {
    let Some(on) = nodes::hosts(Engine::Terraform, HOSTS.len()) else { return };
    let Some(_store) = start_store(&on.lab) else { return };
    let cluster = Cluster::create(&on);
    let mut failed = Vec::new();
    for cell in cells.filter(|cell| selected.iter().any(|it| cell.name.contains(it))) {
        let began = Instant::now();
        let passed = catch_unwind(AssertUnwindSafe(|| (cell.run)(&cluster))).is_ok();
        eprintln!("{}: passed = {passed} after {:.0?}", cell.name, began.elapsed());
        if !passed {
            failed.push(cell.name);
            cluster.recover();
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

/// Starts an object store with the bucket of the backup.
fn start_store(lab: &Lab) -> Option<Daemon> {
    let root = lab.directory().join("store");
    fs::create_dir_all(root.join("backups")).unwrap();
    Some(Daemon::start(
        Command::new(binaries("versitygw", "default")?.join("versitygw"))
            .args(["--quiet", "--port", &format!("{}:7070", lab.gateway()), "posix"])
            .arg(root)
            .envs([("ROOT_ACCESS_KEY", "lab"), ("ROOT_SECRET_KEY", "lab-secret")]),
    ))
}

fn number(host: &str) -> usize {
    HOSTS.iter().find(|it| it.0 == host).unwrap().1
}

impl<'a> Cluster<'a> {
    fn create(on: &'a harness::lab::cluster::Cluster) -> Self {
        let mut config = example(on, "tests/lab/health", &HOSTS);
        config.variables.insert("node_pool", nodes::pool().to_string());
        config.variables.insert("store", format!("http://{}:7070", on.lab.gateway()));
        let cluster = Self { on, config };
        etcd::mount_disk(&cluster);
        // With a pod network the node becomes Ready.
        let network = r#"{"cniVersion":"1.0.0","name":"lab","plugins":[{"type":"bridge","ipam":{"type":"host-local","subnet":"10.244.0.0/24"}}]}"#;
        cluster.ssh(
            "w",
            &format!("mkdir -p /etc/cni/net.d && echo '{network}' >/etc/cni/net.d/lab.conflist"),
        );
        cluster.apply().succeeds();
        cluster.becomes_clean();
        cluster.check_pipeline().succeeds();
        cluster.status().succeeds().prints("etcd cluster prod: healthy, tolerates 1 failed host");
        cluster
    }

    #[track_caller]
    fn ssh(&self, host: &str, command: &str) -> String {
        self.on.lab.ssh(number(host), command)
    }

    fn address(&self, host: &str) -> &str {
        self.on.lab.address(number(host))
    }

    /// Saves a plan for [`Self::apply_plan`].
    fn plan(&self) -> Run {
        let out = format!("-out={}", self.on.at.path("plan").display());
        self.config.run_on_state("plan", &["-detailed-exitcode", &out])
    }

    fn apply_plan(&self) -> Run {
        let plan = self.on.at.path("plan");
        self.config.run_on_state("apply", &[plan.to_str().unwrap()])
    }

    fn apply(&self) -> Run {
        self.config.run_on_state("apply", &["-auto-approve"])
    }

    /// Runs the documented check for pipelines, on a runner that has only the configuration and the state.
    fn check_pipeline(&self) -> Run {
        let home = tempfile::tempdir().unwrap();
        let mut command = self.config.command_on_state("plan", &["-refresh-only", "-lock=false"]);
        command.env("HA_REQUIRE_HEALTHY", "1").env("XDG_STATE_HOME", home.path());
        Run::new("the check for pipelines", &command.output().unwrap())
    }

    fn status(&self) -> Run {
        self.on.status()
    }

    /// Asserts that the first plan has this sentence, and that the check for pipelines fails. Returns the plan.
    #[track_caller]
    fn reports(&self, sentence: &str) -> Run {
        let (plan, check) = thread::scope(|scope| {
            let check = scope.spawn(|| self.check_pipeline());
            (self.plan(), check.join().unwrap())
        });
        let plan = plan.prints(sentence);
        check.fails();
        plan
    }

    /// Like [`Self::reports`], for a failure that the service notices only after a while.
    #[track_caller]
    fn comes_to_report(&self, sentence: &str) -> Run {
        let plan = self.plan_until(|it| it.has(sentence)).prints(sentence);
        self.check_pipeline().fails();
        plan
    }

    /// Asserts that the plan has changes and this sentence, and that its apply makes the cluster healthy. Returns the plan.
    #[track_caller]
    fn repairs(&self, sentence: &str) -> Run {
        let plan = self.reports(sentence);
        assert_eq!(plan.code, Some(2), "{}", plan.text);
        self.apply_plan().succeeds();
        self.becomes_clean();
        plan
    }

    /// Waits for a plan without changes and without warnings. Other layers may need a moment to notice a repair.
    #[track_caller]
    fn becomes_clean(&self) {
        let plan =
            self.plan_until(|it| it.code == Some(0) && it.warnings().is_empty()).plans_nothing();
        assert!(plan.warnings().is_empty(), "{}", plan.text);
    }

    fn plan_until(&self, is_wanted: impl Fn(&Run) -> bool) -> Run {
        poll(SETTLE, || self.plan(), is_wanted)
    }

    /// Undoes what a failed cell may have left, so that the other cells can still be judged.
    fn recover(&self) {
        for (name, host) in HOSTS {
            if !self.on.lab.hosts[host].is_running() {
                self.on.lab.start(host);
            }
            self.ssh(name, cells::UNDO);
        }
        etcd::restore_disk(self);
        self.apply();
        self.becomes_clean();
    }
}
