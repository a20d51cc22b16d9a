//! Host locks that are released when the agent exits, with generation numbers that never decrease.
//!
//! A lock is an `flock` on an open file, held by a process that exits with its client, so no run has to decide whether a lock is stale.
//! The file is never replaced or removed, because two files would be two independent locks.

use std::collections::HashMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, Write as _};
use std::sync::{Arc, Mutex, PoisonError};

use agent_api::lock_reply::Outcome as Reported;
use agent_api::{Claim, Holder};
use rustix::fs::{Mode, OFlags, openat};

use super::{directory, line_format};
use crate::error::AgentError;
use crate::host::files::flock::try_lock;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::Root;
use crate::host::files::put::{Wanted, put};
use crate::host::files::{name, observe};

const DIRECTORY: &str = "locks";
/// The line that a holder appends to the lock file once its client has disconnected.
const ENDING: &str = "ending";
/// The maximum size to read from a lock or generation file, which is normally one short line.
const MAX_BYTES: u64 = 64 << 10;

/// The locks that this agent holds.
#[derive(Debug, Default)]
pub(crate) struct Locks(Mutex<HashMap<String, Arc<Held>>>);

/// A lock that this agent holds. Each running step keeps a reference to it, so the lock outlives the steps.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) name: String,
    pub(crate) generation: u64,
    pub(crate) caller: String,
    locked: File,
}

/// The result of an attempt to take a lock.
#[derive(Debug)]
pub(crate) enum Outcome {
    Held(Arc<Held>),
    Taken(Holder),
    /// The requested generation is older than the last granted generation, which this variant holds.
    Outdated(u64),
}

impl From<Outcome> for Reported {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Held(held) => {
                Self::Held(Claim { lock: held.name.clone(), generation: held.generation })
            }
            Outcome::Taken(holder) => Self::Taken(holder),
            Outcome::Outdated(last) => Self::Outdated(last),
        }
    }
}

/// The client and agent process that request a lock, and the time of the request.
#[derive(Clone, Debug)]
pub(crate) struct Asker {
    pub(crate) caller: String,
    pub(crate) process: u32,
    /// Nanoseconds since 1970.
    pub(crate) now: i64,
}

impl Locks {
    /// Takes a lock, or reports its current holder. Never waits.
    pub(crate) fn take(
        &self,
        root: &Root,
        claim: &Claim,
        asker: &Asker,
    ) -> Result<Outcome, AgentError> {
        name::file("lock", &claim.lock)?;
        let mut file = open(root, &claim.lock)?;
        if !try_lock(&file).map_err(AgentError::failed(format!("lock {}", claim.lock)))? {
            return Ok(Outcome::Taken(holder(file)));
        }
        let last = last_generation(root, &claim.lock)?;
        let generation = match grant(claim.generation, last) {
            Grant::Given(number) => number,
            Grant::Outdated => return Ok(Outcome::Outdated(last)),
            Grant::Exhausted => {
                let lock = &claim.lock;
                return Err(AgentError::Refused(format!(
                    "the generation counter of the lock {lock:?} is exhausted"
                )));
            }
        };
        note_generation(root, &claim.lock, generation)?;
        note_holder(&mut file, generation, asker)
            .map_err(AgentError::failed(format!("record the holder of the lock {}", claim.lock)))?;
        let held = Arc::new(Held {
            name: claim.lock.clone(),
            generation,
            caller: asker.caller.clone(),
            locked: file,
        });
        self.held().insert(claim.lock.clone(), Arc::clone(&held));
        Ok(Outcome::Held(held))
    }

    /// Releases a lock. It becomes free once the steps that use it have finished.
    pub(crate) fn release(&self, claim: Option<&Claim>) -> Result<(), AgentError> {
        let held = self.claimed(claim)?;
        self.held().remove(&held.name);
        Ok(())
    }

    /// Marks all held locks as ending, which tells other clients that this agent will exit after its running steps.
    pub(crate) fn report_end(&self) {
        for held in self.held().values() {
            // If the write fails, other clients are refused as though this agent were still active.
            let _ = (&held.locked).write_all(format!("{ENDING}\n").as_bytes());
        }
    }

    /// Returns the lock that `claim` names. Fails unless this agent holds the lock in the claimed generation.
    pub(crate) fn claimed(&self, claim: Option<&Claim>) -> Result<Arc<Held>, AgentError> {
        let Some(claim) = claim else {
            return Err(AgentError::Invalid(
                "a call that changes the host must name the lock that it holds".to_owned(),
            ));
        };
        let Claim { lock, generation } = claim;
        match self.held().get(lock) {
            Some(held) if held.generation == *generation => Ok(Arc::clone(held)),
            Some(held) => Err(AgentError::Refused(format!(
                "the lock {lock:?} is held in generation {}, not {generation}",
                held.generation
            ))),
            None => {
                Err(AgentError::Refused(format!("the lock {lock:?} is not held by this agent")))
            }
        }
    }

