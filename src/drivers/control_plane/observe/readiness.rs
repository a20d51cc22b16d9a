//! Readiness probes of the components and lookup of the leaders. All requests are forwarded by the agent of the component's host.
#![expect(clippy::disallowed_methods, reason = "waits for components by the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use clients::kubernetes::{Api, CallError, Credentials, holder_host};
use host::{Host, HostError};
use planner::control_plane::{CaKind, Cidr, Component, Desired, Facts, Leader, Leaders};
use planner::host::Unit;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Reported, refuses_writes};
use super::running::{flag, socket};
use crate::drivers::control_plane::access::PROVIDER;
use crate::drivers::control_plane::{ControlPlane, HostLayout, HostObservation};
use crate::drivers::kubernetes_client::Server;
use crate::drivers::signing::ClientKey;
use crate::engine::{FleetKey, poll_until};

/// The time after which an unready component counts as stuck. An API server needs 3 s, or more if all start at once on few CPUs.
const STUCK_AFTER: Duration = Duration::from_mins(1);
/// The age until which an unready API server that keeps running counts as starting, as in kubeadm. Since Kubernetes 1.36 it waits for
/// up to a minute for its caches.
const START_LIMIT: Duration = Duration::from_mins(4);
/// The maximum time that one observation waits for a component. A component that has not answered by then counts as not ready.
pub(super) const OBSERVATION_LIMIT: Duration = Duration::from_secs(4);
/// The interval between two probes of a starting component.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The lifetime of the provider's client certificate. Longer than any run.
const LIFETIME: Duration = Duration::from_hours(24);

/// A host's key in the fleet, and a component on that host.
type At = (FleetKey, Component);

/// The results of the latest round of probes, and the history from earlier rounds.
#[derive(Debug, Default)]
pub(crate) struct Round {
    serves: BTreeSet<At>,
    /// The time at which each component was first seen unready since it was last ready or the provider started it. A new process does
    /// not reset the time, because a crash loop is as unavailable as a hang.
    since: BTreeMap<At, Instant>,
    stuck: BTreeSet<At>,
    /// Controller managers and schedulers whose API server this run has restarted. They exit whenever that costs them their lease.
    lost_server: BTreeSet<At>,
    pub(crate) has_admins: Option<bool>,
    holders: Option<[Option<String>; 2]>,
    /// The hosts whose API servers have outdated settings, and refuse writes.
    pub(crate) refusing: BTreeSet<FleetKey>,
    /// The time since which a lease has been vacant.
    pub(super) vacant_since: Option<Instant>,
    /// The time at which the cause of a vacant lease was last looked for.
    pub(super) cause_sought: Option<Instant>,
    /// True if a request for the leases has timed out, and no later one has succeeded.
    pub(crate) is_report_overdue: bool,
    /// True if the planner had to wait after the last round.
    pub(crate) planner_waits: bool,
}

