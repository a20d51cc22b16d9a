//! The connection pool: one connection to each host, shared by all resources for the life of the process.
#![expect(clippy::disallowed_methods, reason = "waits for hosts to start")]

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;

use super::connect::{ConnectError, Connector};
use super::{Host, HostError, HostName, InstallDirectory, ssh};
use crate::opener::Opener;
use crate::retry_delay::{self, Pace, Patience};
use crate::slot::{SLOW_ATTEMPT, Silence, Slot, again};

/// A host to connect to.
#[derive(Clone, Debug)]
pub struct Target {
    /// The name that the user gave the host.
    pub name: HostName,
    /// The means of reaching the host.
    pub transport: Transport,
}

impl Target {
    /// Returns the time to wait for the host when it may be booting.
    pub fn boot_wait(&self) -> Duration {
        match &self.transport {
            Transport::Ssh(target) => target.connection.boot_wait,
            Transport::Local { .. } | Transport::Custom(_) => Duration::ZERO,
        }
    }

    /// Returns the address and port, the directory or the connector of the host. Ignores the login user and resolves no names.
    pub fn location(&self) -> String {
        match &self.transport {
            Transport::Local { root } => {
                root.components().collect::<PathBuf>().display().to_string()
            }
            Transport::Ssh(ssh) => format!("{} port {}", ssh.address, ssh.port),
            Transport::Custom(connector) => format!("custom {}", connector.key()),
        }
    }

    /// Returns true if both targets have the same [location](Self::location).
    pub fn is_same_location(&self, other: &Self) -> bool {
        match (&self.transport, &other.transport) {
            // This case needs no allocation, because each host of a large pool is compared with every other one.
            (Transport::Ssh(it), Transport::Ssh(other)) => {
                it.address == other.address && it.port == other.port
            }
            _ => self.location() == other.location(),
        }
    }

    /// Returns the prefix for paths that are passed to programs on the host: the root directory of a local host, otherwise empty.
    pub fn root(&self) -> &str {
        match &self.transport {
            Transport::Local { root } => root.to_str().unwrap_or_default(),
            Transport::Ssh(_) | Transport::Custom(_) => "",
        }
    }

    /// Returns the path of the binaries directory as seen on the host.
    pub fn binaries(&self) -> String {
        match &self.transport {
            Transport::Ssh(it) => it.install_directory.binaries(),
            Transport::Local { .. } | Transport::Custom(_) => {
                InstallDirectory::default().binaries()
            }
        }
    }
}

/// The means of reaching a host.
#[derive(Clone, Debug)]
pub enum Transport {
    /// A directory on this machine acts as the host.
    Local {
        /// The directory that acts as the host's `/`.
        root: PathBuf,
    },
    /// The host is reached over SSH.
    Ssh(ssh::Target),
    /// The host is reached through a connector that the caller supplies.
    Custom(Arc<dyn Connector>),
}

/// The policy for waiting for a host that does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitPolicy {
    /// Makes one attempt, for an observation: the host may not exist yet. Does not create the directory of a local host. After a slow
    /// unanswered attempt, fails at once until a background attempt gets an answer.
    Once,
    /// Retries until the host has booted or this deadline passes.
    Boot(Instant),
}

/// The time that a single attempt waits while another task is connecting to the same host.
const SINGLE_ATTEMPT_WAIT: Duration = Duration::from_secs(10);

/// The host keys that a target pins.
type Pins = [Option<String>; 2];
/// The slots of one address and login.
type Slots = HashMap<Pins, Arc<Mutex<Slot>>>;
/// The error of each slot whose last attempt has failed, by its route and pins.
type Failures = HashMap<(String, Pins), Arc<ConnectError>>;

/// A pool of connections to agents, indexed by destination.
#[derive(Debug)]
pub struct Hosts {
    opener: Opener,
    slots: std::sync::Mutex<HashMap<String, Slots>>,
    /// Kept outside the slots, for the callers that give up waiting for one.
    failures: std::sync::Mutex<Failures>,
}

