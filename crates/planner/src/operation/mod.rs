//! Planners for one-off work on a running cluster, which changes nothing that the configuration describes (ADR 0032).
//!
//! [`Layer::check`] is the rule that decides whether hosts may stop. [`rolling`] restarts or defragments one host after another.
//! [`suspension`] takes hosts out of service until they are resumed or destroyed, and [`mark`] is what the hosts store about that.

mod layer;
pub mod mark;
mod refusal;
pub mod rolling;
pub mod suspension;

pub use self::layer::{Absence, Layer, LayerName, Role};
pub use self::refusal::Refusal;
