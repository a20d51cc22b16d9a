//! Locking of a host, and the calls that change a locked host.

use std::ops::Deref;

use async_recursion::async_recursion as boxed;

use super::error::disk_trouble;
use super::messages::lock_reply::Outcome;
use super::messages::run_request::Program;
use super::messages::service_request::Action;
use super::messages::{
    AppendJournalRequest, Claim, EnsurePackagesRequest, EnsureUserReply, EnsureUserRequest, Holder,
    JournalEntry, LockRequest, MakeDirectoryRequest, MoveAsideRequest, PutRecordRequest,
    PutRequest, Record, RemoveRecordRequest, RemoveRequest, RunReply, RunRequest, ServiceRequest,
    Unit, UnlockRequest, journal_entry,
};
use super::{ConnectError, Host, HostError};

/// Timeout for stopping a service, in seconds. It is long so that the service manager's own stop timeout expires first and kills the
/// service. An API server that has lost etcd does not exit otherwise.
const MAX_STOP_SECONDS: u32 = 900;

/// A host on which this run holds a lock, so that no other run can change it under the same lock name. The lock lasts until the
/// connection closes or [`Locked::release`] is called.
#[derive(Clone, Debug)]
pub struct Locked {
    host: Host,
    claim: Claim,
}

/// The desired content, mode and owner of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct File {
    /// The absolute path on the host.
    pub path: String,
    /// The complete content.
    pub content: Vec<u8>,
    /// Permission bits.
    pub mode: u32,
    /// The name of the owner. Empty means the agent's user.
    pub user: String,
    /// The name of the group. Empty means the agent's group.
    pub group: String,
}

/// The outcome of a lock request.
pub(super) enum Asked {
    Held(Locked),
    Taken(Holder),
    Outdated(u64),
}

impl Host {
    /// Acquires a lock without waiting. A `generation` of 0 starts a new run; the generation of an earlier lock resumes that run.
    ///
    /// # Errors
    /// Returns [`HostError::Failed`] if another run holds the lock, naming that run, or if a later run has held it since `generation`.
    #[boxed]
    pub async fn lock(&self, name: &str, generation: u64) -> Result<Locked, HostError> {
        match self.ask_lock(name, generation).await? {
            Asked::Held(locked) => Ok(locked),
            Asked::Taken(holder) => Err(self.lock_error(
                name,
                format!(
                    "the lock is held by {} (run {}, agent process {})",
                    holder.caller, holder.generation, holder.process
                ),
            )),
            Asked::Outdated(last) => Err(self.lock_error(
                name,
                format!("another run (run {last}) has held the lock in the meantime"),
            )),
        }
    }

    /// Acquires a lock for a new run without waiting, or returns the run that holds it.
    ///
    /// # Errors
    /// Fails if the connection fails or the agent cannot write the lock.
    #[boxed]
    pub async fn try_lock(&self, name: &str) -> Result<Result<Locked, Holder>, HostError> {
        match self.ask_lock(name, 0).await? {
            Asked::Held(locked) => Ok(Ok(locked)),
            Asked::Taken(holder) => Ok(Err(holder)),
            Asked::Outdated(_) => {
                Err(self.lock_error(name, "the agent refused a new run".to_owned()))
            }
        }
    }

    pub(super) async fn ask_lock(&self, name: &str, generation: u64) -> Result<Asked, HostError> {
        let request = LockRequest { name: name.to_owned(), generation };
        let call = format!("lock {name}");
        let reply = self.call(call, async |mut it| it.lock(request).await).await;
        match reply.map_err(unlockable)?.outcome {
            Some(Outcome::Held(claim)) => Ok(Asked::Held(Locked { host: self.clone(), claim })),
            Some(Outcome::Taken(holder)) => Ok(Asked::Taken(holder)),
            Some(Outcome::Outdated(last)) => Ok(Asked::Outdated(last)),
            None => Err(self.lock_error(name, "the agent's response is not recognised".to_owned())),
        }
    }

    fn lock_error(&self, name: &str, reason: String) -> HostError {
        HostError::Failed { host: self.name().clone(), call: format!("lock {name}"), reason }
    }
}

/// Turns the failure to write a lock into an unreachable host. No other run is the cause, and nothing can be changed on such a host, so
/// a run continues without it wherever it would without a dead one.
fn unlockable(error: HostError) -> HostError {
    let HostError::Failed { host, reason, .. } = error else { return error };
    let cause = disk_trouble(&reason).unwrap_or("its lock cannot be written");
    let source = ConnectError::Refused(format!("{cause} ({reason})").into());
    HostError::Unreachable { host, source: source.into() }
}

impl Locked {
    /// Returns the lock's generation, which identifies this run and lets a new connection resume it.
    pub fn generation(&self) -> u64 {
        self.claim.generation
    }

    #[expect(clippy::unnecessary_wraps, reason = "a request has it so")]
    pub(super) fn claim(&self) -> Option<Claim> {
        Some(self.claim.clone())
    }