impl Hosts {
    /// Creates an empty pool. `caller` is shown to other runs that find a lock held by this one. The agent binaries are read from
    /// `directory`, or located by [`Binaries::find`](crate::Binaries::find) if it is `None`.
    pub fn new(caller: String, directory: Option<PathBuf>) -> Self {
        Self {
            opener: Opener::new(caller, directory),
            slots: std::sync::Mutex::default(),
            failures: std::sync::Mutex::default(),
        }
    }

    /// Overrides the transport for some hosts. Each key of `connectors` is the address of an SSH host or the root of a local host.
    #[must_use]
    pub fn with_connectors(mut self, connectors: HashMap<String, Arc<dyn Connector>>) -> Self {
        self.opener.connectors = connectors;
        self
    }

    /// Returns the SHA-256 of the agent binary for the architecture `machine`.
    ///
    /// # Errors
    /// Returns a message if no agent for that architecture can be loaded.
    pub fn agent_digest(&self, machine: &str) -> Result<[u8; 32], String> {
        let agents = self.opener.agents().map_err(|err| err.to_string())?;
        let agent = agents.of(machine).map(|it| it.sha256);
        agent
            .ok_or_else(|| format!("the provider includes no agent for the architecture {machine}"))
    }

    /// Returns the caller description that is sent to agents.
    pub fn caller(&self) -> &str {
        &self.opener.caller
    }

    /// Returns the open connection to a host, or connects if there is none.
    ///
    /// # Errors
    /// Every error is [`HostError::Unreachable`]. Use [`is_transient`](HostError::is_transient) to find out whether a later attempt may
    /// succeed.
    #[boxed]
    pub async fn connect(
        &self,
        target: &Target,
        wait_policy: WaitPolicy,
    ) -> Result<Host, HostError> {
        let unreachable = |source: ConnectError| HostError::Unreachable {
            host: target.name.clone(),
            source: Box::new(source),
        };
        let shared = self.slot(&target.transport);
        let key = || (target.transport.route(), target.transport.pins());
        let limit = match wait_policy {
            WaitPolicy::Once => SINGLE_ATTEMPT_WAIT,
            WaitPolicy::Boot(by) => {
                by.saturating_duration_since(Instant::now()).max(SINGLE_ATTEMPT_WAIT)
            }
        };
        let Ok(mut slot) = timeout(limit, shared.lock()).await else {
            let what = "another connection attempt to this host is still in progress";
            let last = self.failures().get(&key()).map(again);
            return Err(unreachable(last.unwrap_or_else(|| ConnectError::NoAnswer(what.into()))));
        };
        if let Some(host) = slot.open_host() {
            return Ok(host);
        }
        if wait_policy == WaitPolicy::Once
            && let Some(silence) = &mut slot.silence
        {
            return Err(unreachable(silence.report()));
        }
        let patience = match wait_policy {
            WaitPolicy::Once if slot.is_lost => Patience::Lost,
            WaitPolicy::Once => Patience::Short,
            WaitPolicy::Boot(_) => Patience::Full,
        };
        slot.silence = None;
        let may_wait = |until: Instant| matches!(wait_policy, WaitPolicy::Boot(by) if until < by);
        let refusal = slot.refusal.clone().filter(|(until, _)| Instant::now() < *until);
        if let Some((until, error)) = refusal {
            if !may_wait(until) {
                return Err(unreachable(again(&error)));
            }
            sleep_until(until).await;
        }
        let (began, mut pace, mut tries) = (Instant::now(), Pace::default(), 0);
        loop {
            let since = Instant::now();
            let error = match self.opener.open(target, wait_policy, patience).await {
                Ok(host) => {
                    self.failures().remove(&key());
                    return Ok(slot.keep(host));
                }
                Err(error) => Arc::new(error),
            };
            self.failures().insert(key(), Arc::clone(&error));
            tries += 1;
            let pause = pace.pause(&error, began.elapsed());
            let until = Instant::now() + pause.unwrap_or(retry_delay::FIRST_DELAY);
            if pause.is_none() || !may_wait(until) {
                return Err(unreachable(match *error {
                    ConnectError::Closed(_) | ConnectError::Denied(_) => {
                        again(&slot.refusal.insert((until, error)).1)
                    }
                    ConnectError::NoAnswer(_) if SLOW_ATTEMPT <= since.elapsed() => {
                        let silence = Silence::begin(error, &shared, &self.opener, target);
                        slot.silence.insert(silence).report()
                    }
                    ConnectError::NoAnswer(_) | ConnectError::Refused(_) => again(&error),
                }));
            }
            if tries == 1 {
                info!(host = %target.name, reason = %error, "waiting for the host to become reachable");
            }
            sleep_until(until).await;
        }
    }

