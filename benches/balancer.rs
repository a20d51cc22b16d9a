//! Benchmark of the provider's load balancer against one configured as in kubeadm's high availability guide
//! (<https://github.com/kubernetes/kubeadm/blob/main/docs/ha-considerations.md>), in front of the same three API servers. It measures
//! how the same fault affects fifty requests a second through each. Writes its table into docs/benchmarks.md.
//!
//! `cargo bench --bench balancer` starts the hosts (`harness::lab`), for which it needs root. HA_AGENT_DIRECTORY names the
//! directory with the agents that `scripts/build/agents` builds. `BALANCER_ROUNDS` is the number of repetitions of each fault.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    dead_code,
    reason = "a program of its own, which uses a part of what benchmarks share"
)]

mod comparison;
mod guide;
mod report;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, thread};

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::endpoint::{BOTH, EndpointEnv, SERVERS};
use harness::load::{Lap, Load};
use harness::processes::until_within;
use rustix::process::Signal;

use self::comparison::{Row, load, numbers, table};
use self::report::{Result, outcome, report};

/// The hosts of the load balancer that is configured as in the guide.
const GUIDED: [usize; 2] = [5, 6];
const ALL: [usize; 4] = [3, 4, 5, 6];
/// Timeout of waits. The longest is for three health checks of 10 s each, with 2 s between them.
const TIMEOUT: Duration = Duration::from_mins(2);

fn main() -> ExitCode {
    outcome(compare())
}

fn compare() -> Result<()> {
    let load = load()?;
    let rounds = usize::try_from(numbers("BALANCER_ROUNDS", "1")?[0])?;
    let bench = Bench::new(rounds)?;
    let times = match rounds {
        1 => "once".to_owned(),
        _ => format!("{rounds} times (medians with their ranges)"),
    };
    let mut rows = Vec::new();
    rows.extend(bench.frozen());
    rows.extend(bench.killed());
    rows.extend(bench.restarted());
    rows.push(bench.lost());
    rows.push(bench.moved());
    let head = format!(
        "Kubernetes {}, {} cores, {}, load average {load} before it began; each fault {times}, for both at once.",
        harness::lab::control_plane::VERSION,
        thread::available_parallelism()?,
        env::consts::ARCH,
    );
    let table = format!("{head}\n\n{}", table("kubeadm's guide", &rows)?);
    eprintln!("{table}");
    report("balancer", &table)
}

struct Bench {
    endpoint_env: EndpointEnv,
    /// The clients of the provider's load balancer, and those of the guide's.
    loads: [Load; 2],
    /// Number of repetitions of each fault.
    rounds: usize,
}

impl Bench {
    fn new(rounds: usize) -> Result<Self> {
        let lab = Lab::with_hosts(7).ok_or("there are no hosts to measure with")?;
        let endpoint_env = EndpointEnv::on(lab, Engine::Terraform);
        endpoint_env.spec("");
        endpoint_env.control_plane.on.at.apply_until_clean();
        guide::install(
            endpoint_env.lab(),
            GUIDED,
            &SERVERS.map(|it| it.1),
            &guided_ip(&endpoint_env),
        );
        endpoint_env.until_all_are_up_for(&ALL);
        let caller = endpoint_env.caller();
        let guided = SocketAddr::new(guided_ip(&endpoint_env).parse()?, endpoint_env.to().port());
        let loads = [endpoint_env.to(), guided].map(|it| Load::start(it, &caller));
        let bench = Self { endpoint_env, loads, rounds };
        bench.runs_on();
        Ok(bench)
    }

    fn runs_on(&self) {
        self.loads.iter().for_each(Load::runs_on);
    }

    /// Injects a fault, and returns what the clients of both load balancers saw until `is_over`.
    fn during(&self, what: &str, fault: impl FnOnce(), is_over: impl Fn() -> bool) -> [Lap; 2] {
        let began = self.loads.each_ref().map(Load::begin);
        fault();
        until_within(TIMEOUT, what, || is_over().then_some(()));
        self.runs_on();
        self.runs_on();
        let [ours, guided] = [0, 1].map(|it| self.loads[it].lap(&began[it]));
        eprintln!("{what}: {ours:?} {guided:?}");
        [ours, guided]
    }

    /// Injects a fault into one API server in each round, until all load balancers have detected it, and then undoes it by `end`.
    fn of_servers(&self, what: &str, fault: impl Fn(usize), end: impl Fn(usize)) -> Vec<[Lap; 2]> {
        let lap = |(name, host): (&str, usize)| {
            let is_seen = || ALL.iter().all(|it| self.endpoint_env.up(*it) < SERVERS.len());
            let laps = self.during(&format!("{what} {name}"), || fault(host), is_seen);
            end(host);
            self.endpoint_env.until_all_are_up_for(&ALL);
            self.runs_on();
            laps
        };
        SERVERS.into_iter().cycle().take(self.rounds).map(lap).collect()
    }

