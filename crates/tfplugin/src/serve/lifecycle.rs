//! Process state shared with calls: cancellation, and the mutations that the process waits for before it exits.

use std::sync::{Arc, Mutex, PoisonError};

use tokio_util::sync::CancellationToken;

use super::running::{Entered, Running};

/// A handle for cancellation and shutdown that all calls share.
///
/// # Guarantees
/// A stop cancels only the calls that are running, because a process in reattach mode serves many runs. Later calls start out cancelled
/// only when the process itself is shutting down.
#[derive(Clone, Debug, Default)]
pub struct Lifecycle(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    current: Mutex<CancellationToken>,
    mutations: Running,
}

impl Lifecycle {
    /// Returns the cancellation token for calls that start now. A call takes the token once, at its start, and keeps it.
    pub fn token(&self) -> CancellationToken {
        self.0.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Asks the running calls to return at their next safe point, as `StopProvider` requires. Does not wait for them.
    pub fn stop(&self) {
        let mut current = self.0.current.lock().unwrap_or_else(PoisonError::into_inner);
        // An already cancelled token means that the process is shutting down, so no call may get a fresh one.
        if !current.is_cancelled() {
            current.cancel();
            *current = CancellationToken::new();
        }
    }

    /// Marks a call as a mutation, which the process waits for before it exits.
    ///
    /// Keep the guard in the task that does the work, not in the handler, which is dropped if the client cancels.
    pub fn begin_mutation(&self) -> Mutation {
        Mutation { _running: self.0.mutations.enter() }
    }

    /// Waits until no mutation is running.
    pub async fn idle(&self) {
        self.0.mutations.none().await;
    }

    /// Cancels all running and future calls, because the process is shutting down.
    pub(super) fn end(&self) {
        // Cancel while holding the lock, or a concurrent stop could replace this token with a fresh one.
        self.0.current.lock().unwrap_or_else(PoisonError::into_inner).cancel();
    }
}

/// A guard that marks a mutation as running until it is dropped.
#[must_use]
#[derive(Debug)]
pub struct Mutation {
    _running: Entered,
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn is_idle(lifecycle: &Lifecycle) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        pin!(lifecycle.idle()).poll(&mut context) == Poll::Ready(())
    }

    #[test]
    fn cancels_only_running_calls() {
        let lifecycle = Lifecycle::default();
        let running = lifecycle.token();
        lifecycle.clone().stop();
        assert!(running.is_cancelled());
        assert!(!lifecycle.token().is_cancelled());
    }

    #[test]
    fn cancels_later_calls_at_end() {
        let lifecycle = Lifecycle::default();
        lifecycle.end();
        lifecycle.stop();
        assert!(lifecycle.token().is_cancelled());
    }

    #[test]
    fn becomes_idle_after_last_mutation() {
        let lifecycle = Lifecycle::default();
        assert!(is_idle(&lifecycle));
        let (first, second) = (lifecycle.begin_mutation(), lifecycle.begin_mutation());
        drop(first);
        assert!(!is_idle(&lifecycle));
        drop(second);
        assert!(is_idle(&lifecycle));
    }
}
