//! Rolling maintenance of hosts: observation of the hosts and their cluster, and execution of the maintenance planner's steps.
#![expect(clippy::disallowed_methods, reason = "waits for hosts by the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use formats::service::render_command;
use host::messages::FactsRequest;
use host::messages::service_request::Action as Service;
use host::{File, HostError, Locked};
use planner::Next;
use planner::maintenance::{Action, Facts, Observed, Phase, Step, Unhealthy, next};
use planner::name::List;
use planner::node_pool::eviction::DrainPolicy;
use planner::node_pool::node::Drainer;
use planner::operation::Role;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::cluster::Part;
use super::nodes::Nodes;
use super::view::View;
use super::{Cluster, units};
use crate::drivers::journal::Journal;
use crate::drivers::node_pool::KUBELET;
use crate::drivers::ownership::MAINTENANCE;
use crate::drivers::{marks, split_answers};
use crate::engine::record::Claim;
use crate::engine::{Fleet, MAINTENANCE_UNIT as UNIT, Run, World, by_spelling, poll};

/// The end of the command's unit, which keeps package tools from asking a question or interrupting the command.
///
/// `DPKG_FORCE` replaces dpkg's defaults, so it repeats them. needrestart restarts a unit that runs a replaced library, including this
/// one. systemd refuses that if needrestart runs all the same, for example because `sudo` has dropped the variable.
const UNATTENDED: &str = "\
Environment=DEBIAN_FRONTEND=noninteractive APT_LISTCHANGES_FRONTEND=none UCF_FORCE_CONFFOLD=1 NEEDRESTART_SUSPEND=1
Environment=DPKG_FORCE=security-mac,downgrade,confold
[Unit]
RefuseManualStop=yes
";
/// Maximum wait for a cluster that is unhealthy at the start. An apply may have just repaired it.
const FIRST_LIMIT: Duration = Duration::from_mins(1);
/// Maximum wait for a host to boot and serve again.
const RETURN_LIMIT: Duration = Duration::from_mins(20);
/// Timeout for starting the services of a host after the run has failed or was interrupted.
const RESUME_LIMIT: Duration = Duration::from_mins(2);

/// The maintenance to perform.
#[derive(Clone, Debug)]
pub struct Request {
    /// The identifier of this maintenance. An apply that resumes the maintenance uses the same identifier.
    pub id: String,
    /// The keys of the hosts, in the order in which they are maintained.
    pub order: Vec<String>,
    /// The command to run on each host. Empty if there is none.
    pub command: Vec<String>,
    /// True if each host reboots after the command.
    pub reboots: bool,
    /// The policy for draining nodes.
    pub drain: DrainPolicy,
}

/// The journal in which a host stores the progress of its last maintenance.
#[derive(Debug, Default, Serialize, Deserialize)]
enum Note {
    #[default]
    None,
    Begun,
    Ran {
        id: String,
        boot_id: String,
    },
    Done {
        id: String,
    },
}

impl Journal for Note {}

fn claim() -> Claim {
    Claim { kind: MAINTENANCE.to_owned(), name: "host".to_owned(), id: None, given: None }
}

#[derive(Debug)]
struct HostObservation {
    phase: Phase,
    /// The first enabled unit that does not run.
    stopped: Option<String>,
    is_suspended: bool,
    has_kubelet: bool,
    boot_id: String,
    machine_id: String,
    /// The enabled units of the host, in the order in which they are stopped.
    units: Vec<String>,
}

/// A maintenance during one run. It implements [`World`] for the maintenance planner.
#[derive(Debug)]
pub struct Maintenance<'a> {
    cluster: &'a Cluster,
    fleet: &'a mut Fleet,
    request: &'a Request,
    run: &'a Run,
    observations: BTreeMap<String, HostObservation>,
    nodes: Nodes,
    /// The hosts whose nodes this run has drained.
    drained: BTreeSet<String>,
    healthy_by: Instant,
}

impl<'a> Maintenance<'a> {
    /// Creates the maintenance without contacting any host.
    pub fn new(
        cluster: &'a Cluster,
        fleet: &'a mut Fleet,
        request: &'a Request,
        run: &'a Run,
    ) -> Self {
        Self {
            cluster,
            fleet,
            request,
            run,
            observations: BTreeMap::new(),
            nodes: Nodes::default(),
            drained: BTreeSet::new(),
            healthy_by: Instant::now() + FIRST_LIMIT,
        }
    }

    /// Starts the services of the host that an unfinished run has taken out of service. Returns the hosts whose services stay
    /// stopped, because the command still runs there or a start has failed.
    pub(super) async fn resume_services(&mut self) -> Vec<String> {
        let cluster = self.cluster;
        let request = self.request;
        let answers = self.fleet.each(async |key, host| {
            let seen = request.observe(cluster, key.as_str(), &host).await?;
            Ok(match seen.phase {
                Phase::Begun | Phase::Maintained if seen.stopped.is_some() => {
                    !matches!(timeout(RESUME_LIMIT, start(&host, &seen)).await, Ok(Ok(())))
                }
                phase => phase == Phase::Working,
            })
        });
        let answers = answers.await.into_iter();
        answers
            .filter(|(_, is_stopped)| matches!(is_stopped, Ok(true)))
            .map(|(key, _)| key.to_string())
            .collect()
    }

