//! A fake host in memory, which keeps a transcript of the requested changes and fails on demand.
//!
//! The real client talks to it over a pipe, so a test of a planner and its actions also covers that client. The host itself runs no
//! programs and serves no sockets; an [`Around`] can simulate them.

mod backup;
mod calls;
mod change;
mod command;
mod facts;
mod files;
mod forward;
mod hooks;
mod locks;
mod network;
mod pki;
mod programs;
mod restore;
mod slow;
mod state;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

use agent_api::agent_server::AgentServer;
use host::{ConnectError, Connector, Stream};
use sha256::Sha256;

use self::change::Calls;
pub use self::hooks::{Around, Rejection};
use self::slow::Slow;
use self::state::State;

/// A host in memory. Clones are the same host.
#[derive(Clone)]
pub struct FakeHost(Arc<Mutex<State>>);

/// Returns the connectors by which [`host::Hosts`] reaches these hosts, by address.
pub fn connectors(
    hosts: impl IntoIterator<Item = (String, FakeHost)>,
) -> HashMap<String, Arc<dyn Connector>> {
    hosts.into_iter().map(|(address, it)| (address, Arc::new(it) as Arc<dyn Connector>)).collect()
}

/// A failure that is injected into one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The connection is lost before the call takes effect.
    LostBefore,
    /// The connection is lost after the call took effect, before the answer.
    LostAfter,
    /// The call is refused, with this text.
    Refused(String),
}

/// Capacity of the pipe to the client, in bytes.
const PIPE_BYTES: usize = 256 << 10;

impl FakeHost {
    /// Creates an empty host. The name becomes its machine-id.
    pub fn new(name: &str) -> Self {
        Self(Arc::new(Mutex::new(State::new(name))))
    }

    /// Returns one line for each requested change, oldest first, including requests that changed nothing.
    pub fn transcript(&self) -> Vec<String> {
        self.state().transcript.clone()
    }

    /// Injects a failure into the changing call that follows `count` more such calls.
    pub fn fails_after(&self, count: usize, failure: Failure) {
        self.state().failure = Some((count, failure));
    }

    /// Sets the delay before each call. With a paused clock, tests count round trips by it.
    pub fn set_delay(&self, delay: Duration) {
        self.state().delay = delay;
    }

    /// Makes the host unreachable, which ends its connection, or reachable again.
    pub fn set_unreachable(&self, unreachable: bool) {
        let mut state = self.state();
        state.is_unreachable = unreachable;
        if unreachable {
            state.connection.cancel();
        }
    }

    /// Replaces the host by an empty machine with the same address.
    pub fn rebuild(&self, machine: &str) {
        let mut state = self.state();
        state.connection.cancel();
        let around = state.around.take();
        *state = State { around, ..State::new(machine) };
    }

    /// Returns the content of a file.
    pub fn file(&self, path: &str) -> Option<Vec<u8>> {
        self.state().files.get(path).map(|it| it.content.clone())
    }

    /// Writes a file, bypassing the provider.
    pub fn edit(&self, path: &str, content: &[u8]) {
        self.state().edit(path, content);
    }

    /// Mounts a disk at `point`, with the files that it had when it was unmounted.
    pub fn mount(&self, point: &str) {
        let mut state = self.state();
        state.mounts.insert(point.to_owned());
        let files = std::mem::take(&mut state.unmounted);
        state.files.extend(files);
    }

    /// Unmounts the disk at `point`, which hides its files.
    pub fn unmount(&self, point: &str) {
        let mut state = self.state();
        state.mounts.remove(point);
        let below = format!("{point}/");
        let files = state.files.extract_if(.., |path, _| path.starts_with(&below)).collect();
        state.unmounted = files;
    }

    /// Returns true if the service runs.
    pub fn runs(&self, unit: &str) -> bool {
        self.state().units.get(unit).is_some_and(|it| it.is_active)
    }

    /// Stops a service, bypassing the provider.
    pub fn crash(&self, unit: &str) {
        if let Some(unit) = self.state().units.get_mut(unit) {
            unit.is_active = false;
        }
    }

    /// Sets how far the host's clock is ahead of this machine's.
    pub fn set_clock_ahead(&self, ahead: Duration) {
        self.state().clock_ahead = ahead;
    }

    /// Drops the host's packets to this address and port. All other targets are reachable and have a listener.
    pub fn wall_off(&self, target: &str) {
        self.state().walls.insert(target.to_owned());
    }

    /// Returns one line for each file, running or enabled service, and record, for comparisons.
    pub fn contents(&self) -> Vec<String> {
        self.state().contents()
    }