impl ControlPlane<'_> {
    /// Probes every running component.
    pub(crate) async fn probe_components(&mut self) -> Result<(), HostError> {
        let runs = |observation: &HostObservation| {
            observation
                .facts
                .which(|it| it.unit == Unit::Starting)
                .into_iter()
                .collect::<BTreeSet<_>>()
        };
        let alive: BTreeMap<FleetKey, BTreeSet<Component>> =
            self.observations.iter().map(|(key, it)| (key.clone(), runs(it))).collect();
        let is_any = |it: &BTreeSet<Component>| it.contains(&Component::ApiServer);
        if self.credentials.is_none() && alive.values().any(is_any) {
            self.credentials = self.issue_provider_credentials().await?;
        }
        // This may take long, so it comes before the probes, whose results must be fresh.
        let needs_report = self.round.planner_waits && self.round.lacks_report();
        let awaited = if needs_report { self.await_report().await } else { None };
        let (layouts, observations, credentials) =
            (&self.layouts, &self.observations, &self.credentials);
        let desired = &self.run_config.desired;
        let keys = alive.iter().filter(|it| !it.1.is_empty()).map(|it| it.0.clone()).collect();
        let asked = self.fleet.some(&keys, async |key, host| {
            let (layout, alive) = (&layouts[&key], &alive[&key]);
            let socket = |it| observations[&key].socket(layout, desired, it);
            // Keep polling, so that a component is noticed as soon as it is ready and not only in the next observation.
            let server = async {
                let credentials = credentials.as_ref().filter(|_| is_any(alive))?;
                let server = Server::new(desired, socket(Component::ApiServer));
                let ready = timeout(OBSERVATION_LIMIT, until_ready(&host, server, credentials));
                let api = ready.await.ok()?;
                let part = observations[&key].facts.part(Component::ApiServer);
                let is_outdated = part.running.iter().chain(&part.on_disk).any(|it| !it.is_current);
                let refuses = async { is_outdated && refuses_writes(&api).await };
                let (reported, refuses) =
                    tokio::join!(timeout(OBSERVATION_LIMIT, Reported::read(&api)), refuses);
                Some((reported.unwrap_or_default(), refuses))
            };
            let healthy = async |it: Component| {
                alive.contains(&it)
                    && timeout(OBSERVATION_LIMIT, becomes_healthy(&host, socket(it))).await.is_ok()
            };
            Ok(tokio::join!(
                server,
                healthy(Component::ControllerManager),
                healthy(Component::Scheduler)
            ))
        });
        let (mut serves, mut reported) = (BTreeSet::new(), Vec::new());
        let mut refusing = BTreeSet::new();
        for (key, answer) in asked.await {
            let Ok((ready, manager, scheduler)) = answer else { continue };
            let [server_at, manager_at, scheduler_at] =
                [Component::ApiServer, Component::ControllerManager, Component::Scheduler]
                    .map(|it| (key.clone(), it));
            serves.extend(manager.then_some(manager_at));
            serves.extend(scheduler.then_some(scheduler_at));
            if let Some((it, refuses)) = ready {
                refusing.extend(refuses.then_some(key));
                serves.insert(server_at);
                reported.push(it);
            }
        }
        if !reported.is_empty() {
            reported.extend(awaited);
        }
        self.round.refusing = refusing;
        self.round.conclude(&alive, serves, &reported);
        self.round.note_report(needs_report);
        let has_slow_server = self.round.stuck.iter().any(|(_, it)| *it == Component::ApiServer);
        if has_slow_server && Box::pin(self.find_undecryptable()).await.is_none() {
            for (key, observation) in observations {
                self.round.wait_for_young_server(key, observation.server_age);
            }
        }
        // An API server that knows none of etcd's members cannot become ready.
        let is_cut_off = |key: &FleetKey| {
            let list = observations[key].etcd_servers();
            list.is_some_and(|all| !all.iter().any(|it| desired.etcd.endpoints.contains(it)))
        };
        self.round.give_up_on(|(key, it)| {
            observations[key].looping.contains(it) || *it == Component::ApiServer && is_cut_off(key)
        });
        Ok(())
    }

    /// Issues client credentials for the provider. The private key never leaves this process. Returns `None` if no node has the CA yet.
    async fn issue_provider_credentials(&mut self) -> Result<Option<Credentials>, HostError> {
        let Some((key, observation)) = self.observations.iter().find(|(_, it)| it.signs()) else {
            return Ok(None);
        };
        let (layout, ca) = (&self.layouts[key], observation.ca().unwrap_or_default());
        let failed = |reason: String| HostError::Failed {
            host: layout.host.clone(),
            call: "issue a client certificate for the provider".to_owned(),
            reason,
        };
        let own = ClientKey::new().map_err(failed)?;
        let request = own.request(&layout.ca(CaKind::Cluster), PROVIDER, LIFETIME);
        let made = self.fleet.one(key, async |_, host| host.sign(request.clone()).await);
        let certificate = made.await?.unwrap_or_default();
        Credentials::new(&ca, &certificate, &own.key())
            .map(Some)
            .map_err(|it| failed(it.to_string()))
    }

    /// Maps the lease holders to nodes. Returns `None` if the leases could not be read.
    pub(crate) fn leaders(&self) -> Option<Leaders> {
        let [manager, scheduler] = self.round.holders.as_ref()?;
        let leader = |holder: &Option<String>| match holder {
            None => Leader::Vacant,
            Some(holder) => leader(holder, &self.layouts, &self.observations),
        };
        Some(Leaders { controller_manager: leader(manager), scheduler: leader(scheduler) })
    }
}