    /// Describes the first reason why no further host may be taken out of service.
    async fn trouble(&self) -> Option<String> {
        if let Some(key) = self.cluster.unsurveyed.first() {
            return Some(format!("{key} did not answer when this maintenance began"));
        }
        for (key, seen) in &self.observations {
            let is_node_down = self.nodes.on_machine(&seen.machine_id).is_some_and(|found| {
                !found.node.is_ready() || !found.node.has_reported(&seen.boot_id)
            });
            if seen.is_suspended {
                return Some(format!("{key} is suspended"));
            }
            if let Some(unit) = &seen.stopped {
                return Some(format!("{unit} is stopped on {key}"));
            }
            if is_node_down {
                return Some(format!("the node of {key} is not Ready"));
            }
        }
        let has_control_plane = self.cluster.parts.iter().any(|it| it.role == Role::ControlPlane);
        if has_control_plane && !self.nodes.has_api() {
            return Some("no API server answers".to_owned());
        }
        View::observe(self.cluster).await.trouble()
    }
}

impl Request {
    /// Returns true if systemd can run `program` as it is written. It would take other leading characters for prefixes.
    pub fn is_program(program: &str) -> bool {
        !program.contains(' ')
            && program.starts_with(|first: char| first == '/' || first.is_ascii_alphanumeric())
    }

    async fn observe(
        &self,
        cluster: &Cluster,
        key: &str,
        host: &Locked,
    ) -> Result<HostObservation, HostError> {
        let of_layers = cluster.parts_on(key).into_iter().flat_map(Part::units);
        let units = of_layers.chain([UNIT, KUBELET].map(str::to_owned)).collect();
        let reply = host.facts(FactsRequest { units, ..FactsRequest::default() }).await?;
        let phase = match Note::of(&host.records(&[&Note::name(&claim())]).await?, &claim()) {
            _ if reply
                .units
                .iter()
                .any(|unit| unit.name == UNIT && unit.active == "activating") =>
            {
                Phase::Working
            }
            Some(Note::Done { id }) if id == self.id => Phase::Done,
            Some(Note::Ran { id, boot_id })
                if id == self.id && !(self.reboots && boot_id == reply.boot_id) =>
            {
                Phase::Maintained
            }
            Some(Note::None | Note::Done { .. }) => Phase::Pending,
            _ => Phase::Begun,
        };
        let (kubelet, mut enabled): (Vec<_>, Vec<_>) =
            reply.units.iter().partition(|unit| unit.name == KUBELET);
        enabled.retain(|unit| units::is_enabled(unit));
        Ok(HostObservation {
            phase,
            stopped: enabled.iter().find(|it| !units::is_running(it)).map(|it| it.name.clone()),
            is_suspended: marks::read(host).await?.own.is_some(),
            has_kubelet: kubelet.iter().any(|unit| unit.load == "loaded"),
            boot_id: reply.boot_id.clone(),
            machine_id: reply.machine_id.clone(),
            units: enabled.iter().map(|unit| unit.name.clone()).collect(),
        })
    }

    /// Stops the services of a host, runs the command and reboots. On stopping, keepalived hands over the virtual IP, the API server
    /// leaves the load balancers, and etcd transfers leadership.
    async fn maintain(
        &self,
        host: &Locked,
        parts: &[&Part],
        seen: &HostObservation,
        by: Instant,
    ) -> Result<(), HostError> {
        // Write the unit first, so that no service stops for a command that cannot start.
        if !self.command.is_empty() {
            write_unit(host, &self.command).await?;
        }
        units::hand_over_leases(host, parts).await?;
        units::stop(host, &seen.units).await?;
        if !self.command.is_empty()
            && let Err(error) = run_unit(host, by).await
        {
            start(host, seen).await?;
            return fail_with_log(host, error, "run `command`").await;
        }
        Note::Ran { id: self.id.clone(), boot_id: seen.boot_id.clone() }
            .put(host, &claim())
            .await?;
        if self.reboots { reboot(host, seen, by).await } else { Ok(()) }
    }
}

