//! Service supervision for hosts without systemd. Each service gets a small supervisor process, which outlives the agent that started
//! it.
//!
//! `services::supervisor` is that process. It reads the same unit file as systemd would, holds a lock while it runs, keeps the binary
//! running, logs its output, and writes a state file. The agent (`control`) reads that file and controls the supervisor with signals:
//! TERM stops, HUP reloads, USR1 rereads the unit, and USR2 skips the restart delay.
//!
//! Limits: services are not started at boot, and a unit's hardening options are not enforced.

mod control;
pub(crate) mod identity;
pub(crate) mod lock;
pub(crate) mod log;
pub(crate) mod protocol;
pub(crate) mod state;
pub(crate) mod units;

use std::time::Duration;

pub(crate) use self::control::{act, observe};
pub(crate) use self::log::{logs, tail};

/// The time that a service gets to stop on its own before `Action::End` kills it.
pub(crate) const GRACE: Duration = Duration::from_secs(2);
