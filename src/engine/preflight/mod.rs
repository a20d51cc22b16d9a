//! Whether hosts are fit for what is to be put on them: asked before the first change, so that a refusal leaves nothing.
//!
//! `hosts` judges each host alone, `network` asks new hosts and their peers about each other. What that means is decided in `routes`,
//! the table of who cannot reach whom, and in `differences`.

mod differences;
mod hosts;
mod network;
mod routes;

pub use self::differences::Difference;
pub use self::hosts::{Access, Needs, PreflightError};
pub use self::network::{NetworkErrors, NetworkNeeds, Port};
pub use self::routes::BlockedRoutes;
