//! A host in memory, for tests: what it was asked to change is in a transcript, and it fails when asked to.
//!
//! The real client speaks to it, over a pipe instead of a connection, so a test of a planner with its actions runs all
//! of that. It runs no binary and serves no socket; what happens [around](Around) it may do so for it.

mod around;
mod calls;
mod change;
mod facts;
mod files;
mod forward;
mod locks;
mod network;
mod pki;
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

pub use self::around::{Around, Rejection};
use self::change::Calls;
use self::slow::Slow;
use self::state::State;

/// A host in memory. Clones are the same host.
#[derive(Clone)]
pub struct FakeHost(Arc<Mutex<State>>);

/// What [`host::Hosts`] connects by to these hosts.
pub fn connectors(
    hosts: impl IntoIterator<Item = (String, FakeHost)>,
) -> HashMap<String, Arc<dyn Connector>> {
    hosts.into_iter().map(|(address, it)| (address, Arc::new(it) as Arc<dyn Connector>)).collect()
}

/// How the host fails, once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The connection ends before the call is done.
    LostBefore,
    /// The connection ends after the call was done, without an answer.
    LostAfter,
    /// The call is refused, with this text.
    Refused(String),
}

/// What a pipe holds before its writer waits.
const PIPE: usize = 256 << 10;

impl FakeHost {
    /// A host with nothing on it. The name becomes its machine-id.
    pub fn new(name: &str) -> Self {
        Self(Arc::new(Mutex::new(State::new(name))))
    }

    /// What it was asked to change, one line each, oldest first. Asking again for what is so already is in it too.
    pub fn transcript(&self) -> Vec<String> {
        self.state().transcript.clone()
    }

    /// Fails at the call after `count` more calls that change something.
    pub fn fails_after(&self, count: usize, failure: Failure) {
        self.state().failure = Some((count, failure));
    }

    /// How long each call waits before it begins, from now on: with a clock of their own, tests count round trips by it.
    pub fn set_delay(&self, delay: Duration) {
        self.state().delay = delay;
    }

    /// Whether it answers at all from now on. Connections that stand end when it falls unreachable.
    pub fn set_unreachable(&self, unreachable: bool) {
        let mut state = self.state();
        state.is_unreachable = unreachable;
        if unreachable {
            state.connection.cancel();
        }
    }

    /// Another machine with the same address: nothing is on it.
    pub fn rebuild(&self, machine: &str) {
        let mut state = self.state();
        state.connection.cancel();
        let around = state.around.take();
        *state = State { around, ..State::new(machine) };
    }

    /// A file as it is now.
    pub fn file(&self, path: &str) -> Option<Vec<u8>> {
        self.state().files.get(path).map(|it| it.content.clone())
    }

    /// Puts a file there behind the back of the provider.
    pub fn edit(&self, path: &str, content: &[u8]) {
        self.state().edit(path, content);
    }

    /// A disk is mounted there, with what was on it before.
    pub fn mount(&self, point: &str) {
        let mut state = self.state();
        state.mounts.insert(point.to_owned());
        let files = std::mem::take(&mut state.unmounted);
        state.files.extend(files);
    }

    /// The disk is not there any more.
    pub fn unmount(&self, point: &str) {
        let mut state = self.state();
        state.mounts.remove(point);
        let below = format!("{point}/");
        let files = state.files.extract_if(.., |path, _| path.starts_with(&below)).collect();
        state.unmounted = files;
    }

    /// Whether the service runs.
    pub fn runs(&self, unit: &str) -> bool {
        self.state().units.get(unit).is_some_and(|it| it.is_active)
    }

    /// Ends a service behind the back of the provider.
    pub fn crash(&self, unit: &str) {
        if let Some(unit) = self.state().units.get_mut(unit) {
            unit.is_active = false;
        }
    }

    /// By how much its clock is ahead of the one of this machine from now on.
    pub fn set_clock_ahead(&self, ahead: Duration) {
        self.state().clock_ahead = ahead;
    }

    /// From now on none of its packets reach this address and port. All others are reached, and a process listens there.
    pub fn wall_off(&self, target: &str) {
        self.state().walls.insert(target.to_owned());
    }

    /// Everything that is on it, one line each, for comparison: files, services that run, records.
    pub fn contents(&self) -> Vec<String> {
        self.state().contents()
    }

    /// Stands for the same, and for what was installed of releases, and how many keys were made.
    pub fn digest(&self) -> [u8; 32] {
        self.state().digest()
    }

    /// Another party takes a lock, by a connection of his own.
    pub fn hold(&self, lock: &str, caller: &str) {
        self.state().taken.insert(lock.to_owned(), (caller.to_owned(), None));
    }

    /// Another party has a lock, by a connection that is lost: his last step ends when the lock was asked for so often.
    pub fn hold_to_the_end_of_a_step(&self, lock: &str, caller: &str, asks: u32) {
        self.state().taken.insert(lock.to_owned(), (caller.to_owned(), Some(asks)));
    }

    /// Another party gives it back.
    pub fn let_go(&self, lock: &str) {
        self.state().taken.remove(lock);
    }

    /// From now on something else answers where it looks for this address.
    pub fn put_between(&self, address: &str, error: &str) {
        self.state().between.insert(address.to_owned(), error.to_owned());
    }

    /// All ways are free again.
    pub fn unblock_all(&self) {
        let mut state = self.state();
        state.between.clear();
        state.walls.clear();
    }

    /// The key that it proves to have, as a client pins it: another machine has another.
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

    /// A new connection; the one before ends, and with it its locks.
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
        let (near, far): (DuplexStream, DuplexStream) = tokio::io::duplex(PIPE);
        let calls = Calls::new(self.clone(), ends.clone());
        let inner = AgentServer::new(calls).max_decoding_message_size(32 << 20);
        let service = TowerToHyperService::new(Slow { inner, host: self.clone() });
        tokio::spawn(async move {
            let server = http2::Builder::new(TokioExecutor::new());
            let serving = server.serve_connection(TokioIo::new(far), service);
            // How it ended is for the client to see.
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
        assert_eq!(error.to_string(), "a: cannot put /x: no space left on device");

        for (failure, is_done) in [(Failure::LostBefore, false), (Failure::LostAfter, true)] {
            let host = lease.locked(WaitPolicy::Once).await.unwrap();
            fake.fails_after(0, failure);
            let error = host.put(file("/x", "1")).await.unwrap_err();
            assert!(matches!(error, HostError::Interrupted { .. }), "{error:?}");
            assert_eq!(fake.file("/x").is_some(), is_done);
            // The connection is gone, and what is asked of it now never runs.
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
        assert_eq!(error.to_string(), "a: cannot lock service-x: run 2 has been at work since");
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
        let observations = hosts.connect(&target, WaitPolicy::Once);
        timeout(Duration::from_secs(15), observations).await.unwrap().unwrap_err();
        fake.set_unreachable(false);
        let host = waits.await.unwrap().unwrap();
        let facts = host.facts(messages(&["/x"])).await.unwrap();
        assert_eq!((facts.machine_id.as_str(), facts.files[0].kind()), ("m1", Kind::Absent));
    }

    fn messages(files: &[&str]) -> agent_api::FactsRequest {
        agent_api::FactsRequest {
            files: files.iter().map(|&it| it.to_owned().into()).collect(),
            ..Default::default()
        }
    }
}
