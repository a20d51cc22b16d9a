//! Service supervision for hosts without systemd. Each service gets a small supervisor process, which outlives the agent that started
//! it.
//!
//! `supervisor` is that process. It reads the same unit file as systemd would, holds a lock while it runs, keeps the binary running,
//! logs its output, and writes a state file. The agent (`control`) reads that file and controls the supervisor with signals: TERM stops,
//! HUP reloads, USR1 rereads the unit, and USR2 skips the restart delay. `launch` runs between the supervisor and the binary: it
//! arranges for the binary to die with the supervisor, and then executes it.
//!
//! Limits: services are not started at boot, and a unit's hardening options are not enforced.

mod child;
mod control;
mod identity;
mod launch;
mod lock;
mod log;
mod notify;
mod protocol;
mod state;
mod supervisor;
mod units;

pub(super) use self::control::{act, observe};
pub(super) use self::launch::launch;
pub(super) use self::log::{logs, tail};
pub(super) use self::supervisor::supervise;