    /// Returns a digest of the [contents](Self::contents), the installed releases, the number of generated keys and the reachability.
    pub fn digest(&self) -> [u8; 32] {
        self.state().digest()
    }

    /// Makes another client hold a lock.
    pub fn hold(&self, lock: &str, caller: &str) {
        self.state().taken.insert(lock.to_owned(), (caller.to_owned(), None));
    }

    /// Makes a disconnected client hold a lock. Its last step ends, and the lock is released, after `asks` requests for the lock.
    pub fn hold_to_the_end_of_a_step(&self, lock: &str, caller: &str, asks: u32) {
        self.state().taken.insert(lock.to_owned(), (caller.to_owned(), Some(asks)));
    }

    /// Releases a lock that another client holds.
    pub fn let_go(&self, lock: &str) {
        self.state().taken.remove(lock);
    }

    /// Puts a proxy between the host and `address`, so that TLS verification fails with `error`.
    pub fn put_between(&self, address: &str, error: &str) {
        self.state().between.insert(address.to_owned(), error.to_owned());
    }

    /// Undoes [`Self::wall_off`] and [`Self::put_between`].
    pub fn unblock_all(&self) {
        let mut state = self.state();
        state.between.clear();
        state.walls.clear();
    }

    /// Returns the SSH host key in the form that a client pins. It depends on the machine-id.
    pub fn host_key(&self) -> String {
        const KIND: &str = "ssh-ed25519";
        let key = Sha256::digest(self.machine());
        let parts = [KIND.as_bytes(), &key].map(|it| {
            let length = u32::try_from(it.len()).unwrap_or_default().to_be_bytes();
            [&length, it].concat()
        });
        format!("{KIND} {}", BASE64_STANDARD.encode(parts.concat()))
    }

    fn machine(&self) -> String {
        self.state().machine.clone()
    }

    /// Opens a connection. The previous connection ends, which releases its locks.
    fn open(&self) -> Result<impl Stream + use<>, ConnectError> {
        let mut state = self.state();
        if state.is_unreachable {
            return Err(ConnectError::NoAnswer("it does not answer".into()));
        }
        state.connection.cancel();
        state.held.clear();
        state.connection = CancellationToken::new();
        let ends = state.connection.clone();
        drop(state);
        let (near, far): (DuplexStream, DuplexStream) = tokio::io::duplex(PIPE_BYTES);
        let calls = Calls::new(self.clone(), ends.clone());
        let inner = AgentServer::new(calls).max_decoding_message_size(32 << 20);
        let service = TowerToHyperService::new(Slow { inner, host: self.clone() });
        tokio::spawn(async move {
            let server = http2::Builder::new(TokioExecutor::new());
            let serving = server.serve_connection(TokioIo::new(far), service);
            // The client reports how the connection ended.
            let _ = ends.run_until_cancelled(serving).await;
        });
        Ok(near)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connector for FakeHost {
    fn key(&self) -> String {
        self.machine()
    }

    fn connect(&self) -> Result<Box<dyn Stream>, ConnectError> {
        Ok(Box::new(self.open()?))
    }

    fn host_key(&self) -> Option<String> {
        Some(Self::host_key(self))
    }
}

impl fmt::Debug for FakeHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FakeHost").field(&self.state().machine).finish()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test chooses a time limit")]
mod tests {
    use agent_api::file::Kind;
    use agent_api::service_request::Action;
    use host::{File, HostError, Hosts, Lease, Target, Transport, WaitPolicy};
    use tokio::time::{Instant, timeout};

    use super::*;

    const UNIT: &str = "/etc/systemd/system/a.service";

    fn pool() -> Arc<Hosts> {
        Arc::new(Hosts::new("anna@desk, process 1".to_owned(), None))
    }

    fn lease(hosts: &Arc<Hosts>, host: &FakeHost) -> Lease {
        let target = Target {
            name: "a".parse().unwrap(),
            transport: Transport::Custom(Arc::new(host.clone())),
        };
        Lease::new(Arc::clone(hosts), target, "service-x".to_owned())
    }

    fn file(path: &str, content: &str) -> File {
        File { path: path.to_owned(), content: content.into(), mode: 0o644, ..File::default() }
    }

    #[tokio::test]
    async fn writes_unit_before_start() {
        let (hosts, fake) = (pool(), FakeHost::new("m1"));
        let host = lease(&hosts, &fake).locked(WaitPolicy::Once).await.unwrap();
        let missing = host.service(Action::Start, "a.service").await.unwrap_err();
        assert_eq!(missing.to_string(), "a: cannot start a.service: Unit a.service not found.");
        assert!(host.put(file(UNIT, "[Service]\n")).await.unwrap());
        assert!(!host.put(file(UNIT, "[Service]\n")).await.unwrap());
        let unit = host.service(Action::Start, "a.service").await.unwrap().unwrap();
        assert_eq!((unit.active.as_str(), fake.runs("a.service")), ("active", true));
        assert_eq!(
            fake.transcript(),
            [
                "start a.service",
                "put /etc/systemd/system/a.service 644 10 bytes",
                "put /etc/systemd/system/a.service 644 10 bytes",
                "start a.service",
            ]
        );
    }

