//! Rolling maintenance of hosts: observation of the hosts and their cluster, and execution of the maintenance planner's steps.
#![expect(clippy::disallowed_methods, reason = "waits for hosts by the clock")]

use std::collections::BTreeMap;
use std::time::Duration;

use formats::service::render_command;
use host::messages::FactsRequest;
use host::messages::service_request::Action as Service;
use host::{File, HostError, Locked, Target};
use planner::Next;
use planner::maintenance::{Action, Facts, Observed, Phase, Step, Unhealthy, next};
use planner::name::ClusterName;
use planner::name::List;
use planner::node_pool::Cordon;
use planner::node_pool::node::{Drainer, Node};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::control_plane::Session;
use super::host_state::Journal;
use super::node_pool::{DrainPolicy, drain, nodes, update_node};
use super::{control_plane, etcd, load_balancer, split_answers};
use crate::engine::poll;
use crate::engine::record::Claim;
use crate::engine::{Fleet, MAINTENANCE_UNIT as UNIT, Run, World};

/// The resource kind in the names of the maintenance lock and journal.
pub const KIND: &str = super::ownership::MAINTENANCE;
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
const STATUS_LIMIT: Duration = Duration::from_secs(20);
/// Timeout for starting the services of a host after the run has failed or was interrupted.
const RESUME_LIMIT: Duration = Duration::from_mins(2);

/// The maintenance to perform, and the cluster that must stay healthy meanwhile.
#[derive(Debug)]
pub struct RunConfig {
    /// The identifier of this maintenance. An apply that resumes the maintenance uses the same identifier.
    pub id: String,
    /// The fleet keys of the hosts, in the order in which they are maintained.
    pub order: Vec<String>,
    /// The command to run on each host. Empty if there is none.
    pub command: Vec<String>,
    /// True if each host reboots after the command.
    pub reboots: bool,
    /// The policy for draining nodes.
    pub drain: DrainPolicy,
    /// The session with the control plane.
    pub session: Session,
    /// The etcd cluster of the control plane, and its hosts.
    pub etcd: (etcd::Access, Fleet),
    /// The name, ID and hosts of the control plane's load balancer.
    pub balancer: Option<(ClusterName, String, Fleet)>,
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
    Claim { kind: KIND.to_owned(), name: "host".to_owned(), id: None, given: None }
}

#[derive(Debug)]
struct HostObservation {
    facts: Facts,
    boot_id: String,
    /// The enabled units of the host, in the order in which they are stopped.
    units: Vec<String>,
    node: Option<Node>,
}

/// A maintenance during one run. It implements [`World`] for the maintenance planner.
#[derive(Debug)]
pub struct Maintenance<'a> {
    fleet: &'a mut Fleet,
    config: RunConfig,
    run: &'a Run,
    observations: BTreeMap<String, HostObservation>,
    healthy_by: Instant,
}

impl<'a> Maintenance<'a> {
    /// Creates the maintenance without contacting any host.
    pub fn new(fleet: &'a mut Fleet, config: RunConfig, run: &'a Run) -> Self {
        Self {
            fleet,
            config,
            run,
            observations: BTreeMap::new(),
            healthy_by: Instant::now() + FIRST_LIMIT,
        }
    }

    /// Starts the services of the host that an unfinished run has taken out of service. Returns the hosts whose services stay
    /// stopped, because the command still runs there or a start has failed.
    pub async fn resume_services(&mut self) -> Vec<String> {
        let config = &self.config;
        let are_stopped = self.fleet.each(async |key, host| {
            let seen = config.observe(key, &host, &[]).await?;
            Ok(match seen.facts.phase {
                Phase::Begun | Phase::Maintained if !seen.facts.runs => {
                    !matches!(timeout(RESUME_LIMIT, start(&host, &seen)).await, Ok(Ok(())))
                }
                phase => phase == Phase::Working,
            })
        });
        let answers = are_stopped.await.into_iter();
        answers.filter(|it| matches!(it.1, Ok(true))).map(|it| it.0).collect()
    }
}

impl RunConfig {
    /// Returns the hosts that run etcd, an API server or a load balancer.
    pub fn cluster_hosts(&self) -> impl Iterator<Item = Target> {
        let balancer = self.balancer.iter().map(|it| &it.2);
        [&self.etcd.1, &self.session.fleet].into_iter().chain(balancer).flat_map(Fleet::targets)
    }

    /// Lists the units in the order in which they are stopped. On stopping, keepalived hands over the virtual IP, the API server leaves
    /// the load balancers, and etcd transfers leadership.
    fn units(&self) -> Vec<String> {
        let front = self
            .balancer
            .iter()
            .flat_map(|it| ["keepalived", "haproxy", "nginx"].map(|unit| (unit, &it.0)));
        let middle =
            ["kube-scheduler", "kube-controller-manager", "kube-apiserver", "kube-etcd-proxy"]
                .map(|it| (it, &self.session.access.name));
        front
            .chain(middle)
            .chain([("etcd", &self.etcd.0.name)])
            .map(|(unit, name)| format!("{unit}-{name}.service"))
            .collect()
    }