/// Returns the node whose hostname matches a lease holder. Local hosts share one hostname, so they yield `Leader::Other`.
fn leader(
    holder: &str,
    layouts: &BTreeMap<FleetKey, HostLayout>,
    observations: &BTreeMap<FleetKey, HostObservation>,
) -> Leader {
    let host = holder_host(holder);
    let called = |former: bool| {
        let hosts = observations.iter().filter(move |(key, _)| key.is_former() == former);
        hosts.filter(|(_, it)| it.hostname == host).collect::<Vec<_>>()
    };
    let name =
        |key: &FleetKey| layouts.get(key).map_or(Leader::Other, |it| Leader::Node(it.name.clone()));
    match (called(false).as_slice(), called(true).as_slice()) {
        ([(key, _)], _) | ([], [(key, _)]) => name(key),
        _ => Leader::Other,
    }
}

impl Server {
    /// Verifies the server by the IP of the `kubernetes` service. Every server's certificate has it, even while the node's address
    /// changes.
    pub(crate) fn new(desired: &Desired, at: SocketAddr) -> Self {
        let service = desired.service_cidrs.first().map(|it| it.second());
        Self { at, identity: service.unwrap_or(at.ip()) }
    }

    /// Returns the server that has these arguments.
    pub(crate) fn started_with(arguments: &[String]) -> Option<Self> {
        let at = socket(arguments)?;
        let range = flag(arguments, "--service-cluster-ip-range=")?.split(',').next()?;
        Some(Self { at, identity: range.parse::<Cidr>().ok()?.second() })
    }
}

