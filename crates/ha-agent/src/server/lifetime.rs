//! The agent's lifetime: client heartbeats, and a shutdown that waits for running steps.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, OwnedRwLockReadGuard, RwLock, watch};
use tokio::time::timeout;

use crate::error::AgentError;

/// The heartbeat and shutdown state, shared by all calls.
#[derive(Debug)]
pub(crate) struct Life {
    /// Each running step holds a read lock. Shutdown takes the write lock.
    steps: Arc<RwLock<()>>,
    beat: Notify,
    ending: watch::Sender<bool>,
}

/// A guard that delays the agent's shutdown until it is dropped.
#[derive(Debug)]
pub(crate) struct Step {
    _running: OwnedRwLockReadGuard<()>,
}

impl Life {
    pub(crate) fn new() -> Self {
        Self { steps: Arc::default(), beat: Notify::new(), ending: watch::Sender::new(false) }
    }

    pub(crate) fn beat(&self) {
        self.beat.notify_one();
    }

    /// Waits until no heartbeat has arrived for `limit`.
    pub(crate) async fn client_silence(&self, limit: Duration) {
        while timeout(limit, self.beat.notified()).await.is_ok() {}
    }

    /// Registers a running step.
    ///
    /// # Errors
    /// Fails if the agent is shutting down.
    pub(crate) fn begin(&self) -> Result<Step, AgentError> {
        // This also fails while shutdown is still waiting for other steps.
        let running = Arc::clone(&self.steps).try_read_owned().map_err(|_| AgentError::Ending)?;
        Ok(Step { _running: running })
    }

    /// Returns a receiver that becomes true when shutdown begins. Work that is safe to abort watches it.
    pub(crate) fn ending(&self) -> watch::Receiver<bool> {
        self.ending.subscribe()
    }

    /// Begins shutdown and waits for the running steps.
    pub(crate) async fn end(&self) {
        self.ending.send_replace(true);
        // Leak the write guard, so that no step can start before the process exits.
        std::mem::forget(Arc::clone(&self.steps).write_owned().await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn waits_for_running_steps() {
        let life = Arc::new(Life::new());
        let step = life.begin().unwrap();
        let ending = tokio::spawn({
            let life = Arc::clone(&life);
            async move { life.end().await }
        });
        life.ending().wait_for(|it| *it).await.unwrap();
        tokio::task::yield_now().await;
        assert!(!ending.is_finished());
        assert!(matches!(life.begin(), Err(AgentError::Ending)));
        drop(step);
        ending.await.unwrap();
        assert!(matches!(life.begin(), Err(AgentError::Ending)));
    }

    #[tokio::test]
    async fn counts_silence_from_heartbeat() {
        let life = Life::new();
        let limit = Duration::from_millis(200);
        let beats = async {
            for _ in 0..10 {
                life.beat();
                tokio::time::sleep(limit / 10).await;
            }
        };
        tokio::select! {
            () = beats => {}
            () = life.client_silence(limit) => panic!("there was no silence"),
        }
        timeout(limit * 20, life.client_silence(limit)).await.unwrap();
    }
}