    /// Connects like [`WaitPolicy::Once`], for calls that need no lock. Reuses the result for a target that differs only in its pinned
    /// host keys: a data source has no pins, and would otherwise log in to every host a second time.
    ///
    /// # Errors
    /// Fails like [`Hosts::connect`].
    #[boxed]
    pub async fn connect_to_read(&self, target: &Target) -> Result<Host, HostError> {
        match self.reuse(target) {
            Some(Ok(host)) => Ok(host),
            Some(Err(source)) => {
                Err(HostError::Unreachable { host: target.name.clone(), source: Box::new(source) })
            }
            None => self.connect(target, WaitPolicy::Once).await,
        }
    }

    /// Returns an open connection whose host key `target` accepts, or else the error of an address that does not answer.
    fn reuse(&self, target: &Target) -> Option<Result<Host, ConnectError>> {
        let own = self.slot(&target.transport);
        if let Some(host) = own.try_lock().ok().and_then(|it| it.open_host()) {
            return Some(Ok(host));
        }
        let others: Vec<_> = self.all().get(&target.transport.route())?.values().cloned().collect();
        let open: Vec<_> = others.iter().filter_map(|it| it.try_lock().ok()?.open_host()).collect();
        if !open.is_empty() {
            return open.into_iter().find(|it| self.opener.trusts(target, it)).map(Ok);
        }
        others
            .iter()
            .find_map(|it| it.try_lock().ok()?.silence.as_mut().map(Silence::report))
            .map(Err)
    }

    /// Shortens the first wait for a host that the user has declared lost. The host is still contacted, and is used if it answers.
    pub fn expect_lost(&self, target: &Target) {
        let shared = self.slot(&target.transport);
        // If another task is connecting, its result is cached anyway.
        if let Ok(mut slot) = shared.try_lock() {
            slot.is_lost = true;
        }
    }

    /// Returns the IP addresses of the SSH hosts that currently do not answer.
    pub fn silent_addresses(&self) -> BTreeSet<IpAddr> {
        self.silent_addresses_where(|_| true)
    }

    /// Returns those of the [silent addresses](Self::silent_addresses) whose hosts the user has declared lost.
    pub fn lost_addresses(&self) -> BTreeSet<IpAddr> {
        self.silent_addresses_where(|slot| slot.is_lost)
    }

    fn silent_addresses_where(&self, is_wanted: fn(&Slot) -> bool) -> BTreeSet<IpAddr> {
        let all = self.all();
        let slots = all.values().flat_map(HashMap::values).filter_map(|it| it.try_lock().ok());
        slots.filter(|it| is_wanted(it)).filter_map(|it| it.silence.as_ref()?.address).collect()
    }

    /// Waits until other tasks have finished connecting to a host, and returns the connection if one is open. Makes no attempt itself.
    #[boxed]
    pub async fn opened_by_others(&self, target: &Target) -> Option<Host> {
        let shared = self.slot(&target.transport);
        shared.lock().await.open_host()
    }

    fn slot(&self, transport: &Transport) -> Arc<Mutex<Slot>> {
        let mut all = self.all();
        Arc::clone(all.entry(transport.route()).or_default().entry(transport.pins()).or_default())
    }

