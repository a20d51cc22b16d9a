//! The progress of the long transfers in this process, which the client requests for its log.

use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::host::system::clock;

static ALL: Mutex<Vec<Weak<State>>> = Mutex::new(Vec::new());

/// A transfer, which is listed until this value is dropped.
#[derive(Debug)]
pub(crate) struct Transfer(Arc<State>);

#[derive(Debug)]
struct State {
    what: String,
    done: AtomicU64,
    total: u64,
    /// The Unix time in nanoseconds.
    began: i64,
}

/// A reader whose bytes count as the progress of a transfer.
pub(crate) struct Counted<R> {
    reader: R,
    transfer: Transfer,
}

impl Transfer {
    /// Lists a new transfer of `total` bytes, or of an unknown size if that is 0.
    pub(crate) fn begin(what: String, total: u64) -> Self {
        let state = Arc::new(State { what, done: AtomicU64::new(0), total, began: clock::now() });
        all().push(Arc::downgrade(&state));
        Self(state)
    }

    pub(crate) fn advance(&self, bytes: usize) {
        self.0.done.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn of<R: Read>(self, reader: R) -> Counted<R> {
        Counted { reader, transfer: self }
    }
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.reader.read(into).inspect(|it| self.transfer.advance(*it))
    }
}

/// Returns the transfers that are in progress, oldest first.
pub(crate) fn running() -> Vec<agent_api::Transfer> {
    let describe = |it: Arc<State>| agent_api::Transfer {
        what: it.what.clone(),
        done: it.done.load(Ordering::Relaxed),
        total: it.total,
        milliseconds: u64::try_from((clock::now() - it.began) / 1_000_000).unwrap_or_default(),
    };
    all().iter().filter_map(Weak::upgrade).map(describe).collect()
}

fn all() -> MutexGuard<'static, Vec<Weak<State>>> {
    let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    all.retain(|it| 0 < it.strong_count());
    all
}
