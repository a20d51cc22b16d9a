//! Valid edits and plausible mistakes, made to a cluster that clients are using. `table.txt` has the edits.
//!
//! `ROWS=quota,valid` limits a run to the rows with one of these texts, and `RELEASE=last` runs them with the last release. The
//! output of each row goes to `target/tmp/edits`.

mod mishaps;
mod rows;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Instant;
use std::{env, fs};

use harness::bind::Bind;
use harness::engine::Engine;
use harness::lab::clients::Clients;
use harness::lab::nodes::pool;
use harness::lab::stacked::Stacked;
use harness::release::Release;
use harness::run::Run;

use self::rows::{Arguments, Expected, Row};

const HOSTS: [usize; 3] = [0, 1, 2];
const WORKER: usize = 3;

/// The longest pause of a writer or a watch, in seconds.
const PAUSE: f64 = 20.0;

mod soak {
    use super::*;

    #[test]
    fn keeps_etcd_working() {
        run_section("etcd", &[]);
    }

    #[test]
    fn keeps_control_plane_working() {
        run_section("control_plane", &[]);
    }

    #[test]
    fn keeps_load_balancer_working() {
        run_section("load_balancer", &mishaps::ALL);
    }

    #[test]
    fn keeps_nodes_and_dns_working() {
        run_section("nodes", &[]);
    }
}

/// The cluster of one section.
struct Edited {
    clients: Option<Clients>,
    on: Stacked,
    bind: Bind,
    base: Arguments,
    /// The names of the rows that have failed.
    failures: Vec<String>,
}

fn run_section(section: &str, mishaps: &[mishaps::Mishap]) {
    let (Some(on), Some(bind)) =
        (Stacked::with_nodes(Engine::Terraform, WORKER + 1), Bind::start())
    else {
        return;
    };
    let rows = rows::read(section, &on.lab);
    let all = |expected: Expected| -> Arguments {
        rows.iter()
            .filter(|row| row.expected == expected)
            .flat_map(|row| row.arguments.clone())
            .collect()
    };
    let mut cluster = Edited::create(on, bind, all(Expected::Base));
    for row in rows.iter().filter(|row| {
        matches!(row.expected, Expected::Valid | Expected::Planned | Expected::Refused)
    }) {
        cluster.attempt(&row.line, |it| it.plan(row));
    }
    cluster.clients = Some(Clients::start_slowly(&cluster.on.at.path("kubeconfig")));
    for row in rows.iter().filter(|row| {
        matches!(row.expected, Expected::Stopped | Expected::Undone | Expected::Harmless)
    }) {
        cluster.attempt(&row.line, |it| it.apply(row));
    }
    let valid = Row {
        line: format!("all edits of {section}"),
        expected: Expected::Valid,
        arguments: all(Expected::Valid),
        prints: String::new(),
    };
    cluster.attempt(&valid.line, |it| it.apply(&valid));
    for mishap in mishaps {
        cluster.attempt(mishap.name, mishap.run);
    }
    assert_eq!(cluster.failures, [""; 0], "these rows failed; their panics are printed above");
}

impl Edited {
    fn create(mut on: Stacked, bind: Bind, base: Arguments) -> Self {
        if let Some(release) = Release::requested() {
            on.use_release(&release);
        }
        let (at, lab) = (&on.at, &on.lab);
        on.use_name_server(&bind);
        let hourly =
            r#"{ schedule = "@hourly", directory = "/srv/etcd", retention = { last = 2 } }"#;
        fs::write(
            at.path("locals.tf"),
            format!("locals {{\n  pool = {}\n  hourly = {hourly}\n}}\n", pool()),
        )
        .unwrap();
        // Only this machine reaches the name server, so the judge asks it directly.
        for host in 0..=WORKER {
            lab.ssh(host, &format!("echo {} api.example.test >>/etc/hosts", lab.virtual_ip()));
        }
        let worker = lab.address(WORKER);
        on.configure(
            &HOSTS,
            &[],
            &format!("node_pool = local.pool\nnodes = {{ w1 = {{ address = {worker:?} }} }}"),
        );

        let cluster = Self { clients: None, on, bind, base, failures: Vec::new() };
        let on = &cluster.on;
        cluster.edit(&Arguments::new());
        on.at.apply();
        on.connect_at(&on.lab.virtual_ip());
        on.install_pod_network();
        on.until_kubectl("get node w1", |it| it.contains(" Ready "));
        cluster
    }

