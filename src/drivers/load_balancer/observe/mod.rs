//! Observation of a single node.

mod bindings;
mod files;
pub(super) mod host_facts;
pub(super) mod launch;
pub(super) mod programs;
pub(super) mod proxy_status;

use std::collections::BTreeMap;
use std::net::IpAddr;

use clients::haproxy::Status;
use formats::balancer::Peers;
use host::messages::{self, FactsRequest};
use host::{File, Host, HostError};
use planner::health::Finding;
use planner::host::{MachineId, Owner};
use planner::launch::Launched;
use planner::load_balancer::{
    Backend, Desired, Facts, FileState, Keepalived, Process, Reason, Rival, Running,
    is_other_router, vrrp_interface,
};

use self::files::{by_path, edited, file_state, on_disk, with_edited_config};
use self::host_facts::{HostFacts, State, versions};
use self::launch::Records;
use self::proxy_status::answer;
use super::checks::neighbours::rival;
use super::layout::{HostLayout, StartSettings, Wanted};
use super::perform::peers;
use super::run_config::RunConfig;
use crate::drivers::agent_service::needrestart;
use crate::drivers::records::{LoadBalancerRecord, RecordType as _};
use crate::drivers::{Marker, Recorded, Running as Service, SeenHost, stamp_path};

/// The observed state of a node that answered every request.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct HostObservation {
    pub(super) facts: Facts,
    /// The marker in the host's record for a resource of this kind and name.
    pub(super) marker: Option<Marker>,
    pub(super) wanted: Wanted,
    /// The packages that provide the required programs.
    pub(super) packages: Vec<&'static str>,
    /// True if Nginx is already installed.
    pub(super) has_nginx: bool,
    /// True if the unit that runs `on_change` exists.
    pub(super) has_hook: bool,
    /// The status that the proxy reports, if it responds.
    pub(super) status: Option<Status>,
    /// True if the host holds the virtual IP.
    holds: bool,
    /// The link-layer addresses of the host.
    pub(super) links: Vec<String>,
    /// The IP addresses of the host.
    pub(super) addresses: Vec<messages::Address>,
    pub(super) edited: Vec<String>,
    /// The record and the process of the proxy and of keepalived, by their units.
    pub(super) launched: BTreeMap<String, Launched<StartSettings>>,
    /// The units whose processes may have loaded a configuration that is about to be replaced, although they seem to be current.
    pub(super) with_edited_config: Vec<String>,
    /// The settings with which the monitor talks to the other nodes.
    pub(super) peers: Option<Peers>,
    /// True if the monitor is not running.
    is_checker_stopped: bool,
    /// True if only the monitor needs a restart. A start or a reload of the proxy would include that.
    pub(super) is_monitor_outdated: bool,
    /// Another load balancer on the host that has the desired virtual IP or router ID.
    pub(super) rival: Option<Rival>,
    host_key: Option<String>,
}

impl SeenHost for HostObservation {
    fn is_ours(&self) -> bool {
        self.facts.is_ours()
    }

    fn machine(&self) -> &MachineId {
        &self.facts.machine
    }
}

impl HostObservation {
    /// Returns the highest open-file limit that a service on the host can have.
    pub fn max_open_files(&self) -> u64 {
        self.facts.max_open_files
    }

    /// Returns the SSH host key that the host authenticated with, for pinning. Returns `None` for a local host.
    pub fn host_key(&self) -> Option<&str> {
        self.host_key.as_deref()
    }

    /// Returns true if both the running proxy and the files match the spec.
    pub fn is_current(&self) -> bool {
        let matches_spec = matches!(&self.facts.proxy, Process::Running(it) if it.matches_spec);
        matches_spec && self.facts.on_disk == FileState::Desired
    }

    /// Returns true if the host holds the virtual IP.
    pub fn holds(&self) -> bool {
        self.holds
    }

    /// Returns the proxy's view of the backends, or `None` if the proxy does not respond.
    pub fn status(&self) -> Option<&Status> {
        self.status.as_ref()
    }