    async fn observe(
        &self,
        name: String,
        host: &Locked,
        nodes: &[Node],
    ) -> Result<HostObservation, HostError> {
        let units = self.units().into_iter().chain([UNIT.to_owned()]).collect();
        let reply = host.facts(FactsRequest { units, ..FactsRequest::default() }).await?;
        let phase = match Note::of(&host.records(&[&Note::name(&claim())]).await?, &claim()) {
            _ if reply.units.iter().any(|it| it.name == UNIT && it.active == "activating") => {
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
        let units = || reply.units.iter().filter(|it| it.enabled == "enabled");
        let runs = units().all(|it| ["active", "activating"].contains(&it.active.as_str()));
        let node = nodes
            .iter()
            .find(|node| node.machine().is_some_and(|it| it.0 == reply.machine_id))
            .cloned();
        Ok(HostObservation {
            facts: Facts {
                name,
                phase,
                runs,
                cordon: node.as_ref().map(|it| it.cordon(Drainer::Maintenance)),
            },
            boot_id: reply.boot_id.clone(),
            units: units().map(|it| it.name.clone()).collect(),
            node,
        })
    }

    async fn trouble(&self) -> Option<&'static str> {
        let by = || Instant::now() + STATUS_LIMIT;
        if !etcd::status(&self.etcd.1, &self.etcd.0, by()).await.is_healthy {
            return Some("`ha_etcd_status` is not `healthy`");
        }
        if !control_plane::status(&self.session.fleet, &self.session.access, by()).await.is_ready {
            return Some("`ha_control_plane_status` is not `ready`");
        }
        let (name, id, fleet) = self.balancer.as_ref()?;
        let report = load_balancer::status(fleet, name, id, STATUS_LIMIT).await;
        let serves = report.nodes.values().all(|it| it.serves)
            && report.backends.values().all(|it| it.state == "UP");
        (!serves).then_some("`ha_load_balancer_status` has a node or backend that does not serve")
    }

    async fn maintain(
        &self,
        host: &Locked,
        seen: &HostObservation,
        by: Instant,
    ) -> Result<(), HostError> {
        // Write the unit first, so that no service stops for a command that cannot start.
        if !self.command.is_empty() {
            write_unit(host, &self.command).await?;
        }
        control_plane::stop_leaders(host, &self.session.access.name, &control_plane::CONTROLLERS)
            .await?;
        for unit in &seen.units {
            host.service(Service::Stop, unit).await?;
        }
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
    for unit in seen.units.iter().rev() {
        host.service(Service::Start, unit).await?;
    }
    Ok(())
}

impl World for Maintenance<'_> {
    type Observed = Observed;
    type Step = Step;
    type Refusal = Unhealthy;

    async fn observe(&mut self) -> Result<Observed, HostError> {
        let config = &self.config;
        let listed = nodes(&config.session).await.ok();
        let answers = self.fleet.each(async |key, host| {
            config.observe(key, &host, listed.as_deref().unwrap_or_default()).await
        });
        let (observations, unreachable) = split_answers(answers.await);
        let serves = |it: &HostObservation| {
            it.facts.runs
                && it
                    .node
                    .as_ref()
                    .is_none_or(|node| node.is_ready() && node.has_reported(&it.boot_id))
        };
        let trouble = if !unreachable.is_empty() {
            Some(format!("{} cannot be checked", List(&unreachable.keys().collect::<Vec<_>>())))
        } else if let Some((key, _)) = observations.iter().find(|it| !serves(it.1)) {
            Some(format!("a service on {key} is stopped, or its node is not Ready"))
        } else if listed.is_none() {
            Some("no API server answers".to_owned())
        } else {
            config.trouble().await.map(str::to_owned)
        };
        let hosts = config
            .order
            .iter()
            .filter_map(|it| Some(observations.get(it)?.facts.clone()))
            .collect();
        self.observations = observations;
        Ok(Observed { hosts, trouble, is_overdue: self.healthy_by < Instant::now() })
    }

    fn next(&self, observed: &Observed) -> Next<Step, Unhealthy> {
        next(observed)
    }

    async fn perform(&mut self, Step(action, key): &Step) -> Result<(), HostError> {
        let (config, seen, run) = (&self.config, &self.observations[key], self.run);
        let done = self
            .fleet
            .one(key, async |_, host| match (action, &seen.node) {
                (Action::Begin, _) => Note::Begun.put(&host, &claim()).await,
                (Action::Drain, Some(node)) => {
                    drain(&config.session, node.name(), Drainer::Maintenance, config.drain, run)
                        .await
                }
                (Action::Drain, None) => Ok(()),
                (Action::Maintain, _) => config.maintain(&host, seen, run.by).await,
                (Action::Start, _) => start(&host, seen).await,
                (Action::Finish, node) => {
                    if let Some(node) = node {
                        update_node(&config.session, node.name(), |it| {
                            Some(it.set_cordon(Drainer::Maintenance, Cordon::None))
                        })
                        .await?;
                    }
                    Note::Done { id: config.id.clone() }.put(&host, &claim()).await
                }
            })
            .await;
        self.healthy_by = Instant::now() + RETURN_LIMIT;
        done.map(drop)
    }
}
