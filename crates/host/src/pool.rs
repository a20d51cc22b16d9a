//! One connection to each host for the whole process, whichever resource asks.
#![expect(clippy::disallowed_methods, reason = "waits for hosts to start")]

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info};

use super::connect::{ConnectError, Connector, Stream};
use super::pace::{self, Pace};
use super::{Binaries, Host, HostError, HostName, InstallDirectory, local, ssh};

/// A host to go to.
#[derive(Clone, Debug)]
pub struct Target {
    /// How the user calls it.
    pub name: HostName,
    /// How to get there.
    pub transport: Transport,
}

impl Target {
    /// How long it is waited for when it may be starting.
    pub fn boot_wait(&self) -> Duration {
        match &self.transport {
            Transport::Ssh(target) => target.connection.boot_wait,
            Transport::Local { .. } | Transport::Custom(_) => Duration::ZERO,
        }
    }

    /// Whether both lead to the same machine as far as their words report, no matter who logs in.
    pub fn is_same_location(&self, other: &Self) -> bool {
        match (&self.transport, &other.transport) {
            (Transport::Local { root }, Transport::Local { root: other }) => root == other,
            (Transport::Ssh(it), Transport::Ssh(other)) => {
                (&it.address, it.port) == (&other.address, other.port)
            }
            (Transport::Custom(it), Transport::Custom(other)) => it.key() == other.key(),
            _ => false,
        }
    }

    /// What stands before each path of the host in what its binaries are given.
    pub fn root(&self) -> &str {
        match &self.transport {
            Transport::Local { root } => root.to_str().unwrap_or_default(),
            Transport::Ssh(_) | Transport::Custom(_) => "",
        }
    }

    /// Where the host keeps binaries, as the host calls it.
    pub fn binaries(&self) -> String {
        match &self.transport {
            Transport::Ssh(it) => it.install_directory.binaries(),
            Transport::Local { .. } | Transport::Custom(_) => {
                InstallDirectory::default().binaries()
            }
        }
    }
}

/// How to get to a host.
#[derive(Clone, Debug)]
pub enum Transport {
    /// It is a directory of this machine.
    Local {
        /// What stands for `/`.
        root: PathBuf,
    },
    /// By SSH.
    Ssh(ssh::Target),
    /// By what the caller has.
    Custom(Arc<dyn Connector>),
}

/// How long a host that does not answer is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitPolicy {
    /// One try, for an observation: it may not have been built yet. Not even the directory of a local host is made.
    Once,
    /// Until it has started, or this moment.
    Boot(Instant),
}

/// While another call waits for the same host to start.
const ONCE: Duration = Duration::from_secs(10);
/// A try that fails sooner costs too little to be remembered.
const SLOW: Duration = Duration::from_secs(1);

/// The connections, by where they lead.
#[derive(Debug)]
pub struct Hosts {
    caller: String,
    directory: Option<PathBuf>,
    agents: OnceLock<Result<Binaries, String>>,
    connectors: HashMap<String, Arc<dyn Connector>>,
    slots: std::sync::Mutex<HashMap<String, Arc<Mutex<Slot>>>>,
}

/// What is known of one way to a host.
#[derive(Debug, Default)]
struct Slot {
    host: Option<Host>,
    /// The last login that was not let in, and when the next one may be tried, no matter who asks.
    refusal: Option<(Instant, Arc<ConnectError>)>,
    /// The last try without an answer, and until when it also answers each [`WaitPolicy::Once`].
    no_answer: Option<(Instant, Arc<ConnectError>)>,
}

impl Slot {
    /// Remembers a login that was not let in, so that others who ask for the host don't add to the count of its sshd.
    /// And a try without an answer, so that they don't wait for the same.
    fn note(&mut self, error: ConnectError, until: Instant, took: Duration) -> ConnectError {
        let (noted, until) = match error {
            ConnectError::Closed(_) | ConnectError::Denied(_) => (&mut self.refusal, until),
            ConnectError::NoAnswer(_) if SLOW <= took => {
                (&mut self.no_answer, Instant::now() + pace::skip(took))
            }
            ConnectError::NoAnswer(_) | ConnectError::Refused(_) => return error,
        };
        again(&noted.insert((until, Arc::new(error))).1)
    }
}

fn again(error: &Arc<ConnectError>) -> ConnectError {
    let cause = Box::new(Arc::clone(error));
    match **error {
        ConnectError::NoAnswer(_) => ConnectError::NoAnswer(cause),
        ConnectError::Closed(_) => ConnectError::Closed(cause),
        ConnectError::Denied(_) => ConnectError::Denied(cause),
        ConnectError::Refused(_) => ConnectError::Refused(cause),
    }
}

impl Hosts {
    /// None yet. `caller` is reported to the run that finds a lock taken. The agents are those that are in `directory`; without
    /// one, as [`Binaries::find`] has it.
    pub fn new(caller: String, directory: Option<PathBuf>) -> Self {
        let (agents, connectors) = (OnceLock::new(), HashMap::new());
        Self { caller, directory, agents, connectors, slots: std::sync::Mutex::default() }
    }

    /// Connects by these to hosts with such an address, and to local hosts with such a root.
    #[must_use]
    pub fn with_connectors(self, connectors: HashMap<String, Arc<dyn Connector>>) -> Self {
        Self { connectors, ..self }
    }

    /// Looked for once, and only when a host is to be reached.
    fn agents(&self) -> Result<&Binaries, ConnectError> {
        let found = self.agents.get_or_init(|| {
            let found = match &self.directory {
                Some(directory) => Binaries::in_directory(directory),
                None => Binaries::find(),
            };
            found.map_err(|it| it.to_string())
        });
        found.as_ref().map_err(|it| ConnectError::Refused(it.clone().into()))
    }