    /// Describes each difference on this host that an apply would repair.
    pub fn drift(&self, layout: &HostLayout) -> Vec<Finding> {
        let (key, facts) = (&layout.key, &self.facts);
        if !facts.is_ours() {
            return vec![Finding::not_owned(key, &facts.owner, "the load balancer")];
        }
        let mut found: Vec<_> = self.edited.iter().map(|it| Finding::on(key, it)).collect();
        let deviations =
            self.launched.iter().filter_map(|(unit, it)| Some(it.deviation()?.finding(unit)));
        found.extend(deviations.map(|it| Finding::on(key, it)));
        let units = (layout.proxy_unit(), layout.keepalived_unit());
        match &facts.proxy {
            // The health check reports these.
            Process::Absent | Process::Stopped | Process::Starting | Process::Stuck => {}
            Process::Running(_) if self.is_checker_stopped => {}
            Process::Running(running) if found.is_empty() && !running.matches_spec => {
                found.push(Finding::on(
                    key,
                    format!("{} is running an outdated configuration", units.0),
                ));
            }
            Process::Running(running) => {
                let drained = running.backends.iter().filter(|(_, it)| it.is_drained);
                found.extend(
                    drained.map(|(it, _)| {
                        Finding::on(key, format!("backend {it} was drained manually"))
                    }),
                );
            }
        }
        let keepalived = match (facts.keepalived, &self.wanted.vrrp) {
            (Keepalived::Running { is_current: false }, Some(_)) if found.is_empty() => {
                Some("is running an outdated configuration")
            }
            (Keepalived::Stopped | Keepalived::Running { .. }, None) => {
                Some("is still installed, although `virtual_ip` is not set")
            }
            _ => None,
        };
        found.extend(keepalived.map(|it| Finding::on(key, format!("{} {it}", units.1))));
        if !matches!(facts.owner, Owner::Ours { is_current: true }) {
            found.push(Finding::on(key, "the provider's record on the host is outdated"));
        }
        found
    }
}