    fn held(&self) -> std::sync::MutexGuard<'_, HashMap<String, Arc<Held>>> {
        // Poisoning is harmless: the map is only changed by single inserts and removals.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Takes a lock without a new generation, for a change that lasts milliseconds. Runs are locked out until the returned file is closed.
/// Returns `None` if the lock is already held.
pub(crate) fn try_hold(root: &Root, lock: &str) -> Result<Option<File>, AgentError> {
    let file = open(root, lock)?;
    let is_ours = try_lock(&file).map_err(AgentError::failed(format!("lock {lock}")))?;
    Ok(is_ours.then_some(file))
}

/// Takes a lock like [`try_hold`], for a longer task of a service. The lock is marked as ending, so that a run waits for it.
pub(crate) fn hold_for_service(
    root: &Root,
    lock: &str,
    asker: &Asker,
) -> Result<Option<File>, AgentError> {
    let Some(mut file) = try_hold(root, lock)? else { return Ok(None) };
    note_holder(&mut file, 0, asker)
        .and_then(|()| file.write_all(format!("{ENDING}\n").as_bytes()))
        .map_err(AgentError::failed(format!("record the holder of the lock {lock}")))?;
    Ok(Some(file))
}

/// Waits until no other agent holds a lock of the whole host, and holds it until the file is closed. Blocks.
pub(crate) fn wait_for(root: &Root, lock: &str) -> Result<File, AgentError> {
    let file = open(root, lock)?;
    file.lock().map_err(AgentError::failed(format!("lock {lock}")))?;
    Ok(file)
}

fn open(root: &Root, lock: &str) -> Result<File, AgentError> {
    let handle = directory::handle(root, DIRECTORY, &format!("{lock}.lock"))?;
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = openat(handle.parent(), handle.name(), flags, Mode::RUSR | Mode::WUSR);
    file.map(File::from).map_err(handle.failed("open"))
}

fn note_holder(file: &mut File, generation: u64, asker: &Asker) -> std::io::Result<()> {
    let [generation, process, since] =
        [generation.to_string(), asker.process.to_string(), asker.now.to_string()];
    let line = line_format::render(&[&asker.caller, &generation, &process, &since]);
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(line.as_bytes())
}

/// Reads the holder from a lock file. Returns an empty holder if there is no line, as happens just after the lock is taken.
fn holder(file: File) -> Holder {
    let mut text = String::new();
    // If the file is unreadable, the lock is still held, by an unknown holder.
    let _ = file.take(MAX_BYTES).read_to_string(&mut text);
    let mut lines = text.lines();
    let Some([caller, generation, process, since]) = lines.next().and_then(line_format::parse)
    else {
        return Holder::default();
    };
    Holder {
        caller,
        generation: generation.parse().unwrap_or_default(),
        process: process.parse().unwrap_or_default(),
        since: since.parse::<i64>().unwrap_or_default() / 1_000_000_000,
        ending: lines.next() == Some(ENDING),
    }
}

fn last_generation(root: &Root, lock: &str) -> Result<u64, AgentError> {
    let handle = directory::handle(root, DIRECTORY, &format!("{lock}.generation"))?;
    let (_, text) = observe::read(&handle, MAX_BYTES)?;
    if text.is_empty() {
        return Ok(0);
    }
    // Restarting from 0 could let a superseded run pass as the newest.
    let number = String::from_utf8(text).ok().and_then(|it| it.trim_end().parse().ok());
    number
        .ok_or_else(|| AgentError::Refused(format!("{} does not contain a number", handle.path())))
}

fn note_generation(root: &Root, lock: &str, generation: u64) -> Result<(), AgentError> {
    let handle = directory::handle(root, DIRECTORY, &format!("{lock}.generation"))?;
    let content = format!("{generation}\n");
    let mode = Mode::RUSR | Mode::WUSR;
    let wanted = Wanted { content: content.as_bytes(), mode, owner: Owner::of_agent() };
    put(&handle, wanted).map(drop)
}

/// The decision on whether a run may start or continue with a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Grant {
    Given(u64),
    /// A later run has taken the lock in the meantime.
    Outdated,
    Exhausted,
}