/// Polls an API server until it is ready, and returns the connection. Only its health endpoint decides that, because a busy server
/// throttles all other requests.
async fn until_ready(host: &Host, server: Server, credentials: &Credentials) -> Api {
    loop {
        match open_if_ready(host, server, credentials).await {
            Some(api) => return api,
            None => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Connects to an API server. Returns `None` if it is not ready or does not answer.
pub(crate) async fn open_if_ready(
    host: &Host,
    server: Server,
    credentials: &Credentials,
) -> Option<Api> {
    let api = server.open(host, credentials).await?.ok()?;
    api.is_ready().await.ok()?.then_some(api)
}

/// Returns true if an API server becomes ready before it counts as stuck.
pub(crate) async fn becomes_ready(host: &Host, server: Server, credentials: &Credentials) -> bool {
    timeout(START_LIMIT, until_ready(host, server, credentials)).await.is_ok()
}

/// Returns true if an API server is ready now.
pub(crate) async fn is_ready(host: &Host, server: Server, credentials: &Credentials) -> bool {
    timeout(OBSERVATION_LIMIT, open_if_ready(host, server, credentials))
        .await
        .is_ok_and(|it| it.is_some())
}

/// Polls a controller manager or scheduler until it is healthy.
async fn becomes_healthy(host: &Host, at: SocketAddr) {
    poll_until(POLL_INTERVAL, || is_controller_healthy(host, at)).await;
}

/// Returns true if an API server can no longer complete requests: it does not respond, or it cannot read from etcd.
pub(crate) async fn hangs(host: &Host, server: Server, credentials: &Credentials) -> bool {
    let read = async {
        let failed = match server.open(host, credentials).await {
            None => return true,
            Some(Ok(api)) => api.failed_checks("/livez").await,
            Some(Err(error)) => Err(error),
        };
        match failed {
            Ok(checks) => checks.is_some_and(|all| all.iter().any(|it| it == "etcd")),
            Err(CallError::Late(_)) => true,
            // A server that fails the TLS handshake may still serve its existing connections.
            Err(_) => false,
        }
    };
    timeout(OBSERVATION_LIMIT, read).await.unwrap_or(true)
}

async fn is_controller_healthy(host: &Host, at: SocketAddr) -> bool {
    let Ok(stream) = host.forward(&at.to_string()).await else { return false };
    let Ok(api) = Api::open_anonymous(stream, at.ip()).await else { return false };
    api.failed_checks("/healthz").await.is_ok_and(|it| it.is_none())
}

impl Round {
    fn conclude(
        &mut self,
        alive: &BTreeMap<FleetKey, BTreeSet<Component>>,
        serves: BTreeSet<At>,
        reported: &[Reported],
    ) {
        let now = Instant::now();
        self.serves = serves;
        let mut since = BTreeMap::new();
        for (key, components) in alive {
            let first = (key.clone(), Component::ApiServer);
            for component in components {
                let at = (key.clone(), *component);
                // The controller manager and scheduler cannot be healthy while their API server is not ready.
                let is_excused = at != first && !self.serves.contains(&first);
                if !is_excused && !self.serves.contains(&at) {
                    let when = self.since.get(&at).copied().unwrap_or(now);
                    since.insert(at, when);
                }
            }
        }
        self.since = since;
        let stuck = self.since.iter().filter(|(_, it)| STUCK_AFTER <= it.elapsed());
        self.stuck = stuck.map(|(at, _)| at.clone()).collect();
        // An API server with wrong settings may deny what the others grant.
        self.has_admins = reported.iter().filter_map(|it| it.has_admins).max();
        self.holders = reported.iter().find_map(|it| it.holders.clone());
        let is_vacant = self.holders.iter().flatten().any(Option::is_none);
        self.vacant_since = if is_vacant { self.vacant_since.or(Some(now)) } else { None };
    }

    /// Returns true if an API server was ready in the last round, but none reported the leases and the bindings in time.
    fn lacks_report(&self) -> bool {
        let is_served = self.serves.iter().any(|(_, it)| *it == Component::ApiServer);
        is_served && (self.holders.is_none() || self.has_admins.is_none())
    }

    /// Updates `is_report_overdue`. `has_waited` is true if this round gave the API servers extra time to report the leases.
    fn note_report(&mut self, has_waited: bool) {
        if self.holders.is_some() {
            self.is_report_overdue = false;
        } else if has_waited && self.lacks_report() {
            tracing::warn!(
                "the API servers throttle requests, so restarts go on without regard to the leaders"
            );
            self.is_report_overdue = true;
        }
    }

    /// Gives more time to an API server that has kept running since its start. `age` is that of its process.
    fn wait_for_young_server(&mut self, key: &FleetKey, age: Duration) {
        let at = (key.clone(), Component::ApiServer);
        let unready = self.since.get(&at).map(Instant::elapsed).unwrap_or_default();
        // The age is in whole seconds, and from before the probes.
        let has_kept_running = unready < age + 3 * OBSERVATION_LIMIT;
        if has_kept_running && age < START_LIMIT {
            self.stuck.remove(&at);
        }
    }

    /// Returns true if both leases had a holder in the last round.
    pub(super) fn has_leaders(&self) -> bool {
        self.holders.as_ref().is_some_and(|all| all.iter().all(Option::is_some))
    }

    /// Marks the components that keep exiting or cannot become ready as stuck at once, unless a restart of their API server explains the exits.
    fn give_up_on(&mut self, is_looping: impl Fn(&At) -> bool) {
        let looping =
            self.since.keys().filter(|it| is_looping(it) && !self.lost_server.contains(it));
        self.stuck.extend(looping.cloned());
    }

    /// Returns true if a component has been unready for longer than it needs to start, or keeps exiting.
    pub(crate) fn is_stuck(&self, key: &FleetKey, component: Component) -> bool {
        self.stuck.contains(&(key.to_owned(), component))
    }

    /// Resets the startup timers of components that were just started.
    pub(crate) fn started(&mut self, keys: &BTreeSet<FleetKey>, components: &[Component]) {
        self.since.retain(|(key, it), _| !(keys.contains(key) && components.contains(it)));
        self.stuck.retain(|(key, it)| !(keys.contains(key) && components.contains(it)));
        for key in keys.iter().filter(|_| components.contains(&Component::ApiServer)) {
            let controllers = [Component::ControllerManager, Component::Scheduler];
            self.lost_server.extend(controllers.map(|it| (key.clone(), it)));
        }
    }

    /// Changes the starting units in a host's facts to running or stuck, according to the probes.
    pub(crate) fn judge(&self, key: &FleetKey, facts: &mut Facts) {
        for component in Component::ALL.iter().copied() {
            let (at, part) = ((key.to_owned(), component), facts.part_mut(component));
            if part.unit != Unit::Starting {
                continue;
            }
            if self.serves.contains(&at) {
                part.unit = Unit::Running;
            } else if self.stuck.contains(&at) {
                part.unit = Unit::Stuck;
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test lets time pass")]
mod tests {
    use super::*;

    const SERVER: Component = Component::ApiServer;
    const MANAGER: Component = Component::ControllerManager;

    fn unit(round: &Round, component: Component) -> Unit {
        let part = planner::control_plane::Part {
            unit: Unit::Starting,
            ..planner::control_plane::Part::ABSENT
        };
        let mut facts = Facts::new(planner::host::MachineId("m".to_owned()));
        facts.parts = [part; 3];
        round.judge(&"a".into(), &mut facts);
        facts.part(component).unit
    }

    /// systemd restarts the server after each crash, so observations keep finding a new process.
    #[tokio::test(start_paused = true)]
    async fn detects_server_that_never_serves() {
        let mut round = Round::default();
        let both = BTreeSet::from([SERVER, MANAGER]);
        let alive = BTreeMap::from([(FleetKey::from("a"), both)]);
        let observe = |round: &mut Round, serves: &[Component]| {
            let serves = serves.iter().map(|it| (FleetKey::from("a"), *it)).collect();
            round.conclude(&alive, serves, &[]);
            (unit(round, SERVER), unit(round, MANAGER))
        };
        assert_eq!(observe(&mut round, &[]), (Unit::Starting, Unit::Starting));
        tokio::time::advance(STUCK_AFTER).await;
        // The controller manager is not marked as stuck while its API server is down.
        assert_eq!(observe(&mut round, &[]), (Unit::Stuck, Unit::Starting));
        round.started(&BTreeSet::from([FleetKey::from("a")]), &[SERVER]);
        assert_eq!(observe(&mut round, &[]), (Unit::Starting, Unit::Starting));
        tokio::time::advance(STUCK_AFTER / 2).await;
        assert_eq!(observe(&mut round, &[SERVER]), (Unit::Running, Unit::Starting));
        tokio::time::advance(STUCK_AFTER).await;
        assert_eq!(observe(&mut round, &[SERVER]), (Unit::Running, Unit::Stuck));
        assert_eq!(observe(&mut round, &[SERVER, MANAGER]), (Unit::Running, Unit::Running));
        // The server becomes unready again, and gets a new startup period.
        assert_eq!(observe(&mut round, &[]), (Unit::Starting, Unit::Starting));
    }

    #[tokio::test(start_paused = true)]
    async fn gives_four_minutes_to_server_that_keeps_running() {
        let key = FleetKey::from("a");
        let alive = BTreeMap::from([(key.clone(), BTreeSet::from([SERVER]))]);
        // The seconds for which the server has been unready, and the age of its process.
        let cases = [
            (70, 71, Unit::Starting),
            (230, 228, Unit::Starting),
            (241, 241, Unit::Stuck),
            (70, 20, Unit::Stuck),
            (70, 3600, Unit::Stuck),
        ];
        for (unready, age, expected) in cases {
            let mut round = Round::default();
            round.conclude(&alive, BTreeSet::new(), &[]);
            tokio::time::advance(Duration::from_secs(unready)).await;
            round.conclude(&alive, BTreeSet::new(), &[]);
            round.wait_for_young_server(&key, Duration::from_secs(age));
            assert_eq!(unit(&round, SERVER), expected, "{unready} {age}");
        }
    }

    #[test]
    fn gives_time_to_controller_that_exited_for_its_api_server() {
        let key = FleetKey::from("a");
        let alive = BTreeMap::from([(key.clone(), BTreeSet::from([SERVER, MANAGER]))]);
        for (restarted, expected) in [(SERVER, Unit::Starting), (MANAGER, Unit::Stuck)] {
            let mut round = Round::default();
            round.started(&BTreeSet::from([key.clone()]), &[restarted]);
            round.conclude(&alive, BTreeSet::from([(key.clone(), SERVER)]), &[]);
            round.give_up_on(|_| true);
            assert_eq!(unit(&round, MANAGER), expected);
        }
    }
}
