//! Whether components serve, by their own word, and who leads: each is asked through the agent of its host.
#![expect(clippy::disallowed_methods, reason = "waits for components by the clock")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clients::kubernetes::{Api, Binding, CallError, Credentials};
use host::{Host, HostError};
use planner::host::Unit;
use planner::kubernetes::{CaKind, Component, Desired, Facts, KUBELET_CLIENT, Leader, Leaders};
use tokio::time::{Instant, sleep, timeout};

use super::access::{ADMINISTRATORS, Access, PROVIDER, credentials};
use super::{ControlPlane, HostLayout, HostObservation};
use crate::actions::is_former;
use crate::actions::signing::ClientKey;
use crate::engine::Fleet;

/// An API server is ready three seconds after its start, and later where all of them start at once on few processors.
const STUCK: Duration = Duration::from_mins(1);
/// For an observation, in which a component that does not answer is one that does not serve.
const OBSERVATION_LIMIT: Duration = Duration::from_secs(4);
/// Between two questions to a component that becomes ready.
const PAUSE: Duration = Duration::from_millis(100);
/// Longer than any run.
const LIFETIME: Duration = Duration::from_hours(24);

/// A component of a host, by its key in the fleet.
type At = (String, Component);

/// What one round of questions brought, and what was noticed in those before.
#[derive(Debug, Default)]
pub(super) struct Round {
    serves: BTreeSet<At>,
    /// When it was first seen not to serve, since it last served or was started by us. The process does not matter: one that
    /// dies and is started again and again serves as little as one that hangs.
    since: BTreeMap<At, Instant>,
    stuck: BTreeSet<At>,
    /// Controller managers and schedulers whose API server this run has restarted. They exit whenever that costs them their lease.
    lost_server: BTreeSet<At>,
    pub(super) has_admins: Option<bool>,
    holders: Option<[Option<String>; 2]>,
}

/// What an API server that is ready reports of the whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Reported {
    has_admins: Option<bool>,
    /// Of the leases of the controller managers and the schedulers.
    holders: Option<[Option<String>; 2]>,
}

/// Who holds the two leases. None: it is not known.
pub(super) async fn holders(api: &Api) -> Option<[Option<String>; 2]> {
    let lease = async |component: Component| {
        let lease = api.lease(component.program()).await.ok()?;
        Some(lease.map(|it| it.holder))
    };
    let (manager, scheduler) =
        tokio::join!(lease(Component::ControllerManager), lease(Component::Scheduler));
    Some([manager?, scheduler?])
}