/// Decides which generation to grant. `asked` is 0 to request a new generation, or an earlier granted generation to continue it. The
/// lock separates concurrent runs; this check rejects a run that resumes after a later run has superseded it.
fn grant(asked: u64, last: u64) -> Grant {
    match asked {
        0 => last.checked_add(1).map_or(Grant::Exhausted, Grant::Given),
        number if number < last => Grant::Outdated,
        number => Grant::Given(number),
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Runs take the lock one after another on arbitrary hosts. One of them then resumes late and tries to continue.
        #[test]
        fn refuses_superseded_run(
            runs in vec(vec(0_usize..4, 1..4), 1..8),
            late in any::<prop::sample::Index>(),
        ) {
            let (mut last, mut given) = ([0; 4], Vec::new());
            for hosts in &runs {
                let mut numbers = Vec::new();
                for host in hosts {
                    let Grant::Given(number) = grant(0, last[*host]) else { panic!("does not contain a number") };
                    prop_assert!(number > last[*host]);
                    last[*host] = number;
                    numbers.push((*host, number));
                }
                given.push(numbers);
            }
            let late = late.index(runs.len());
            for (at, (host, number)) in given[late].iter().enumerate() {
                let overtaken = given[late][at + 1..].iter().any(|it| it.0 == *host)
                    || given[late + 1..].iter().flatten().any(|it| it.0 == *host);
                prop_assert_eq!(grant(*number, last[*host]) == Grant::Outdated, overtaken);
            }
        }
    }

    #[test]
    fn refuses_last_generation() {
        assert_eq!(grant(0, u64::MAX), Grant::Exhausted);
        assert_eq!(grant(u64::MAX, u64::MAX), Grant::Given(u64::MAX));
    }

    fn ask(locks: &Locks, root: &Root, generation: u64, caller: &str) -> Outcome {
        let asker = Asker { caller: caller.to_owned(), process: 7, now: 5_000_000_001 };
        locks.take(root, &Claim { lock: "etcd".to_owned(), generation }, &asker).unwrap()
    }

    fn generation(outcome: &Outcome) -> Option<u64> {
        if let Outcome::Held(held) = outcome { Some(held.generation) } else { None }
    }

    #[test]
    fn names_holder_of_lock() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let (first, second) = (Locks::default(), Locks::default());
        assert_eq!(generation(&ask(&first, &root, 0, "anna\t@\na")), Some(1));
        let Outcome::Taken(holder) = ask(&second, &root, 0, "bert") else { panic!("two holders") };
        let caller = "anna\t@\na".to_owned();
        assert_eq!(holder, Holder { caller, generation: 1, process: 7, since: 5, ending: false });
        // The holder cannot take the lock a second time either.
        assert!(matches!(ask(&first, &root, 0, "anna"), Outcome::Taken(_)));
        drop(first);
        assert_eq!(generation(&ask(&second, &root, 0, "bert")), Some(2));
    }

    #[test]
    fn reports_dead_holder_until_step_ends() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let (first, second) = (Locks::default(), Locks::default());
        let reported = || match ask(&second, &root, 0, "bert") {
            Outcome::Taken(holder) => Some((holder.caller, holder.ending)),
            _ => None,
        };
        let step = ask(&first, &root, 0, "anna");
        assert_eq!(reported(), Some(("anna".to_owned(), false)));
        first.report_end();
        drop(first);
        assert_eq!(reported(), Some(("anna".to_owned(), true)));
        drop(step);
        assert_eq!(reported(), None);
        // The next holder overwrites the file, including the `ending` line.
        let Outcome::Taken(holder) = ask(&Locks::default(), &root, 0, "cora") else {
            panic!("two")
        };
        assert_eq!((holder.caller.as_str(), holder.ending), ("bert", false));
    }

    #[test]
    fn refuses_older_generation() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        for (asked, given) in [(7, Some(7)), (7, Some(7)), (6, None), (0, Some(8)), (7, None)] {
            let outcome = ask(&Locks::default(), &root, asked, "anna");
            assert_eq!(generation(&outcome), given, "{outcome:?}");
        }
        let file = dir.path().join("var/lib/ha-agent/locks/etcd.generation");
        std::fs::write(file, "x").unwrap();
        let asker = Asker { caller: String::new(), process: 1, now: 0 };
        let claim = Claim { lock: "etcd".to_owned(), generation: 0 };
        Locks::default().take(&root, &claim, &asker).unwrap_err();
    }

    #[test]
    fn accepts_claim_of_held_lock() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        let locks = Locks::default();
        let claim = |generation| Claim { lock: "etcd".to_owned(), generation };
        locks.claimed(None).unwrap_err();
        locks.claimed(Some(&claim(1))).unwrap_err();
        ask(&locks, &root, 0, "anna");
        locks.claimed(Some(&claim(2))).unwrap_err();
        let step = locks.claimed(Some(&claim(1))).unwrap();
        locks.release(Some(&claim(1))).unwrap();
        locks.claimed(Some(&claim(1))).unwrap_err();
        // The running step still holds the lock.
        assert!(matches!(ask(&Locks::default(), &root, 0, "bert"), Outcome::Taken(_)));
        drop(step);
        assert_eq!(generation(&ask(&Locks::default(), &root, 0, "bert")), Some(2));
    }

    #[test]
    fn makes_run_wait_for_service() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root::open(Some(directory.path())).unwrap();
        let service = Asker { caller: "a service".to_owned(), process: 7, now: 0 };
        let held = hold_for_service(&root, "x", &service).unwrap();
        assert!(held.is_some());
        let claim = Claim { lock: "x".to_owned(), generation: 0 };
        let run = Asker { caller: "a run".to_owned(), ..service.clone() };
        let outcome = Locks::default().take(&root, &claim, &run).unwrap();
        let Outcome::Taken(holder) = outcome else { panic!("{outcome:?}") };
        assert_eq!((holder.caller.as_str(), holder.ending), ("a service", true));
        assert!(hold_for_service(&root, "x", &service).unwrap().is_none());
    }
}