    /// Writes a file atomically. Returns true if that changed anything.
    ///
    /// # Errors
    /// Fails if the connection fails or the file cannot be written; see [`HostError`].
    #[boxed]
    pub async fn put(&self, file: File) -> Result<bool, HostError> {
        let call = format!("write {}", file.path);
        let request = PutRequest {
            claim: self.claim(),
            path: file.path.into(),
            content: file.content.into(),
            mode: file.mode,
            user: file.user,
            group: file.group,
        };
        Ok(self.call(call, async |mut it| it.put(request).await).await?.changed)
    }

    /// Removes a file or an empty directory; with `tree`, removes a directory recursively. Returns true if the path existed.
    ///
    /// # Errors
    /// Fails if the connection fails or the path cannot be removed.
    #[boxed]
    pub async fn remove(&self, path: &str, tree: bool) -> Result<bool, HostError> {
        let request = RemoveRequest { claim: self.claim(), path: path.to_owned().into(), tree };
        let call = format!("remove {path}");
        Ok(self.call(call, async |mut it| it.remove(request).await).await?.changed)
    }

    /// Renames `path` by appending `.aside-` and `label`. Repeating the call with the same label is safe. Returns the new path, or
    /// `None` if there was nothing to move.
    ///
    /// # Errors
    /// Fails if the connection fails or the path cannot be renamed.
    #[boxed]
    pub async fn move_aside(&self, path: &str, label: &str) -> Result<Option<String>, HostError> {
        let request = MoveAsideRequest {
            claim: self.claim(),
            path: path.to_owned().into(),
            label: label.to_owned(),
        };
        let call = format!("move {path} aside");
        let moved = self.call(call, async |mut it| it.move_aside(request).await).await?.path;
        Ok((!moved.is_empty()).then(|| String::from_utf8_lossy(&moved).into_owned()))
    }

    /// Ensures that a directory exists with the given mode and owner. With `parents`, also creates missing parents with mode 0755.
    /// Returns true if that changed anything.
    ///
    /// # Errors
    /// Fails if the connection fails, or if the directory cannot be created or given that mode and owner.
    #[boxed]
    pub async fn make_directory(
        &self,
        path: &str,
        mode: u32,
        owner: (&str, &str),
        parents: bool,
    ) -> Result<bool, HostError> {
        let request = MakeDirectoryRequest { parents, ..self.directory(path, mode, owner) };
        let call = format!("create the directory {path}");
        Ok(self.call(call, async |mut it| it.make_directory(request).await).await?.changed)
    }

    /// Ensures a directory of root that the provider never removes. Only the first call on a connection takes a round trip.
    ///
    /// # Errors
    /// Fails like [`Locked::make_directory`].
    pub async fn make_shared_directory(&self, path: &str) -> Result<(), HostError> {
        let mut made = self.shared_directories().lock().await;
        if !made.contains(path) {
            self.make_directory(path, 0o755, ("", ""), true).await?;
            made.insert(path.to_owned());
        }
        Ok(())
    }

    /// Changes the owner and group of a directory and of everything in it. Sets `mode` on the directory itself.
    ///
    /// # Errors
    /// Fails if the user does not exist or a file cannot be changed.
    #[boxed]
    pub async fn own_tree(
        &self,
        path: &str,
        mode: u32,
        owner: (&str, &str),
    ) -> Result<(), HostError> {
        let request = MakeDirectoryRequest { tree: true, ..self.directory(path, mode, owner) };
        let call = format!("correct the owner of the files in {path}");
        self.call(call, async |mut it| it.make_directory(request).await).await.map(drop)
    }

    fn directory(
        &self,
        path: &str,
        mode: u32,
        (user, group): (&str, &str),
    ) -> MakeDirectoryRequest {
        MakeDirectoryRequest {
            claim: self.claim(),
            path: path.to_owned().into(),
            mode,
            user: user.to_owned(),
            group: group.to_owned(),
            ..MakeDirectoryRequest::default()
        }
    }

    /// Ensures that a system user and its group exist.
    ///
    /// # Errors
    /// Fails if the connection fails, or if the user or group cannot be created.
    #[boxed]
    pub async fn ensure_user(
        &self,
        name: &str,
        group: &str,
        home: &str,
    ) -> Result<EnsureUserReply, HostError> {
        let request = EnsureUserRequest {
            claim: self.claim(),
            name: name.to_owned(),
            group: group.to_owned(),
            home: home.to_owned().into(),
        };
        let call = format!("create the user {name}");
        self.call(call, async |mut it| it.ensure_user(request).await).await
    }

    /// Applies `action` to a service, waits for it to complete, and returns the unit's new state. The timeout is 90 s, or 15 minutes for
    /// a stop.
    ///
    /// # Errors
    /// Fails if the connection fails, or if the action fails or times out.
    #[boxed]
    pub async fn service(&self, action: Action, unit: &str) -> Result<Option<Unit>, HostError> {
        let limit = if action == Action::Stop { MAX_STOP_SECONDS } else { 0 };
        self.service_within(action, unit, limit).await
    }

