//! Execution of the planner's steps. The documentation of `planner::load_balancer` lists the guarantees of each step.

mod backends;
pub(super) mod peers;
pub(crate) mod preinstall;
pub(super) mod start;

use std::collections::BTreeSet;

use formats::nginx::checkable;
use futures_util::future::join_all;
use host::messages::run_reply::End;
use host::messages::run_request::Program;
use host::messages::service_request::Action;
use host::messages::{RunReply, file};
use host::{File, HostError, Locked};
use planner::load_balancer::{Desired, Engine, Files, Keepalived, Predecessor, Process, Step};
use planner::name::Name;

use self::backends::{add_backends, drain_backends, drop_backends, ready_backends};
use self::start::{act, clean_up, install, replace, service, stop};
use super::Balancer;
use super::checks::confinement;
use super::checks::conflicts::ADDRESS_PROBE_TIME;
use super::layout::HostLayout;
use super::observe::HostObservation;
use crate::drivers::agent_service::remove_program;
use crate::drivers::batch::{all_ok, put_all};
use crate::drivers::launches;
use crate::drivers::load_balancer::observe::launch::RELOAD_IS_DUE;
use crate::drivers::services::{UNITS, put_stamp, write_unit};
use crate::drivers::{
    Act, record_name, remove_own_files, remove_service, run_service, write_record,
};
use crate::engine::{FleetKey, most_severe};

/// The number of log lines to quote when a proxy does not become ready.
const LOG_LINES: u32 = 8;

/// `SIGTERM`. In an SSH session, keepalived ends its configuration test with this signal even if the file is valid.
const SIGTERM: i32 = 15;