/// Reboots a host whose services are stopped. Starts them again if the host refuses to reboot.
async fn reboot(host: &Locked, seen: &HostObservation, by: Instant) -> Result<(), HostError> {
    // By default, systemctl logs straight to the journal, and may exit before journald has looked up its unit.
    let command = ["env", "SYSTEMD_LOG_TARGET=console", "systemctl", "--no-block", "reboot"];
    if let Err(error) = write_unit(host, &command.map(str::to_owned)).await {
        start(host, seen).await?;
        return Err(error);
    }
    let asked = match run_unit(host, by).await {
        // The reboot itself may end the unit or cut off the reply. In that case, systemd starts no more services.
        Err(error) if start(host, seen).await.is_ok() => {
            return fail_with_log(host, error, "reboot").await;
        }
        asked => asked,
    };
    // Wait for the connection to close, because until then the host looks as if it had not rebooted.
    let limit = RETURN_LIMIT.min(by.saturating_duration_since(Instant::now()));
    let is_open = poll(limit, Duration::from_millis(200), async || host.is_open(), |it| !it).await;
    if is_open { asked } else { Ok(()) }
}

/// Returns the error of the unit, with the end of its log. The caller has started the host's services again.
async fn fail_with_log(host: &Locked, error: HostError, call: &str) -> Result<(), HostError> {
    let HostError::Failed { host: called, .. } = error else { return Err(error) };
    let reason = format!(
        "the command failed. The host's services were started again; if the host is a node, it stays cordoned. `journalctl -u {UNIT}` ends with:\n{}",
        host.logs(UNIT, 15).await?.trim_end()
    );
    Err(HostError::Failed { host: called, call: call.to_owned(), reason })
}

/// Writes a systemd unit for a command. As a unit, the command survives a lost connection and has a log.
async fn write_unit(host: &Locked, command: &[String]) -> Result<(), HostError> {
    let content = (render_command(command) + UNATTENDED).into_bytes();
    host.put(File {
        path: format!("/run/systemd/system/{UNIT}"),
        content,
        mode: 0o600,
        ..File::default()
    })
    .await?;
    host.service(Service::ReadUnits, "").await.map(drop)
}

async fn run_unit(host: &Locked, by: Instant) -> Result<(), HostError> {
    let limit = (by - Instant::now()).as_secs().try_into().unwrap_or(u32::MAX);
    host.service_within(Service::Start, UNIT, limit).await.map(drop)
}

async fn start(host: &Locked, seen: &HostObservation) -> Result<(), HostError> {
    units::start(host, &seen.units).await
}

impl World for Maintenance<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Unhealthy;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        let cluster = self.cluster;
        let request = self.request;
        let answers = self
            .fleet
            .each(async |key, host| request.observe(cluster, key.as_str(), &host).await)
            .await;
        let (observations, unreachable) = split_answers(answers);
        self.observations = by_spelling(observations);
        let nodes = self.observations.iter().filter(|(_, seen)| seen.has_kubelet);
        let machines = nodes.map(|(key, seen)| (seen.machine_id.as_str(), key.as_str())).collect();
        self.nodes = self.nodes.read_again(cluster, &machines, BTreeSet::new()).await;
        let trouble = if unreachable.is_empty() {
            self.trouble().await
        } else {
            Some(format!("{} cannot be checked", List(&unreachable.keys().collect::<Vec<_>>())))
        };
        let mut hosts = Vec::new();
        for key in &request.order {
            let Some(seen) = self.observations.get(key) else { continue };
            let mut cordon = None;
            if let Some(node) = self.nodes.on_machine(&seen.machine_id) {
                cordon = Some(node.cordon(Drainer::Maintenance, self.drained.contains(key)).await);
            }
            hosts.push(Facts {
                name: key.clone(),
                phase: seen.phase,
                runs: seen.stopped.is_none(),
                cordon,
            });
        }
        Ok(Observed { hosts, trouble, is_overdue: self.healthy_by < Instant::now() })
    }

    fn next(&self, observed: &Observed) -> Next<Step, Unhealthy> {
        next(observed)
    }

    async fn perform(&mut self, Step(action, key): &Step) -> Result<(), HostError> {
        let Self { cluster, request, run, .. } = *self;
        let seen = &self.observations[key];
        let node = self.nodes.on_machine(&seen.machine_id);
        let performed = self.fleet.one(key, async |_, host| match (action, node) {
            (Action::Begin, _) => Note::Begun.put(&host, &claim()).await,
            (Action::Drain, Some(node)) => {
                node.drain(Drainer::Maintenance, request.drain, run).await
            }
            (Action::Drain, None) => Ok(()),
            (Action::Maintain, _) => {
                request.maintain(&host, &cluster.parts_on(key), seen, run.by).await
            }
            (Action::Start, _) => start(&host, seen).await,
            (Action::Finish, node) => {
                if let Some(node) = node {
                    node.uncordon(Drainer::Maintenance, request.drain, run).await?;
                }
                Note::Done { id: request.id.clone() }.put(&host, &claim()).await
            }
        });
        let performed = performed.await;
        if *action == Action::Drain && performed.is_ok() {
            self.drained.insert(key.clone());
        }
        self.healthy_by = Instant::now() + RETURN_LIMIT;
        performed.map(drop)
    }
}