    /// Applies `action` like [`Locked::service`], with a timeout of `limit` seconds, for a service that is slow to stop.
    ///
    /// # Errors
    /// Fails if the connection fails, or if the action fails or times out.
    #[boxed]
    pub async fn service_within(
        &self,
        action: Action,
        unit: &str,
        limit: u32,
    ) -> Result<Option<Unit>, HostError> {
        let request = ServiceRequest {
            claim: self.claim(),
            action: action.into(),
            unit: unit.to_owned(),
            limit,
        };
        let verb = action.as_str_name().to_lowercase().replace('_', " ");
        let call = format!("{verb} {unit}");
        Ok(self.call(call, async |mut it| it.service(request).await).await?.unit)
    }

    /// Runs one of the programs that the agent allows. The caller must check the exit status.
    ///
    /// # Errors
    /// Fails if the program cannot be run.
    #[boxed]
    pub async fn run(
        &self,
        program: Program,
        directory: &str,
        arguments: &[&str],
    ) -> Result<RunReply, HostError> {
        self.ask_to_run(RunRequest {
            program: program.into(),
            directory: directory.to_owned().into(),
            arguments: arguments.iter().map(|&it| it.to_owned().into()).collect(),
            ..RunRequest::default()
        })
        .await
    }

    /// Runs a program like [`Locked::run`], with all options of a request. Fills in the request's claim.
    ///
    /// # Errors
    /// Fails if the program cannot be run.
    #[boxed]
    pub async fn ask_to_run(&self, request: RunRequest) -> Result<RunReply, HostError> {
        let call = format!("run {}", request.program().as_str_name().to_lowercase());
        let request = RunRequest { claim: self.claim(), ..request };
        self.call(call, async |mut it| it.run(request).await).await
    }

    /// Installs missing packages of the distribution and leaves installed ones unchanged. Returns true if any package was missing.
    ///
    /// # Errors
    /// Fails if the installation fails. The error contains the end of the package manager's output.
    #[boxed]
    pub async fn ensure_packages(&self, names: &[&str]) -> Result<bool, HostError> {
        let packages = names.iter().map(|&it| it.to_owned()).collect();
        let request = EnsurePackagesRequest { claim: self.claim(), names: packages };
        let call = format!("install {}", names.join(", "));
        Ok(self.call(call, async |mut it| it.ensure_packages(request).await).await?.changed)
    }

    /// Creates or replaces a record, which is metadata that the provider stores on the host. Returns true if the record changed.
    ///
    /// # Errors
    /// Fails if the connection fails or the record cannot be written.
    #[boxed]
    pub async fn put_record(&self, record: Record) -> Result<bool, HostError> {
        let call = format!("write the record {}", record.name);
        let request = PutRecordRequest { claim: self.claim(), record: Some(record) };
        Ok(self.call(call, async |mut it| it.put_record(request).await).await?.changed)
    }

    /// Removes a record. Returns true if the record existed.
    ///
    /// # Errors
    /// Fails if the connection fails or the record cannot be removed.
    #[boxed]
    pub async fn remove_record(&self, name: &str) -> Result<bool, HostError> {
        let request = RemoveRecordRequest { claim: self.claim(), name: name.to_owned() };
        let call = format!("remove the record {name}");
        Ok(self.call(call, async |mut it| it.remove_record(request).await).await?.changed)
    }

    /// Appends a note to the host's journal, for information that only the provider has.
    ///
    /// # Errors
    /// Fails if the connection fails or the journal cannot be written.
    #[boxed]
    pub async fn note(&self, what: &str) -> Result<(), HostError> {
        let request = AppendJournalRequest {
            claim: self.claim(),
            phase: journal_entry::Phase::Note.into(),
            what: what.to_owned(),
            ..AppendJournalRequest::default()
        };
        self.call("append to the agent's journal", async |mut it| it.append_journal(request).await)
            .await?;
        Ok(())
    }

    /// Returns the newest `last` journal entries that were written under this lock, oldest first.
    ///
    /// # Errors
    /// Fails if the connection fails or the journal cannot be read.
    #[boxed]
    pub async fn journal_entries(&self, last: u32) -> Result<Vec<JournalEntry>, HostError> {
        self.host.journal(&self.claim.lock, last).await
    }

    /// Releases the lock without closing the connection.
    ///
    /// # Errors
    /// Fails if the connection fails or the agent rejects the claim.
    #[boxed]
    pub async fn release(self) -> Result<(), HostError> {
        let request = UnlockRequest { claim: self.claim() };
        self.call("release the lock", async |mut it| it.unlock(request).await).await?;
        Ok(())
    }
}

impl Deref for Locked {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}