impl Balancer<'_> {
    pub(super) async fn perform_step(&mut self, step: &Step) -> Result<(), HostError> {
        match step {
            Step::Listen { hosts, .. } => self.listen(hosts).await,
            Step::Confirm { hosts, .. } => {
                self.after = Some(self.conflicts(hosts, ADDRESS_PROBE_TIME).await?);
                Ok(())
            }
            Step::TakeOwnership { hosts } => self.record(hosts, false).await,
            Step::Record { hosts } => self.record(hosts, true).await,
            Step::Install { hosts } => {
                let observations = &self.observations;
                let installed = async |key: FleetKey, host: Locked| match observations.get(&key) {
                    Some(it) => install(&host, &it.packages, it.has_nginx).await,
                    None => Ok(()),
                };
                most_severe(self.fleet.some(&keys(hosts), installed).await).map(drop)
            }
            Step::Write { host } => {
                self.tried.remove(host);
                self.on(host, async |it| write(&it).await).await
            }
            Step::Start { host, engine } => self.run(host, *engine, Action::Start).await,
            Step::Restart { host, engine, .. } => self.run(host, *engine, Action::Restart).await,
            Step::Reload { host, engine, .. } => self.run(host, *engine, Action::Reload).await,
            Step::Replace { host, engine } => {
                self.attempt(host, async |it| replace(&it, *engine).await).await
            }
            Step::CleanUp { host, engine } => {
                self.on(host, async |it| clean_up(&it, *engine).await).await
            }
            Step::AddBackends { host, names } => {
                self.on(host, async |it| add_backends(&it, names).await).await
            }
            Step::DropBackends { host, names } => {
                self.on(host, async |it| drop_backends(&it, names).await).await
            }
            Step::ReadyBackends { host, names } => {
                self.on(host, async |it| ready_backends(&it, names).await).await
            }
            Step::DrainBackends { host, names } => {
                self.on(host, async |it| drain_backends(&it, names).await).await
            }
            Step::Rollback { host } => self.roll_back(host).await,
            Step::SaveLastGood { host } => {
                self.on(host, async |it| save_last_good(&it).await).await
            }
            Step::StartKeepalived { host } => {
                self.on(host, async |it| run_keepalived(&it, Act::Start).await).await
            }
            Step::ReloadKeepalived { host } => {
                self.on(host, async |it| run_keepalived(&it, Act::Reload).await).await
            }
            Step::StopKeepalived { host } => self.on(host, stop_keepalived).await,
            Step::StopFormerKeepalived { host } => {
                self.on(&FleetKey::former(host), stop_keepalived).await
            }
            Step::RemoveKeepalived { host } => {
                let remove_keepalived = async |it: LockedNode| {
                    remove_service(&it.host, &it.layout.keepalived_unit()).await?;
                    if it.observation.has_hook {
                        remove_service(&it.host, &it.layout.hook_unit()).await?;
                    }
                    it.host.remove(&it.layout.files().peers(), false).await?;
                    it.host.remove(&it.layout.files().vrrp(), false).await.map(drop)
                };
                self.on(host, remove_keepalived).await
            }
            Step::Decommission { host } => {
                self.clean(&BTreeSet::from([FleetKey::former(host)])).await
            }
            Step::Destroy { hosts } => {
                let former = hosts.iter().map(FleetKey::former);
                let all = hosts.iter().map(FleetKey::current).chain(former);
                // Leave hosts alone that this resource does not own.
                let is_ours = |key: &FleetKey| {
                    self.observations.get(key).is_some_and(|it| it.facts.is_ours())
                };
                let ours = all.filter(is_ours).collect();
                self.clean(&ours).await
            }
        }
    }

    /// Runs `work` on the host with this fleet key.
    async fn on<A>(
        &mut self,
        key: &(impl ToString + Sync),
        work: impl Fn(LockedNode) -> A + Sync,
    ) -> Result<(), HostError>
    where
        A: Future<Output = Result<(), HostError>> + Send,
    {
        let fleet_key = key.to_string();
        let Some(observation) = self.observations.get(&fleet_key).cloned() else { return Ok(()) };
        let (layout, desired) = (self.layouts[&fleet_key].clone(), self.run_config.desired.clone());
        let done = self.fleet.one(&fleet_key, async |_, host| {
            let (layout, observation, desired) =
                (layout.clone(), observation.clone(), desired.clone());
            work(LockedNode { host, layout, observation, desired }).await
        });
        done.await.map(drop)
    }

    async fn run(&mut self, key: &Name, engine: Engine, action: Action) -> Result<(), HostError> {
        self.attempt(key, async |it| act(&it, engine, action).await).await
    }

    /// Runs `work` and marks the node as tried. The next observation shows whether it helped. If the service failed, the planner rolls
    /// back.
    ///
    /// A call that was interrupted does not count as tried, because the open-file limit may not have been recorded.
    async fn attempt<A>(
        &mut self,
        key: &Name,
        work: impl Fn(LockedNode) -> A + Sync,
    ) -> Result<(), HostError>
    where
        A: Future<Output = Result<(), HostError>> + Send,
    {
        self.on(key, work).await?;
        self.tried.insert(key.clone());
        Ok(())
    }

    async fn roll_back(&mut self, key: &Name) -> Result<(), HostError> {
        let own = key.to_string();
        let unit = self.layouts.get(&own).map(HostLayout::proxy_unit).unwrap_or_default();
        let logs = async |_, host: Locked| host.logs(&unit, LOG_LINES).await;
        let printed = self.fleet.one(&own, logs).await.ok().flatten().unwrap_or_default();
        let printed = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        // Record the failure first, so that this configuration is not tried again even if the rollback fails.
        self.failed.insert(key.clone(), printed);
        let back = async |it: LockedNode| {
            let (engine, host) = (it.layout.engine(), &it.host);
            let copy = host.read(&it.layout.files().good(engine), 0).await?;
            if copy.file.is_none_or(|it| it.kind() != file::Kind::Regular) {
                // There is no saved copy, so either the other engine served before or nothing did.
                if it.observation.facts.predecessor == Predecessor::Absent {
                    return Ok(());
                }
                stop(&it, engine).await?;
                return service(&it, engine.other(), Action::Start).await;
            }
            let config =
                File { content: copy.content.to_vec(), ..it.observation.wanted.config.clone() };
            host.put(config).await?;
            let is_alive =
                !matches!(it.observation.facts.proxy, Process::Absent | Process::Stopped);
            let action = if is_alive { Action::Reload } else { Action::Start };
            service(&it, engine, action).await
        };
        self.on(key, back).await
    }

    async fn record(&mut self, hosts: &[Name], is_complete: bool) -> Result<(), HostError> {
        let (claim, record) = (&self.run_config.own.claim, self.run_config.own.record(is_complete));
        let written = async |_, host: Locked| write_record(&host, claim, &record).await;
        most_severe(self.fleet.some(&keys(hosts), written).await).map(drop)
    }

    /// Removes the load balancer from these hosts. The record goes last, so that an interrupted run can still identify the owner.
    async fn clean(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let (layouts, claim) = (&self.layouts, &self.run_config.own.claim);
        let observations = &self.observations;
        let done = self.fleet.some(keys, async |key, host| {
            let layout = &layouts[&key];
            remove_service(&host, &layout.keepalived_unit()).await?;
            let found = observations.get(&key);
            // On our own host, a foreign file can only be one of the desired engine's units, so keep those.
            let is_foreign = found.is_some_and(|it| it.facts.foreign.is_some());
            let mut units = if is_foreign { Vec::new() } else { layout.units(layout.engine()) };
            if found.is_some_and(|it| it.facts.predecessor != Predecessor::Absent) {
                units.extend(layout.units(layout.engine().other()));
            }
            units.extend(found.filter(|it| it.has_hook).map(|_| layout.hook_unit()));
            for unit in units {
                remove_service(&host, &unit).await?;
            }
            if let Some(file) = found.and_then(|it| it.wanted.needrestart.as_ref()) {
                host.remove(&file.path, false).await?;
            }
            remove_program(&host, &layout.files().probe()).await?;
            remove_own_files(&host, layout.files().directory(), Files::is_own).await?;
            host.remove_record(&record_name(claim)).await.map(drop)
        });
        most_severe(done.await).map(drop)
    }
}