/// Observes one host.
///
/// # Errors
/// Fails if the host did not answer every request. The host then counts as unobserved.
pub(super) async fn observe(
    host: &Host,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Result<HostObservation, HostError> {
    let records = async { host.records(&[]).await };
    let config = vrrp_config(host, layout, &run_config.desired);
    let peers = peers::read(host, layout.files());
    let ((starts, facts), records, peers, config) =
        tokio::try_join!(Records::read(host, layout), records, peers, config)?;
    let incomplete = |reason: String| HostError::Failed {
        host: layout.host.clone(),
        call: "inspect the load balancer".to_owned(),
        reason,
    };
    let (desired, versions) = (&run_config.desired, versions(&facts));
    let here = layout.with_selinux(facts.selinux == "enforcing");
    let agent = run_config.hosts.agent_digest(&facts.architecture).map_err(incomplete)?;
    let second = layout.second_interface(desired, &facts.addresses);
    let changes_network =
        second.is_some() && vrrp_interface(&config).is_some_and(|found| Some(found) != second);
    let bindings = bindings::choose(layout, desired, &facts.addresses, &config);
    let Some(mut wanted) = here.wanted(desired, &facts.addresses, bindings, versions, agent) else {
        let reason = "the settings cannot be written into a systemd unit file";
        return Err(incomplete(reason.to_owned()));
    };
    let ca = ca_file(host, &wanted).await?;
    let files = by_path(facts.files.iter().chain(&ca)).map_err(incomplete)?;
    let host_facts = HostFacts { layout, facts: &facts, files };
    wanted.needrestart = host_facts.has(needrestart::DIRECTORY).then(|| layout.needrestart());
    let (mut proxy, status) = match host_facts.unit(&layout.proxy_unit()) {
        State::Alive => ask(host, layout, &wanted).await,
        State::Down => (Process::Stopped, None),
        State::Absent => (Process::Absent, None),
    };
    let is_checker_stopped = host_facts.stopped_auxiliary_unit().is_some();
    let launched = starts.launched(&wanted, &facts);
    if let Process::Running(running) = &mut proxy {
        let reason = restart_reason(&launched[&layout.proxy_unit()], desired);
        running.restart_reason = reason.or(running.restart_reason);
        running.matches_spec &= !is_checker_stopped && !starts.is_reload_due();
    }
    let is_monitor_outdated = wanted.monitor.check(&facts).needs_restart
        && matches!(&proxy, Process::Running(running) if running.matches_spec);
    let mut edited = edited(&wanted, &host_facts, is_monitor_outdated);
    if let Some((unit, _)) =
        launched.iter().find(|(_, it)| it.settings_on_disk().is_none() && edited.is_empty())
    {
        edited.push(format!("{unit} was written by an earlier provider version"));
    }
    let recorded = Recorded::of(&records, &run_config.own.claim);
    let predecessor = host_facts.predecessor(host).await;
    let good = File { path: layout.files().good(layout.engine()), ..wanted.config.clone() };
    let has = |own: IpAddr| facts.addresses.iter().any(|it| it.address == own.to_string());
    let holds = desired.virtual_ip.as_ref().is_some_and(|it| has(it.address.address()));
    let keepalived = keepalived(&host_facts, &wanted, &launched);
    // Until keepalived has loaded the new configuration, it still manages the previous address.
    let applied = recorded.record().and_then(LoadBalancerRecord::of).unwrap_or_default();
    let manages_previous_address =
        desired.virtual_ip.is_some() && keepalived == Keepalived::Running { is_current: false };
    Ok(HostObservation {
        rival: rival(&records, run_config),
        facts: Facts {
            machine: MachineId(facts.machine_id.clone()),
            owner: run_config.own.owner(&recorded),
            foreign: host_facts.foreign(recorded != Recorded::Absent, predecessor),
            has_programs: host_facts.has_programs(desired),
            versions,
            max_open_files: facts.open_files,
            has_network: desired.virtual_ip.is_none()
                || wanted.vrrp.is_some() && has(layout.placement.address),
            moves_vrrp: changes_network || is_other_router(&config, desired),
            on_disk: on_disk(&wanted, &host_facts, &edited),
            good: file_state(&good, &host_facts.files),
            proxy,
            predecessor,
            keepalived,
            holds: holds || manages_previous_address && applied.virtual_ip().is_some_and(has),
        },
        holds,
        marker: Marker::of(&records, &run_config.own.claim),
        edited,
        launched,
        with_edited_config: with_edited_config(&wanted, &host_facts),
        peers,
        is_checker_stopped,
        is_monitor_outdated,
        wanted,
        packages: host_facts.packages(desired),
        has_nginx: host_facts.has_nginx(),
        has_hook: host_facts.unit(&layout.hook_unit()) != State::Absent,
        status,
        links: facts.links.clone(),
        addresses: facts.addresses.clone(),
        host_key: host.key().map(str::to_owned),
    })
}

/// Reads the configuration of keepalived, if the node needs one.
async fn vrrp_config(
    host: &Host,
    layout: &HostLayout,
    desired: &Desired,
) -> Result<String, HostError> {
    if desired.virtual_ip.is_none() {
        return Ok(String::new());
    }
    Ok(String::from_utf8_lossy(&host.read(&layout.files().vrrp(), 0).await?.content).into_owned())
}

/// Returns the facts about the file with the CA bundle, if the health checks need one.
async fn ca_file(host: &Host, wanted: &Wanted) -> Result<Option<messages::File>, HostError> {
    let Some(file) = &wanted.ca else { return Ok(None) };
    let files = vec![file.path.clone().into()];
    Ok(host.facts(FactsRequest { files, ..FactsRequest::default() }).await?.files.first().cloned())
}

/// Queries the running proxy for its state and status.
pub(super) async fn ask(
    host: &Host,
    layout: &HostLayout,
    wanted: &Wanted,
) -> (Process, Option<Status>) {
    let answer = answer(host, layout.engine(), layout.files()).await;
    let Some((status, listens)) = answer else { return (Process::Starting, None) };
    let backend = |(name, it): (&String, &clients::haproxy::Server)| {
        let (endpoint, is_up, is_drained) = (it.endpoint, it.is_up, it.is_drained);
        Some((name.parse().ok()?, Backend { endpoint, is_up, is_drained, sessions: it.sessions }))
    };
    let listens_elsewhere = wanted.listens.as_ref().is_some_and(|it| *it != listens);
    let running = Running {
        restart_reason: listens_elsewhere.then_some(Reason::ListenAddresses),
        matches_spec: status.description.parse().is_ok_and(|it| wanted.proxy.digest == it),
        backends: status.servers.iter().filter_map(backend).collect(),
    };
    (Process::Running(running), Some(status))
}

/// Returns the reason why a reload does not give a running proxy its settings.
fn restart_reason(proxy: &Launched<StartSettings>, desired: &Desired) -> Option<Reason> {
    if proxy.settings().is_none_or(|it| it.open_files < desired.open_files()) {
        return Some(Reason::OpenFileLimit);
    }
    proxy.deviation().map(|_| Reason::EditedUnit)
}

/// Returns the state of keepalived. It counts as current only if the `on_change` unit is also in its desired state.
fn keepalived(
    host_facts: &HostFacts<'_>,
    wanted: &Wanted,
    launched: &BTreeMap<String, Launched<StartSettings>>,
) -> Keepalived {
    let deviation =
        launched.get(&host_facts.layout.keepalived_unit()).and_then(Launched::deviation);
    let found =
        Service::of(host_facts.facts, &host_facts.layout.keepalived_unit(), &wanted.stamp());
    let hook = if wanted.hook.is_some() { State::Alive } else { State::Absent };
    let is_current = found.is_current
        && deviation.is_none()
        && host_facts.unit(&host_facts.layout.hook_unit()) == hook;
    // An earlier run may have removed the unit, and been killed before it removed the other files.
    let layout = host_facts.layout;
    let has_files = host_facts.has(&layout.files().vrrp())
        || host_facts.has(&stamp_path(&layout.keepalived_unit()));
    match (found.has_unit || has_files, found.runs) {
        (_, true) => Keepalived::Running { is_current },
        (true, false) => Keepalived::Stopped,
        (false, false) => Keepalived::Absent,
    }
}