impl ControlPlane<'_> {
    /// Asks every component that runs.
    pub(super) async fn ask_components(&mut self) -> Result<(), HostError> {
        let runs = |observation: &HostObservation| {
            observation
                .facts
                .which(|it| it.unit == Unit::Starting)
                .into_iter()
                .collect::<BTreeSet<_>>()
        };
        let alive: BTreeMap<String, BTreeSet<Component>> =
            self.observations.iter().map(|(key, it)| (key.clone(), runs(it))).collect();
        let is_any = |it: &BTreeSet<Component>| it.contains(&Component::ApiServer);
        if self.credentials.is_none() && alive.values().any(is_any) {
            self.credentials = self.sign_for_us().await?;
        }
        let (layouts, observations, credentials) =
            (&self.layouts, &self.observations, &self.credentials);
        let desired = &self.run_config.desired;
        let keys = alive.iter().filter(|it| !it.1.is_empty()).map(|it| it.0.clone()).collect();
        let asked = self.fleet.some(&keys, async |key, host| {
            let (layout, alive) = (&layouts[&key], &alive[&key]);
            let socket = |it| observations[&key].socket(layout, desired, it);
            // One that becomes ready is seen when it does, and not at some later observation.
            let server = async {
                let credentials = credentials.as_ref().filter(|_| is_any(alive))?;
                let server = Server::new(desired, socket(Component::ApiServer));
                timeout(OBSERVATION_LIMIT, reported_by(&host, server, credentials)).await.ok()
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
        for (key, answer) in asked.await {
            let Ok((ready, manager, scheduler)) = answer else { continue };
            let [server_at, manager_at, scheduler_at] =
                [Component::ApiServer, Component::ControllerManager, Component::Scheduler]
                    .map(|it| (key.clone(), it));
            serves.extend(manager.then_some(manager_at));
            serves.extend(scheduler.then_some(scheduler_at));
            if let Some(it) = ready {
                serves.insert(server_at);
                reported.push(it);
            }
        }
        self.round.conclude(&alive, serves, &reported);
        self.round.give_up_on(|(key, it)| observations[key].looping.contains(it));
        Ok(())
    }

    /// A key that never leaves this process, with a certificate of the control plane's CA. None while there is none.
    async fn sign_for_us(&mut self) -> Result<Option<Credentials>, HostError> {
        let Some((key, observation)) = self.observations.iter().find(|(_, it)| it.signs()) else {
            return Ok(None);
        };
        let (layout, ca) = (&self.layouts[key], observation.ca().unwrap_or_default());
        let failed = |reason: String| HostError::Failed {
            host: layout.host.clone(),
            call: "make a certificate for the provider".to_owned(),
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

    /// Who leads, as far as holders can be distinguished.
    pub(super) fn leaders(&self) -> Option<Leaders> {
        let [manager, scheduler] = self.round.holders.as_ref()?;
        let leader = |holder: &Option<String>| match holder {
            None => Leader::Vacant,
            Some(holder) => leader(holder, &self.layouts, &self.observations),
        };
        Some(Leaders { controller_manager: leader(manager), scheduler: leader(scheduler) })
    }
}

/// The node whose host has this name. Local hosts have all the same one.
fn leader(
    holder: &str,
    layouts: &BTreeMap<String, HostLayout>,
    observations: &BTreeMap<String, HostObservation>,
) -> Leader {
    let host = holder.rsplit_once('_').map_or(holder, |(host, _)| host);
    let called = |former: bool| {
        let hosts = observations.iter().filter(move |(key, _)| is_former(key) == former);
        hosts.filter(|(_, it)| it.hostname == host).collect::<Vec<_>>()
    };
    let name =
        |key: &str| layouts.get(key).map_or(Leader::Other, |it| Leader::Node(it.name.clone()));
    match (called(false).as_slice(), called(true).as_slice()) {
        ([(key, _)], _) | ([], [(key, _)]) => name(key),
        _ => Leader::Other,
    }
}

/// An API server on its host.
#[derive(Clone, Copy, Debug)]
pub(super) struct Server {
    at: SocketAddr,
    /// An address that its certificate has.
    identity: IpAddr,
}

impl Server {
    /// That of the service `kubernetes` is in the certificate of each, also while a node gets another address.
    pub(super) fn new(desired: &Desired, at: SocketAddr) -> Self {
        let service = desired.service_cidrs.first().map(|it| it.second());
        Self { at, identity: service.unwrap_or(at.ip()) }
    }

    pub(super) async fn open(
        self,
        host: &Host,
        credentials: &Credentials,
    ) -> Option<Result<Api, CallError>> {
        let stream = host.forward(&self.at.to_string()).await.ok()?;
        Some(Api::open(stream, self.identity, credentials).await)
    }
}

/// Asks an API server until it is ready.
async fn reported_by(host: &Host, server: Server, credentials: &Credentials) -> Reported {
    loop {
        match ask_server(host, server, credentials).await {
            Some(it) => return it,
            None => sleep(PAUSE).await,
        }
    }
}

/// Asks until it is healthy.
async fn becomes_healthy(host: &Host, at: SocketAddr) {
    while !ask_other(host, at).await {
        sleep(PAUSE).await;
    }
}

/// None: it is not ready, or does not answer.
async fn ask_server(host: &Host, server: Server, credentials: &Credentials) -> Option<Reported> {
    let api = server.open(host, credentials).await?.ok()?;
    if !api.is_ready().await.ok()? {
        return None;
    }
    let (missing, holders) = tokio::join!(missing_binding(&api), holders(&api));
    Some(Reported { has_admins: missing.ok().map(|it| it.is_none()), holders })
}

/// Whether an API server finishes no request any more: it sends nothing, or cannot read from etcd.
pub(super) async fn hangs(host: &Host, server: Server, credentials: &Credentials) -> bool {
    let read = async {
        let lease = match server.open(host, credentials).await {
            None => return true,
            Some(Ok(api)) => api.lease(Component::Scheduler.program()).await,
            Some(Err(error)) => Err(error),
        };
        match lease {
            Err(CallError::Status { status, .. }) => status.is_server_error(),
            Err(CallError::Late(_)) => true,
            // One that no client trusts may still serve those who are connected.
            Ok(_) | Err(CallError::Open(_) | CallError::Broken(..)) => false,
        }
    };
    timeout(OBSERVATION_LIMIT, read).await.unwrap_or(true)
}

/// A binding that a creation makes, and an administrator has deleted since.
async fn missing_binding(api: &Api) -> Result<Option<&'static str>, CallError> {
    let of_kubelets = Binding::of_kubelet_client(KUBELET_CLIENT);
    let all =
        [(ADMINISTRATORS, Binding::administrators(ADMINISTRATORS)), (KUBELET_CLIENT, of_kubelets)];
    for (name, binding) in all {
        // Both names are ours, and are names.
        let Ok(binding) = binding else { continue };
        if !api.has(&binding).await? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

async fn ask_other(host: &Host, at: SocketAddr) -> bool {
    let Ok(stream) = host.forward(&at.to_string()).await else { return false };
    let Ok(api) = Api::open_controller(stream, at.ip()).await else { return false };
    api.failed_checks("/healthz").await.is_ok_and(|it| it.is_none())
}

impl Round {
    fn conclude(
        &mut self,
        alive: &BTreeMap<String, BTreeSet<Component>>,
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
                // The others have no server to talk to while their API server is away.
                let is_excused = at != first && !self.serves.contains(&first);
                if !is_excused && !self.serves.contains(&at) {
                    let when = self.since.get(&at).copied().unwrap_or(now);
                    since.insert(at, when);
                }
            }
        }
        self.since = since;
        let stuck = self.since.iter().filter(|(_, it)| STUCK <= it.elapsed());
        self.stuck = stuck.map(|(at, _)| at.clone()).collect();
        self.has_admins = reported.iter().find_map(|it| it.has_admins);
        self.holders = reported.iter().find_map(|it| it.holders.clone());
    }

    /// Marks the components that keep exiting as stuck at once, unless a restart of their API server explains the exits.
    fn give_up_on(&mut self, is_looping: impl Fn(&At) -> bool) {
        let looping =
            self.since.keys().filter(|it| is_looping(it) && !self.lost_server.contains(it));
        self.stuck.extend(looping.cloned());
    }

    /// Whether it has not served for longer than it needs to start.
    pub(super) fn is_stuck(&self, key: &str, component: Component) -> bool {
        self.stuck.contains(&(key.to_owned(), component))
    }

    /// These were started just now.
    pub(super) fn started(&mut self, keys: &BTreeSet<String>, components: &[Component]) {
        self.since.retain(|(key, it), _| !(keys.contains(key) && components.contains(it)));
        self.stuck.retain(|(key, it)| !(keys.contains(key) && components.contains(it)));
        for key in keys.iter().filter(|_| components.contains(&Component::ApiServer)) {
            let controllers = [Component::ControllerManager, Component::Scheduler];
            self.lost_server.extend(controllers.map(|it| (key.clone(), it)));
        }
    }

    /// How the components of a host are, of which processes are there.
    pub(super) fn judge(&self, key: &str, facts: &mut Facts) {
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

const BINDING: &str = "the ClusterRoleBinding ";

/// Asks the first API server that answers for the bindings of the provider. Returns the drift for one that is gone.
pub async fn binding_drift(fleet: &Fleet, access: &Access) -> Option<String> {
    let credentials = &credentials(fleet, access).await?;
    let asked = fleet.first(async |key, host| {
        let missing = async {
            let address = access.nodes.get(&key)?;
            let server = Server { at: *address, identity: address.ip() };
            let api = server.open(&host, credentials).await?.ok()?;
            // An API server that is still starting may refuse an administrator.
            api.is_ready().await.ok().filter(|it| *it)?;
            missing_binding(&api).await.ok()
        };
        timeout(OBSERVATION_LIMIT, missing).await.ok().flatten().ok_or_else(|| {
            let source = "its API server is not ready".into();
            HostError::Unreachable { host: host.name().clone(), source }
        })
    });
    Some(format!("{BINDING}{} is gone", asked.await.ok()??))
}

/// Returns true for the drift of [`binding_drift`].
pub fn is_binding_drift(sentence: &str) -> bool {
    sentence.starts_with(BINDING)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test lets time pass")]
mod tests {
    use super::*;

    const SERVER: Component = Component::ApiServer;
    const MANAGER: Component = Component::ControllerManager;

    fn unit(round: &Round, component: Component) -> Unit {
        let part =
            planner::kubernetes::Part { unit: Unit::Starting, ..planner::kubernetes::Part::ABSENT };
        let mut facts = Facts {
            machine: planner::host::MachineId("m".to_owned()),
            owner: planner::host::Owner::Unowned,
            keys: None,
            is_begun: true,
            installed: BTreeSet::new(),
            parts: [part; 3],
            previous: None,
            certificates: planner::host::Certificates::Good,
            bundle: planner::kubernetes::StoredBundle::Absent,
            rotation: planner::kubernetes::Rotation::default(),
            unmanaged: None,
            stores_plaintext: false,
            had_other_etcd: false,
        };
        round.judge("a", &mut facts);
        facts.part(component).unit
    }

    /// systemd starts it again after each crash, and an observation now and then finds another process.
    #[tokio::test(start_paused = true)]
    async fn detects_server_that_never_serves() {
        let mut round = Round::default();
        let both = BTreeSet::from([SERVER, MANAGER]);
        let alive = BTreeMap::from([("a".to_owned(), both)]);
        let observe = |round: &mut Round, serves: &[Component]| {
            let serves = serves.iter().map(|it| ("a".to_owned(), *it)).collect();
            round.conclude(&alive, serves, &[]);
            (unit(round, SERVER), unit(round, MANAGER))
        };
        assert_eq!(observe(&mut round, &[]), (Unit::Starting, Unit::Starting));
        tokio::time::advance(STUCK).await;
        // Nothing blames the controller manager for what its API server does.
        assert_eq!(observe(&mut round, &[]), (Unit::Stuck, Unit::Starting));
        round.started(&BTreeSet::from(["a".to_owned()]), &[SERVER]);
        assert_eq!(observe(&mut round, &[]), (Unit::Starting, Unit::Starting));
        tokio::time::advance(STUCK / 2).await;
        assert_eq!(observe(&mut round, &[SERVER]), (Unit::Running, Unit::Starting));
        tokio::time::advance(STUCK).await;
        assert_eq!(observe(&mut round, &[SERVER]), (Unit::Running, Unit::Stuck));
        assert_eq!(observe(&mut round, &[SERVER, MANAGER]), (Unit::Running, Unit::Running));
        // It serves no more, and has its time again.
        assert_eq!(observe(&mut round, &[]), (Unit::Starting, Unit::Starting));
    }

    #[test]
    fn gives_time_to_controller_that_exited_for_its_api_server() {
        let key = "a".to_owned();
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