/// A locked node, with its layout, its last observation and the spec.
pub(super) struct LockedNode {
    pub(super) host: Locked,
    pub(super) layout: HostLayout,
    pub(super) observation: HostObservation,
    pub(super) desired: Desired,
}

impl LockedNode {
    fn failed(&self, call: &str, reason: String) -> HostError {
        HostError::Failed { host: self.host.name().clone(), call: call.to_owned(), reason }
    }
}

pub(super) fn keys(hosts: &[Name]) -> BTreeSet<FleetKey> {
    hosts.iter().map(FleetKey::current).collect()
}

async fn write(it: &LockedNode) -> Result<(), HostError> {
    let (host, wanted) = (&it.host, &it.observation.wanted);
    host.make_directory(it.layout.files().directory(), 0o755, ("", ""), true).await?;
    // Safe to write before the check: the name depends on the content, so no existing configuration is affected.
    if let Some(ca) = &wanted.ca {
        host.put(ca.clone()).await?;
    }
    let (proxy, vrrp) = tokio::join!(check_proxy(it), check_vrrp(it));
    proxy.and(vrrp)?;
    let facts = &it.observation.facts;
    if facts.moves_vrrp && facts.keepalived == Keepalived::Stopped {
        // After a reboot, this node would run VRRP on the new network, where it cannot hear a holder that has not moved yet.
        host.service(Action::Disable, &it.layout.keepalived_unit()).await?;
    }
    let records = it.observation.launched.iter().map(async |(unit, launched)| {
        launches::put(host, unit, &launched.before_write(wanted.launches[unit].clone())).await
    });
    all_ok(join_all(records).await)?;
    for unit in &it.observation.with_edited_config {
        put_stamp(host, unit, RELOAD_IS_DUE).await?;
    }
    // The configuration precedes the units, because it proves to a later run that they are ours.
    for file in [&wanted.config].into_iter().chain(&wanted.vrrp) {
        host.put(file.clone()).await?;
    }
    host.make_shared_directory(UNITS).await?;
    let (units, services, needrestart) = tokio::join!(
        join_all(wanted.units.iter().map(|unit| write_unit(host, unit.clone()))),
        join_all(wanted.services().map(|service| service.write(host))),
        put_all(host, wanted.needrestart.iter().cloned().collect())
    );
    all_ok(units).and(all_ok(services)).and(needrestart)?;
    if let Some(peers) = &wanted.peers {
        if peers.key.is_empty() {
            return Err(it.failed(
                "generate the key of the monitors",
                "this machine has no source of random numbers".to_owned(),
            ));
        }
        host.put(peers::file(peers, it.layout.files())).await?;
    }
    if it.observation.is_monitor_outdated {
        wanted.monitor.start(host).await?;
    }
    Ok(())
}