    fn failures(&self) -> std::sync::MutexGuard<'_, Failures> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn all(&self) -> std::sync::MutexGuard<'_, HashMap<String, Slots>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Transport {
    /// Returns a key that is equal for transports that reach the same host with the same credentials.
    fn route(&self) -> String {
        match self {
            Self::Local { root } => format!("local {}", root.display()),
            // The pointer is a stable identity, because a connection of the provider block lives as long as the process.
            Self::Ssh(it) => format!(
                "ssh {}@{}:{} {:p}",
                it.user,
                it.address,
                it.port,
                Arc::as_ptr(&it.connection)
            ),
            Self::Custom(connector) => format!("custom {}", connector.key()),
        }
    }

    fn pins(&self) -> Pins {
        match self {
            Self::Ssh(it) => [it.host_key.clone(), it.previous_host_key.clone()],
            Self::Local { .. } | Self::Custom(_) => [None, None],
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};
    use tokio::time::sleep;

    use super::*;
    use crate::Stream;
    use crate::slot::IDLE_LIMIT;

    /// A connector that accepts connections and never answers. It keeps the far end of each connection open.
    #[derive(Debug, Default)]
    struct Frozen(std::sync::Mutex<Vec<DuplexStream>>);

    impl Connector for Frozen {
        fn key(&self) -> String {
            "frozen".to_owned()
        }

        fn connect(&self) -> Result<Box<dyn Stream>, ConnectError> {
            let (ours, theirs) = duplex(1 << 16);
            self.0.lock().unwrap().push(theirs);
            Ok(Box::new(ours))
        }

        fn host_key(&self) -> Option<String> {
            None
        }
    }

    fn frozen_host() -> (Hosts, Arc<Frozen>, Target) {
        let frozen = Arc::new(Frozen::default());
        let target =
            Target { name: "a".parse().unwrap(), transport: Transport::Custom(frozen.clone()) };
        (Hosts::new("anna".to_owned(), None), frozen, target)
    }

    /// Returns the time that a failing connection takes.
    async fn wait(hosts: &Hosts, target: &Target, wait_policy: WaitPolicy) -> Duration {
        let began = Instant::now();
        assert!(hosts.connect(target, wait_policy).await.unwrap_err().is_transient());
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn waits_once_for_dead_host() {
        let (hosts, frozen, target) = frozen_host();
        assert!(SLOW_ATTEMPT <= wait(&hosts, &target, WaitPolicy::Once).await);
        for _ in 0..10 {
            assert_eq!(wait(&hosts, &target, WaitPolicy::Once).await, Duration::ZERO);
            sleep(Duration::from_secs(30)).await;
        }
        let tries = frozen.0.lock().unwrap().len();
        assert!((8..20).contains(&tries), "{tries} attempts in the background");
        let needed = wait(&hosts, &target, WaitPolicy::Boot(Instant::now())).await;
        assert!(SLOW_ATTEMPT <= needed, "a step that needs it tries");
    }

    #[derive(Debug)]
    struct Booting;

    impl Connector for Booting {
        fn key(&self) -> String {
            "booting".to_owned()
        }

        fn connect(&self) -> Result<Box<dyn Stream>, ConnectError> {
            Err(ConnectError::Closed("the system is booting up".into()))
        }

        fn host_key(&self) -> Option<String> {
            None
        }
    }

    #[tokio::test(start_paused = true)]
    async fn gives_cause_to_caller_that_waits_for_another() {
        let (hosts, _, target) = frozen_host();
        let target = Target { transport: Transport::Custom(Arc::new(Booting)), ..target };
        let (_, second) = tokio::join!(
            hosts.connect(&target, WaitPolicy::Boot(Instant::now() + IDLE_LIMIT)),
            hosts.connect(&target, WaitPolicy::Once)
        );
        let cause = std::error::Error::source(&second.unwrap_err()).unwrap().to_string();
        assert_eq!(cause, "the system is booting up");
    }

    #[tokio::test(start_paused = true)]
    async fn forgets_dead_host_that_nobody_asks_for() {
        let (hosts, frozen, target) = frozen_host();
        wait(&hosts, &target, WaitPolicy::Once).await;
        sleep(IDLE_LIMIT * 2).await;
        let tries = frozen.0.lock().unwrap().len();
        sleep(IDLE_LIMIT).await;
        assert_eq!(frozen.0.lock().unwrap().len(), tries);
        assert!(
            SLOW_ATTEMPT <= wait(&hosts, &target, WaitPolicy::Once).await,
            "the old error is not reused"
        );
    }
}