    /// The SHA-256 of the agent for machines of this kind.
    ///
    /// # Errors
    /// There is none, in words.
    pub fn agent_digest(&self, machine: &str) -> Result<[u8; 32], String> {
        let agents = self.agents().map_err(|err| err.to_string())?;
        let agent = agents.of(machine).map(|it| it.sha256);
        agent.ok_or_else(|| format!("no agent for {machine} came with the provider"))
    }

    /// Who these connections speak for.
    pub fn caller(&self) -> &str {
        &self.caller
    }

    /// The connection to a host, a new one if there is none or it was lost.
    ///
    /// # Errors
    /// [`HostError::Unreachable`], always; whether it may be another time is reported by
    /// [`is_transient`](HostError::is_transient).
    pub async fn connect(
        &self,
        target: &Target,
        wait_policy: WaitPolicy,
    ) -> Result<Host, HostError> {
        let unreachable = |source: ConnectError| HostError::Unreachable {
            host: target.name.clone(),
            source: Box::new(source),
        };
        let slot = self.slot(&target.transport);
        let limit = match wait_policy {
            WaitPolicy::Once => ONCE,
            WaitPolicy::Boot(by) => by.saturating_duration_since(Instant::now()).max(ONCE),
        };
        let Ok(mut slot) = timeout(limit, slot.lock()).await else {
            let what = "another task is waiting for it";
            return Err(unreachable(ConnectError::NoAnswer(what.into())));
        };
        if let Some(host) = slot.host.as_ref().filter(|it| it.is_open()) {
            return Ok(host.clone());
        }
        if let Some((until, error)) = &slot.no_answer
            && wait_policy == WaitPolicy::Once
            && Instant::now() < *until
        {
            return Err(unreachable(again(error)));
        }
        slot.no_answer = None;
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
            let error = match self.open(target, wait_policy).await {
                Ok(host) => return Ok(slot.host.insert(host).clone()),
                Err(error) => error,
            };
            tries += 1;
            let pause = pace.pause(&error, began.elapsed());
            let until = Instant::now() + pause.unwrap_or(pace::FIRST);
            if pause.is_none() || !may_wait(until) {
                return Err(unreachable(slot.note(error, until, since.elapsed())));
            }
            if tries == 1 {
                info!(host = %target.name, reason = %error, "waits for the host to answer");
            }
            sleep_until(until).await;
        }
    }

    fn slot(&self, transport: &Transport) -> Arc<Mutex<Slot>> {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(slots.entry(transport.key()).or_default())
    }

    async fn open_local(
        &self,
        root: &Path,
        wait_policy: WaitPolicy,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        let machine = std::env::consts::ARCH;
        let Some(agent) = self.agents()?.of(machine) else {
            let text = format!("no agent for {machine} came with the provider");
            return Err(ConnectError::Refused(text.into()));
        };
        let may_make = matches!(wait_policy, WaitPolicy::Boot(_));
        Ok(Box::new(local::open(&agent.path, root, may_make).await?))
    }

    async fn open(&self, target: &Target, wait_policy: WaitPolicy) -> Result<Host, ConnectError> {
        let began = Instant::now();
        let (stream, key): (Box<dyn Stream>, _) = match &target.transport {
            Transport::Local { root } => {
                match self.connectors.get(root.to_str().unwrap_or_default()) {
                    Some(it) => (it.connect()?, None),
                    None => (self.open_local(root, wait_policy).await?, None),
                }
            }
            Transport::Ssh(target) => {
                if let Some(connector) = self.connectors.get(&target.address) {
                    let (stream, key) = (connector.connect()?, connector.host_key());
                    if target.host_key.is_some() && target.host_key != key {
                        return Err(ConnectError::Refused("its host key is another".into()));
                    }
                    (stream, key)
                } else {
                    let opened = ssh::open(target, self.agents()?).await?;
                    (opened.stream, Some(opened.host_key))
                }
            }
            Transport::Custom(connector) => (connector.connect()?, None),
        };
        let host = Host::open(target.name.clone(), stream, &self.caller, key).await?;
        debug!(host = %target.name, took = ?began.elapsed(), "connected");
        Ok(host)
    }
}

impl Transport {
    /// The same for ways that lead to the same place with the same rights.
    fn key(&self) -> String {
        match self {
            Self::Local { root } => format!("local {}", root.display()),
            // A connection of the provider block lives as long as the process.
            Self::Ssh(it) => format!(
                "ssh {}@{}:{} {:?} {:p}",
                it.user,
                it.address,
                it.port,
                it.host_key,
                Arc::as_ptr(&it.connection)
            ),
            Self::Custom(connector) => format!("custom {}", connector.key()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    /// Accepts connections and never answers. It has the other end of each.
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

    #[tokio::test(start_paused = true)]
    async fn waits_once_for_dead_host() {
        let (hosts, frozen) = (Hosts::new("anna".to_owned(), None), Arc::new(Frozen::default()));
        let target =
            Target { name: "a".parse().unwrap(), transport: Transport::Custom(frozen.clone()) };
        let tries_after = async |wait_policy| {
            assert!(hosts.connect(&target, wait_policy).await.unwrap_err().is_transient());
            frozen.0.lock().unwrap().len()
        };
        assert_eq!(tries_after(WaitPolicy::Once).await, 1);
        assert_eq!(tries_after(WaitPolicy::Once).await, 1);
        assert_eq!(
            tries_after(WaitPolicy::Boot(Instant::now())).await,
            2,
            "a step that needs it tries"
        );
        tokio::time::advance(Duration::from_secs(30)).await;
        assert_eq!(tries_after(WaitPolicy::Once).await, 3);
    }
}
