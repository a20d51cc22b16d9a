//! Preflight checks of hosts. They run before the first change, so that a failed check leaves nothing behind.
//!
//! `hosts` checks each host on its own. `network` probes the connections between new hosts and their peers. Its results are evaluated by
//! `routes`, which lists the blocked connections, and by `differences`, which compares DNS results and MTUs.

mod differences;
mod hosts;
mod network;
mod routes;

pub use self::differences::Difference;
pub use self::hosts::{Access, Needs, PreflightError};
pub use self::network::{NetworkErrors, NetworkNeeds, Port};
pub use self::routes::BlockedRoutes;
