//! The defragmentation of this host's member, with the locks and the log that every occasion needs.

use std::fs::File;

use clients::etcd::Api;
use formats::defragmentation::Settings;

use super::cluster::{failed, status};
use crate::error::AgentError;
use crate::host::files::path_handle::Root;
use crate::host::log::log;
use crate::host::state::lock::{Asker, hold_for_service};
use crate::host::system::clock;

/// The holder of the host's locks, as an apply names it.
const CALLER: &str = "the defragmentation of etcd";

/// The log of one occasion, in which a repeated decision or error appears once.
pub(super) struct Log {
    occasion: String,
    last: String,
}

impl Log {
    pub(super) fn new(occasion: String) -> Self {
        Self { occasion, last: String::new() }
    }

    pub(super) fn note(&mut self, text: &str) {
        if self.last != text {
            log(&format!("{}: {text}", self.occasion));
            text.clone_into(&mut self.last);
        }
    }
}

/// Takes all locks of the host, which keeps an apply from restarting any member meanwhile. Returns `None` if one of them is held.
pub(super) fn lock_host(root: &Root, settings: &Settings) -> Result<Option<Vec<File>>, AgentError> {
    let (caller, process) = (CALLER.to_owned(), std::process::id());
    let asker = Asker { caller, process, now: clock::now() };
    settings.locks.iter().map(|it| hold_for_service(root, it, &asker)).collect()
}

/// Defragments the member, and logs its sizes.
pub(super) async fn defragment(own: &Api, log: &mut Log) -> Result<(), AgentError> {
    let before = status(&own.status().await.map_err(failed)?).size;
    let began = clock::now();
    own.defragment().await.map_err(failed)?;
    let took = (clock::now() - began) / 1_000_000;
    let after = status(&own.status().await.map_err(failed)?).size;
    log.note(&format!("defragmented from {before} to {after} bytes in {took} ms"));
    Ok(())
}
