//! A load balancer on lab hosts, with helpers that configure it and check it from outside.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use formats::balancer::{CheckResult, REPORT, Report};
use harness::backend::{Trust, ask};
use harness::engine::Engine;
use harness::lab::Lab;
use harness::processes::until;
use harness::run::Run;
use harness::workspace::Workspace;

use super::servers::Servers;

const PORT: u16 = 6443;
/// The initial nodes, with their hosts.
pub(crate) const LBS: [(&str, usize); 2] = [("lb1", 0), ("lb2", 1)];

/// The number of backends.
pub(crate) const SERVERS: usize = 3;

pub(crate) struct Front {
    pub(crate) at: Workspace,
    pub(crate) lab: Lab,
    pub(crate) trust: Trust,
    pub(crate) servers: Servers,
}

impl Front {
    /// Starts a lab without a configuration. The backends run on its last host. Returns `None` if this machine cannot run a lab.
    pub(crate) fn new(engine: Engine, hosts: usize) -> Option<Self> {
        Some(Self::on(Lab::with_hosts(hosts)?, engine))
    }

    /// Like [`Self::new`], but on hosts that must install HAProxy and keepalived first.
    pub(crate) fn bare(engine: Engine, hosts: usize) -> Option<Self> {
        let lab = Lab::with_packages(hosts)?;
        lab.ssh(hosts - 1, "apt-get update -qq && apt-get install -qq -y haproxy >/dev/null");
        Some(Self::on(lab, engine))
    }

    fn on(lab: Lab, engine: Engine) -> Self {
        let block = format!(
            "terraform {{\n  required_providers {{\n    ha = {{ source = \"terraform-ha/ha\" }}\n  }}\n}}\n\
             provider \"ha\" {{\n  ssh = {{\n    user = \"root\"\n    private_key_file = \"{}\"\n    \
             known_hosts_file = \"{}\"\n    connect_timeout = \"5s\"\n    boot_wait = \"60s\"\n  }}\n}}\n",
            lab.key().display(),
            lab.known_hosts().display(),
        );
        let mut at = Workspace::serving(engine, "ha", &block);
        let agents = std::env::var_os("HA_AGENT_DIRECTORY").expect("`make lab` builds the agents");
        at.environment.push(("HA_AGENT_DIRECTORY".to_owned(), agents.into()));
        // `LAB_LOG` keeps the provider log, to debug a failing or slow test.
        if let Some(directory) = std::env::var_os("LAB_LOG") {
            let test = std::thread::current().name().unwrap_or("test").replace(':', "_");
            at.environment.push(("TF_LOG_PROVIDER".to_owned(), "INFO".into()));
            at.environment.push(("TF_LOG_PATH".to_owned(), PathBuf::from(directory).join(test)));
        }
        let trust = Trust::new();
        fs::write(at.path("ca.crt"), &trust.pem).unwrap();
        let servers = Servers::start(&lab, lab.hosts.len() - 1, &trust, SERVERS);
        Self { at, lab, trust, servers }
    }

    pub(crate) fn virtual_ip(&self) -> String {
        self.lab.virtual_ip()
    }

    /// Returns the address that clients connect to.
    pub(crate) fn to(&self) -> SocketAddr {
        format!("{}:{PORT}", self.virtual_ip()).parse().unwrap()
    }

    /// Configures a load balancer with a virtual IP on these nodes (key and host), in front of these backends. `more` adds attributes.
    pub(crate) fn spec(&self, nodes: &[(&str, usize)], servers: &[usize], more: &str) {
        let virtual_ip = format!("{}/24", self.virtual_ip());
        let virtual_ip = format!("virtual_ip = {{ address = \"{virtual_ip}\", router_id = 71 }}");
        self.spec_with(nodes, servers, &format!("{virtual_ip}\n  {more}"));
    }