    #[tokio::test]
    async fn refuses_other_install_directory() {
        let (hosts, fake) = (pool(), FakeHost::new("m1"));
        fake.state().other_directory = "/opt/ha/bin".to_owned();
        let error = lease(&hosts, &fake).locked(WaitPolicy::Once).await.unwrap_err();
        let cause = std::error::Error::source(&error).unwrap().to_string();
        assert!(
            cause.contains("set `install_directory` of the provider block to \"/opt/ha\""),
            "{cause}"
        );
        assert!(!error.is_transient());
    }

    #[tokio::test]
    async fn distinguishes_failures() {
        let (hosts, fake) = (pool(), FakeHost::new("m1"));
        let mut lease = lease(&hosts, &fake);
        let host = lease.locked(WaitPolicy::Once).await.unwrap();
        fake.fails_after(0, Failure::Refused("no space left on device".to_owned()));
        let error = host.put(file("/x", "1")).await.unwrap_err();
        assert!(matches!(error, HostError::Failed { .. }), "{error:?}");
        assert_eq!(error.to_string(), "a: cannot write /x: no space left on device");

        for (failure, is_done) in [(Failure::LostBefore, false), (Failure::LostAfter, true)] {
            let host = lease.locked(WaitPolicy::Once).await.unwrap();
            fake.fails_after(0, failure);
            let error = host.put(file("/x", "1")).await.unwrap_err();
            assert!(matches!(error, HostError::Interrupted { .. }), "{error:?}");
            assert_eq!(fake.file("/x").is_some(), is_done);
            // The connection is lost, so further calls on it never run.
            let error = host.put(file("/x", "1")).await.unwrap_err();
            assert!(matches!(error, HostError::Unreachable { .. }), "{error:?}");
        }

        fake.set_unreachable(true);
        let error = lease.locked(WaitPolicy::Once).await.unwrap_err();
        assert!(matches!(error, HostError::Unreachable { .. }) && error.is_transient());
    }

    #[tokio::test]
    async fn keeps_lease_until_later_run() {
        let (hosts, fake) = (pool(), FakeHost::new("m1"));
        let mut first = lease(&hosts, &fake);
        assert_eq!(first.locked(WaitPolicy::Once).await.unwrap().generation(), 1);
        fake.state().connection.cancel();
        let again = first.locked(WaitPolicy::Once).await.unwrap();
        assert_eq!(again.generation(), 1);
        // Another process.
        let mut second = lease(&pool(), &fake);
        assert_eq!(second.locked(WaitPolicy::Once).await.unwrap().generation(), 2);
        let error = again.put(file("/x", "1")).await.unwrap_err();
        assert!(!matches!(error, HostError::Failed { .. }), "{error:?}");
        let error = first.locked(WaitPolicy::Once).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "a: cannot lock service-x: another run (run 2) has held the lock in the meantime"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_booting_host() {
        let (hosts, fake) = (pool(), FakeHost::new("m1"));
        fake.set_unreachable(true);
        let target = Target {
            name: "a".parse().unwrap(),
            transport: Transport::Custom(Arc::new(fake.clone())),
        };
        hosts.connect(&target, WaitPolicy::Once).await.unwrap_err();
        let by = Instant::now() + Duration::from_mins(5);
        let waits = tokio::spawn({
            let (hosts, target) = (Arc::clone(&hosts), target.clone());
            async move { hosts.connect(&target, WaitPolicy::Boot(by)).await }
        });
        tokio::time::sleep(Duration::from_mins(2)).await;
        assert!(!waits.is_finished());
        let attempt = hosts.connect(&target, WaitPolicy::Once);
        timeout(Duration::from_secs(15), attempt).await.unwrap().unwrap_err();
        fake.set_unreachable(false);
        let host = waits.await.unwrap().unwrap();
        let facts = host.facts(facts_of_files(&["/x"])).await.unwrap();
        assert_eq!((facts.machine_id.as_str(), facts.files[0].kind()), ("m1", Kind::Absent));
    }

    fn facts_of_files(files: &[&str]) -> agent_api::FactsRequest {
        agent_api::FactsRequest {
            files: files.iter().map(|&it| it.to_owned().into()).collect(),
            ..Default::default()
        }
    }
}