    fn frozen(&self) -> [Row; 2] {
        let endpoint_env = &self.endpoint_env;
        let end = |host| endpoint_env.signal(host, Signal::CONT);
        let laps = self.of_servers("frozen:", |host| endpoint_env.signal(host, Signal::STOP), end);
        [
            until("API server frozen: to the last failure", &laps),
            failed("API server frozen: failed requests", &laps),
        ]
    }

    /// Kills an API server and keeps it down, because the guide's checks would miss a restart within two seconds.
    fn killed(&self) -> [Row; 2] {
        let endpoint_env = &self.endpoint_env;
        let kill = |host| {
            endpoint_env.signal(host, Signal::KILL);
            endpoint_env.lab().ssh(host, "systemctl stop kube-apiserver-prod");
        };
        let laps = self.of_servers("killed:", kill, |host| {
            endpoint_env.lab().ssh(host, "systemctl start kube-apiserver-prod");
        });
        [
            until("API server killed: to the last failure", &laps),
            failed("API server killed: failed requests", &laps),
        ]
    }

    fn restarted(&self) -> [Row; 2] {
        let lap = |(name, host): (&str, usize)| {
            let restart = || {
                self.endpoint_env.lab().ssh(host, "systemctl restart kube-apiserver-prod");
            };
            let laps = self.during(&format!("restarted: {name}"), restart, || true);
            self.endpoint_env.until_all_are_up_for(&ALL);
            self.runs_on();
            laps
        };
        let laps: Vec<_> = SERVERS.into_iter().cycle().take(self.rounds).map(lap).collect();
        [
            until("API server restarted: to the last failure", &laps),
            failed("API server restarted: failed requests", &laps),
        ]
    }

    /// Cuts the power of the nodes that hold the virtual IPs.
    fn lost(&self) -> Row {
        let lab = self.endpoint_env.lab();
        let laps = self.of_holders("lost", |host| lab.cut_power(host), |host| lab.start(host));
        outage("balancer lost: no answer for", &laps)
    }

    /// Stops keepalived on the nodes that hold the virtual IPs, as for maintenance.
    fn moved(&self) -> Row {
        let lab = self.endpoint_env.lab();
        let unit = |host| if BOTH.contains(&host) { "keepalived-api" } else { "keepalived" };
        let act = |verb: &str, host| lab.ssh(host, &format!("systemctl {verb} {}", unit(host)));
        let laps =
            self.of_holders("moved", |it| drop(act("stop", it)), |it| drop(act("start", it)));
        outage("balancer moved as planned: no answer for", &laps)
    }

    fn of_holders(&self, what: &str, fault: impl Fn(usize), end: impl Fn(usize)) -> Vec<[Lap; 2]> {
        let sides =
            [(self.endpoint_env.lab().virtual_ip(), BOTH), (guided_ip(&self.endpoint_env), GUIDED)];
        let lap = |round| {
            let holders =
                sides.each_ref().map(|(ip, hosts)| self.endpoint_env.holder_of(ip, hosts));
            let is_over = || {
                sides.iter().zip(holders).all(|((ip, hosts), before)| {
                    let now = self.endpoint_env.lab().holders(ip, hosts);
                    now.len() == 1 && now != [before]
                })
            };
            let laps = self.during(
                &format!("{what}: {round}"),
                || holders.into_iter().for_each(&fault),
                is_over,
            );
            holders.into_iter().for_each(&end);
            self.endpoint_env.until_all_are_up_for(&ALL);
            // The guide's first node takes its address back.
            thread::sleep(Duration::from_secs(10));
            self.runs_on();
            laps
        };
        (0..self.rounds).map(lap).collect()
    }
}

fn guided_ip(endpoint_env: &EndpointEnv) -> String {
    let ours = endpoint_env.lab().virtual_ip();
    ours.strip_suffix("200").map(|it| format!("{it}201")).expect("an address of the lab")
}

fn row(
    (what, unit): (&'static str, &'static str),
    laps: &[[Lap; 2]],
    figure: impl Fn(&Lap) -> f64,
) -> Row {
    let side = |side: usize| laps.iter().map(|it| figure(&it[side])).collect();
    Row { what, unit, ours: side(0), peer: side(1) }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

fn until(what: &'static str, laps: &[[Lap; 2]]) -> Row {
    row((what, "ms"), laps, |it| ms(it.until))
}

fn failed(what: &'static str, laps: &[[Lap; 2]]) -> Row {
    #[expect(clippy::cast_precision_loss, reason = "a few hundred")]
    row((what, ""), laps, |it| it.failed as f64)
}

fn outage(what: &'static str, laps: &[[Lap; 2]]) -> Row {
    row((what, "ms"), laps, |it| ms(it.outage))
}
