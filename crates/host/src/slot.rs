//! The connection to one destination and its recent failures, with background retries for a host that does not answer.
#![expect(clippy::disallowed_methods, reason = "retries a connection by the clock")]

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::opener::Opener;
use crate::retry_delay::{FIRST_DELAY, Patience};
use crate::{ConnectError, Host, Target, Transport, WaitPolicy};

/// Unanswered attempts that fail faster than this are cheap to repeat, so they are not cached.
pub(crate) const SLOW_ATTEMPT: Duration = Duration::from_secs(1);
/// The background retries end when no caller has asked for the host for this long.
pub(crate) const IDLE_LIMIT: Duration = Duration::from_mins(2);

/// The connection to one destination, and its recent failures.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    pub(crate) host: Option<Host>,
    /// The last rejected login, and the earliest time at which any caller may try again. Further logins would add to sshd's penalty.
    pub(crate) refusal: Option<(Instant, Arc<ConnectError>)>,
    /// Set while the host does not answer. Removing it ends the background retries.
    pub(crate) silence: Option<Silence>,
    /// True if the user has declared the host lost.
    pub(crate) is_lost: bool,
}

/// A host that did not answer, and that a background task keeps trying so that no observation waits for the timeout again.
#[derive(Debug)]
pub(crate) struct Silence {
    /// The error of the last attempt.
    error: Arc<ConnectError>,
    /// The last time that a caller asked for the host.
    asked: Instant,
    /// The SSH address of the host, unless it is a DNS name.
    pub(crate) address: Option<IpAddr>,
    _retries: DropGuard,
}

impl Silence {
    /// Starts the background retries for `target`, which store their results in `slot`.
    pub(crate) fn begin(
        error: Arc<ConnectError>,
        slot: &Arc<Mutex<Slot>>,
        opener: &Opener,
        target: &Target,
    ) -> Self {
        let end = CancellationToken::new();
        let (ended, retries) =
            (end.clone(), retry(Arc::downgrade(slot), opener.clone(), target.clone()));
        let retries = Box::pin(retries);
        tokio::spawn(async move { ended.run_until_cancelled(retries).await });
        let address = match &target.transport {
            Transport::Ssh(it) => it.address.trim_matches(['[', ']']).parse().ok(),
            Transport::Local { .. } | Transport::Custom(_) => None,
        };
        Self { error, asked: Instant::now(), address, _retries: end.drop_guard() }
    }

    /// Returns the error of the last attempt, and keeps the retries going.
    pub(crate) fn report(&mut self) -> ConnectError {
        self.asked = Instant::now();
        again(&self.error)
    }
}

impl Slot {
    /// Returns the connection, unless it is known to be closed.
    pub(crate) fn open_host(&self) -> Option<Host> {
        self.host.clone().filter(Host::is_open)
    }

    /// Stores a new connection and returns it.
    pub(crate) fn keep(&mut self, host: Host) -> Host {
        self.silence = None;
        self.host.insert(host).clone()
    }

    /// Stores the result of a background attempt. Returns true if the retries continue.
    fn note_retry(&mut self, result: Result<Host, ConnectError>) -> bool {
        // A caller may have connected meanwhile. Its connection holds locks, so it must not be replaced.
        let Some(silence) = &mut self.silence else { return false };
        match result {
            Err(error @ ConnectError::NoAnswer(_)) if silence.asked.elapsed() < IDLE_LIMIT => {
                silence.error = Arc::new(error);
                return true;
            }
            Err(error @ (ConnectError::Closed(_) | ConnectError::Denied(_))) => {
                self.refusal = Some((Instant::now() + FIRST_DELAY, Arc::new(error)));
            }
            // The next caller makes an attempt of its own.
            Err(_) => {}
            Ok(host) => self.host = Some(host),
        }
        self.silence = None;
        false
    }
}

/// Tries to connect with the full timeout until the host answers. Each pause lasts as long as the attempt before it.
async fn retry(slot: Weak<Mutex<Slot>>, opener: Opener, target: Target) {
    loop {
        let began = Instant::now();
        let result = opener.open(&target, WaitPolicy::Once, Patience::Full).await;
        let pause = began.elapsed().max(SLOW_ATTEMPT);
        let Some(shared) = slot.upgrade() else { return };
        let continues = shared.lock().await.note_retry(result);
        drop(shared);
        if !continues {
            return;
        }
        sleep(pause).await;
    }
}

/// Returns a copy of a cached error.
pub(crate) fn again(error: &Arc<ConnectError>) -> ConnectError {
    let cause = Box::new(Arc::clone(error));
    match **error {
        ConnectError::NoAnswer(_) => ConnectError::NoAnswer(cause),
        ConnectError::Closed(_) => ConnectError::Closed(cause),
        ConnectError::Denied(_) => ConnectError::Denied(cause),
        ConnectError::Refused(_) => ConnectError::Refused(cause),
    }
}
