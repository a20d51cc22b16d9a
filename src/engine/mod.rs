//! The one loop: observe, ask the planner, perform, and observe again (ADR 0002).
//!
//! [`converge`] brings a [`World`] to what is desired. [`steps_of`] reports beforehand what it would do;
//! [`ApprovedChanges`] is what of that the plan has shown and apply may not go beyond. [`record`] is what a host
//! remembers of those who change it.

mod approved;
mod backoff;
mod converge;
mod fleet;
pub mod preflight;
pub mod record;
mod step_plan;
mod stopped;
mod world;

#[cfg(test)]
mod fake;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;

pub use self::approved::ApprovedChanges;
pub use self::backoff::Backoff;
pub use self::converge::{Converged, Performed, Run, converge};
pub use self::fleet::{Answers, Fleet, chain, most_severe};
pub use self::step_plan::{End, StepPlan, steps_of, warning};
pub use self::stopped::Stopped;
pub use self::world::World;