    /// Like [`Self::spec`], but `more` must supply any virtual IP.
    pub(crate) fn spec_with(&self, nodes: &[(&str, usize)], servers: &[usize], more: &str) {
        let node = |(key, host): &(&str, usize)| {
            format!("    {key} = {{ host = {{ address = \"{}\" }} }}\n", self.lab.address(*host))
        };
        let backend =
            |it: &usize| format!("    cp{it} = \"{}\"\n", self.servers.address(&self.lab, *it));
        let nodes: String = nodes.iter().map(node).collect();
        let backends: String = servers.iter().map(backend).collect();
        self.at.config(&format!(
            "resource \"ha_load_balancer\" \"this\" {{\n  name = \"api\"\n  port = {PORT}\n  {more}\n  \
             nodes = {{\n{nodes}  }}\n  backends = {{\n{backends}  }}\n  \
             health_check = {{ ca_certificate = file(\"ca.crt\") }}\n}}\n"
        ));
    }

    /// Applies, prints the duration, and asserts that the next plan is empty.
    #[track_caller]
    pub(crate) fn apply_until_clean(&self, what: &str) -> Run {
        let began = Instant::now();
        let run = self.at.apply();
        eprintln!("{what}: {:?}", began.elapsed());
        self.at.plan_is_empty();
        run
    }

    /// Returns those hosts that have the virtual IP. A host that is off does not count.
    pub(crate) fn holders(&self, hosts: &[usize]) -> Vec<usize> {
        self.lab.holders(&self.virtual_ip(), hosts)
    }

    /// Returns the name of the backend that answers a request to the virtual IP.
    pub(crate) fn answers(&self) -> Option<String> {
        ask(self.to(), &self.trust)
    }

    /// Waits until clients get answers and exactly one of these hosts has the virtual IP. Returns that host and the time until the first
    /// answer.
    #[track_caller]
    pub(crate) fn settled_on(&self, hosts: &[usize]) -> (usize, Duration) {
        let began = Instant::now();
        until("an answer", || self.answers());
        let took = began.elapsed();
        let holder = until("one holder", || match self.holders(hosts)[..] {
            [one] => Some(one),
            _ => None,
        });
        (holder, took)
    }

    /// Waits until the report of the monitor on a host meets a condition.
    #[track_caller]
    pub(crate) fn until_reported(&self, host: usize, what: &str, is_met: impl Fn(&Report) -> bool) {
        until(what, || {
            let text = self.lab.ssh(host, &format!("cat /run/haproxy-api/{REPORT} || true"));
            let report: Report = serde_json::from_str(&text).ok()?;
            is_met(&report).then_some(())
        });
    }

    /// Waits until the monitor on a host has seen all backends fail.
    #[track_caller]
    pub(crate) fn until_all_backends_fail(&self, host: usize) {
        self.until_reported(host, "the monitor sees all backends fail", |report| {
            let has_passing = report.results.values().any(|it| *it == CheckResult::Passed);
            !report.results.is_empty() && !has_passing
        });
    }

    /// Waits until the monitor on a host has seen all backends pass.
    #[track_caller]
    pub(crate) fn until_all_backends_pass(&self, host: usize) {
        self.until_reported(host, "the monitor sees all backends pass", |report| {
            report.results.values().all(|it| *it == CheckResult::Passed)
        });
    }

    /// Returns the main process ID of a unit, or "0" if it has none.
    pub(crate) fn pid(&self, host: usize, unit: &str) -> String {
        self.lab.ssh(host, &format!("systemctl show -p MainPID --value {unit}")).trim().to_owned()
    }

    /// Returns the process IDs of a host's HAProxy workers.
    pub(crate) fn workers(&self, host: usize) -> Vec<String> {
        let main = self.pid(host, "haproxy-api");
        let printed = self.lab.ssh(host, &format!("pgrep -P {main} || true"));
        printed.lines().map(str::to_owned).collect()
    }

    /// Asserts that the host has no file, process or address of the load balancer.
    #[track_caller]
    pub(crate) fn is_bare(&self, host: usize) {
        let left = "ls -d /etc/balancer-api /run/haproxy-api /run/keepalived-api /etc/systemd/system/*-api.service \
                    /var/lib/ha-agent/records/*api* 2>/dev/null; pgrep -a keepalived; true";
        assert_eq!(self.lab.ssh(host, left).trim(), "", "h{host}");
        assert_eq!(self.holders(&[host]), [0; 0], "h{host}");
    }
}
