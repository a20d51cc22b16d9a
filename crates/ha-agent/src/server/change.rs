//! The common wrapper of all calls that change the host. It verifies the client's lock, writes a journal entry before and after the
//! change, and completes the change even if the client disconnects.

use std::sync::Arc;

use agent_api::journal_entry::Phase;
use agent_api::{AppendJournalRequest, Claim, JournalEntry, ReadJournalReply, ReadJournalRequest};
use prost::Message;
use sha256::Sha256;
use tokio::task::spawn_blocking;

use super::lifetime::Life;
use crate::error::AgentError;
use crate::host::files::path_handle::Root;
use crate::host::state::journal;
use crate::host::state::lock::{Held, Locks};
use crate::host::system::clock;

/// The agent's state, shared by all calls.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) root: Arc<Root>,
    pub(crate) locks: Locks,
    pub(crate) life: Life,
}

/// The description of a change in the journal.
#[derive(Debug)]
pub(crate) struct JournaledChange {
    what: String,
    digest: Vec<u8>,
}

impl JournaledChange {
    /// Describes a change. Pass `request` without its lock claim, so that the same request has the same digest in every lock generation.
    pub(crate) fn new(what: impl Into<String>, request: &impl Message) -> Self {
        Self { what: what.into(), digest: Sha256::digest(request.encode_to_vec()).to_vec() }
    }

    fn entry(&self, held: &Held, phase: Phase) -> JournalEntry {
        JournalEntry {
            time: clock::now(),
            lock: held.name.clone(),
            generation: held.generation,
            caller: held.caller.clone(),
            phase: phase.into(),
            what: self.what.clone(),
            digest: self.digest.clone().into(),
        }
    }
}

impl Host {
    /// Performs a change under the lock that `claim` names.
    ///
    /// # Guarantees
    /// The work starts only after its journal entry is written. Once started, it runs to completion with the lock held, even if the
    /// caller stops waiting.
    pub(crate) async fn change<T, W>(
        self: &Arc<Self>,
        claim: Option<Claim>,
        journaled: JournaledChange,
        work: W,
    ) -> Result<T, AgentError>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, AgentError>> + Send + 'static,
    {
        let step = self.life.begin()?;
        let held = self.locks.claimed(claim.as_ref())?;
        let host = Arc::clone(self);
        let task = tokio::spawn(async move {
            host.note(journaled.entry(&held, Phase::Begin)).await?;
            let done = work.await;
            let phase = if done.is_ok() { Phase::Done } else { Phase::Failed };
            let noted = host.note(journaled.entry(&held, phase)).await;
            drop((held, step));
            let done = done?;
            noted.map(|()| done)
        });
        task.await.map_err(AgentError::failed("complete the task of the step"))?
    }

    /// Like [`Self::change`], but runs blocking file operations on a separate thread.
    pub(crate) async fn change_files<T: Send + 'static>(
        self: &Arc<Self>,
        claim: Option<Claim>,
        journaled: JournaledChange,
        work: impl FnOnce(&Root) -> Result<T, AgentError> + Send + 'static,
    ) -> Result<T, AgentError> {
        let host = Arc::clone(self);
        self.change(claim, journaled, async move { host.blocking(move |it| work(&it.root)).await })
            .await
    }

    /// Appends an entry supplied by the client to the journal.
    pub(crate) async fn append(
        self: &Arc<Self>,
        request: AppendJournalRequest,
    ) -> Result<(), AgentError> {
        let AppendJournalRequest { claim, phase, what, digest } = request;
        let _step = self.life.begin()?;
        let held = self.locks.claimed(claim.as_ref())?;
        let entry = JournalEntry {
            time: clock::now(),
            lock: held.name.clone(),
            generation: held.generation,
            caller: held.caller.clone(),
            phase,
            what,
            digest,
        };
        self.note(entry).await
    }

    /// Returns the newest entries of the journal.
    pub(crate) async fn read_journal(
        self: &Arc<Self>,
        ReadJournalRequest { last, lock }: ReadJournalRequest,
    ) -> Result<ReadJournalReply, AgentError> {
        let last = usize::try_from(last).unwrap_or(usize::MAX);
        let read = self.blocking(move |it| journal::read(&it.root, last, &lock)).await;
        let (entries, unreadable) = read?;
        Ok(ReadJournalReply { entries, unreadable })
    }

    pub(crate) async fn note(self: &Arc<Self>, entry: JournalEntry) -> Result<(), AgentError> {
        self.blocking(move |it| journal::append(&it.root, &entry)).await
    }

    /// Runs blocking work on a separate thread, so that the main thread keeps answering pings.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, AgentError> + Send + 'static,
    ) -> Result<T, AgentError> {
        let host = Arc::clone(self);
        let task = spawn_blocking(move || work(&host));
        task.await.map_err(AgentError::failed("complete a background task"))?
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tokio::sync::oneshot;

    use super::*;
    use crate::host::state::lock::{Asker, Outcome};

    /// Creates an agent whose root is `dir`.
    fn agent(dir: &Path) -> Arc<Host> {
        let root = Arc::new(Root::open(Some(dir)).unwrap());
        Arc::new(Host { root, locks: Locks::default(), life: Life::new() })
    }

    fn lock(agent: &Host) -> Outcome {
        let claim = Claim { lock: "etcd".to_owned(), generation: 0 };
        let asker = Asker { caller: "anna".to_owned(), process: 7, now: 0 };
        agent.locks.take(&agent.root, &claim, &asker).unwrap()
    }

    #[tokio::test]
    async fn keeps_lock_until_step_ends() {
        let dir = tempfile::tempdir().unwrap();
        let (first, second) = (agent(dir.path()), agent(dir.path()));
        assert!(matches!(lock(&first), Outcome::Held(_)));
        let claim = Claim { lock: "etcd".to_owned(), generation: 1 };
        let (start, started) = oneshot::channel::<()>();
        let (finish, finished) = oneshot::channel::<()>();
        let work = async move {
            start.send(()).unwrap();
            finished.await.unwrap();
            Ok(())
        };
        let step = tokio::spawn({
            let (agent, claim) = (Arc::clone(&first), claim.clone());
            let journaled = JournaledChange::new("wait", &claim);
            async move { agent.change(Some(claim), journaled, work).await }
        });
        started.await.unwrap();
        first.locks.release(Some(&claim)).unwrap();
        assert!(matches!(lock(&second), Outcome::Taken(_)));
        finish.send(()).unwrap();
        step.await.unwrap().unwrap();
        assert!(matches!(lock(&second), Outcome::Held(_)));
    }
}
