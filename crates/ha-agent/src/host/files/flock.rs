//! Exclusive locks on open files and directories.

use std::os::fd::AsFd;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

/// Locks a file or directory until it is closed. Returns false at once if someone else has the lock.
pub(crate) fn try_lock(file: impl AsFd) -> rustix::io::Result<bool> {
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::WOULDBLOCK) => Ok(false),
        locked => locked.map(|()| true),
    }
}