    /// Runs a row if it is selected. A failure does not keep the next rows from running.
    fn attempt(&mut self, name: &str, run: impl FnOnce(&mut Self)) {
        if !env::var("ROWS").unwrap_or_default().split(',').any(|text| name.contains(text)) {
            return;
        }
        let began = Instant::now();
        let has_passed = catch_unwind(AssertUnwindSafe(|| run(self))).is_ok();
        eprintln!(
            "{} in {:.0?}: {name}",
            if has_passed { "passed" } else { "FAILED" },
            began.elapsed()
        );
        if !has_passed {
            self.failures.push(name.to_owned());
            if self.clients.is_some() {
                self.revert();
            }
        }
    }

    fn edit(&self, arguments: &Arguments) {
        let all: Arguments = self.base.clone().into_iter().chain(arguments.clone()).collect();
        let lines: Vec<_> = all.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        self.on.set(&lines.join("\n"));
    }

    fn revert(&self) {
        self.edit(&Arguments::new());
        self.on.at.apply_until_clean();
    }

    fn run(&self, row: &Row, command: &[&str]) -> Run {
        self.edit(&row.arguments);
        let run = self.on.at.run(command);
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("edits");
        fs::create_dir_all(&directory).unwrap();
        let name: String = row
            .line
            .chars()
            .map(|it| if it.is_ascii_alphanumeric() { it } else { '_' })
            .take(150)
            .collect();
        fs::write(directory.join(name), &run.text).unwrap();
        run
    }

    fn plan(&self, row: &Row) {
        let plan = self.run(row, &["plan", "-refresh=false"]);
        if row.expected == Expected::Refused { plan.fails() } else { plan.succeeds() }
            .prints(&row.prints);
    }

    fn apply(&mut self, row: &Row) {
        let applied = self.judge(|it| it.run(row, &["apply", "-auto-approve"]));
        match row.expected {
            Expected::Stopped => applied.fails().never_prints("so did its undo"),
            Expected::Undone => applied.fails().prints("was undone"),
            _ => applied.succeeds(),
        }
        .prints(&row.prints);
        self.revert();
    }

    /// Runs `event`, and asserts without the provider that clients carried on, and that new connections, writes, both controllers, the
    /// kubelet and the DNS name work afterwards.
    fn judge<T>(&mut self, event: impl FnOnce(&Self) -> T) -> T {
        self.clients.as_mut().unwrap().lap();
        let result = event(self);
        let (clients, on) = (self.clients.as_mut().unwrap(), &self.on);
        let began = Instant::now();
        clients.await_progress();
        let (waited, lap) = (began.elapsed(), clients.lap());
        eprintln!("{lap:?}");
        assert!(waited.as_secs() < 45, "a client has not made progress since: {lap:?}");
        assert!(
            0 < lap.writes && lap.lost == 0 && lap.pauses.writers.max(lap.pauses.watches) < PAUSE,
            "{lap:?}"
        );
        on.kubectl("delete configmap judge --ignore-not-found").unwrap();
        on.kubectl("create configmap judge").unwrap();
        // The API server gets this answer from the kubelet.
        assert_eq!(on.kubectl("get --raw /api/v1/nodes/w1/proxy/healthz").unwrap(), "ok");
        let node = on.kubectl("get node w1").unwrap();
        assert!(node.contains(" Ready "), "{node}");
        if self.base.contains_key("dns_zone") {
            assert!(self.bind.shows("api", "A").ends_with(&format!(": {}", on.lab.virtual_ip())));
        }
        result
    }
}