async fn check_proxy(it: &LockedNode) -> Result<(), HostError> {
    let wanted = &it.observation.wanted;
    let engine = it.layout.engine();
    let program_path = it.layout.program_files().proxy(engine);
    match engine {
        Engine::Haproxy => {
            if !it.observation.facts.serves()
                && let Some(advice) = confinement::selinux_advice(&it.host).await
            {
                return Err(it.failed("set up HAProxy", advice.to_owned()));
            }
            check(it, &wanted.config, &program_path, Program::Haproxy, &["-c", "-f"]).await
        }
        Engine::Nginx => {
            let content = checkable(&wanted.proxy.text).into_bytes();
            let config = File { content, ..wanted.config.clone() };
            check(it, &config, &program_path, Program::Nginx, &["-t", "-c"]).await
        }
    }
}

/// Installs the agent, and validates the configuration of keepalived unless keepalived already runs with it.
async fn check_vrrp(it: &LockedNode) -> Result<(), HostError> {
    let wanted = &it.observation.wanted;
    // keepalived 2.2.8 and newer reject a file that names a missing script.
    it.host.install_agent(&wanted.monitor.program).await?;
    if it.observation.facts.keepalived == (Keepalived::Running { is_current: true }) {
        return Ok(());
    }
    let Some(config) = &wanted.vrrp else { return Ok(()) };
    check(it, config, &it.layout.program_files().vrrp(), Program::Keepalived, &["-t", "-f"]).await
}

/// Validates a configuration with the program's own check, using a temporary file next to the live one.
async fn check(
    it: &LockedNode,
    wanted: &File,
    program_path: &str,
    program: Program,
    flags: &[&str],
) -> Result<(), HostError> {
    let host = &it.host;
    let path = format!("{}.new", wanted.path);
    host.put(File { path: path.clone(), ..wanted.clone() }).await?;
    let program_path = format!("{program_path}.new");
    let arguments: Vec<_> = flags.iter().copied().chain([program_path.as_str()]).collect();
    let reply = host.run(program, "", &arguments).await;
    host.remove(&path, false).await?;
    let reply = reply?;
    if check_passed(&reply) {
        return Ok(());
    }
    let printed = String::from_utf8_lossy(&reply.stderr);
    let mut printed: String = printed.trim().chars().take(2000).collect();
    if program == Program::Haproxy
        && let Some(advice) = confinement::apparmor_advice(host, it.layout.files(), &printed).await
    {
        printed = format!("{printed}\n\n{advice}");
    }
    let name = program.as_str_name().to_lowercase();
    Err(it.failed(
        &format!("validate the new {name} configuration (the active one is unchanged)"),
        printed,
    ))
}

/// Returns true if the configuration check succeeded. Termination by `SIGTERM` counts as success if nothing was written to stderr.
fn check_passed(reply: &RunReply) -> bool {
    let is_stderr_empty = reply.stderr.trim_ascii().is_empty();
    match reply.end {
        Some(End::Status(status)) => status == 0 || status == 128 + SIGTERM && is_stderr_empty,
        Some(End::Signal(signal)) => signal == SIGTERM && is_stderr_empty,
        None => false,
    }
}

async fn save_last_good(it: &LockedNode) -> Result<(), HostError> {
    let path = it.layout.files().good(it.layout.engine());
    it.host.put(File { path, ..it.observation.wanted.config.clone() }).await.map(drop)
}

async fn run_keepalived(it: &LockedNode, act: Act) -> Result<(), HostError> {
    let (wanted, hook) = (&it.observation.wanted, it.layout.hook_unit());
    if let Some(service) = &wanted.hook {
        service.start(&it.host).await?;
    } else if it.observation.has_hook {
        remove_service(&it.host, &hook).await?;
    }
    let unit = it.layout.keepalived_unit();
    // A reload keeps the command line.
    let deviates = it.observation.launched.get(&unit).is_some_and(|it| it.deviation().is_some());
    let act = if deviates { Act::Restart } else { act };
    run_service(&it.host, &unit, act, &wanted.stamp()).await?;
    if act == Act::Reload { Ok(()) } else { launches::note_start(&it.host, &unit).await }
}

async fn stop_keepalived(node: LockedNode) -> Result<(), HostError> {
    let unit = node.layout.keepalived_unit();
    node.host.service(Action::Stop, &unit).await?;
    node.host.service(Action::Disable, &unit).await.map(drop)
}
