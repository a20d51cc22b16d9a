//! The interface between the convergence loop and a resource's hosts and planner.

use std::error::Error;
use std::future::Future;

use planner::{Next, Step};

use host::HostError;

/// A set of hosts that can be observed and changed, together with their desired state.
pub trait World: Send {
    /// The result of one observation. A host that did not answer is included and marked as unobserved.
    type Observed: Send + Sync;
    /// A single action that the planner can request.
    type Step: Step;
    /// The planner's reason for refusing to continue.
    type Refusal: Error + Send + Sync + 'static;

    /// Observes all hosts without changing them.
    ///
    /// # Assumptions
    /// An [interrupted](HostError::Interrupted) call has finished before its host is observed: the agent holds the host's lock until the
    /// call ends, and observing acquires that lock. Otherwise a step could be repeated while it is still running.
    ///
    /// The future may be dropped before it completes, when the run is cancelled or times out.
    ///
    /// # Errors
    /// Fails if no usable state could be observed at all.
    fn observe(&mut self) -> impl Future<Output = Result<Self::Observed, HostError>> + Send;

    /// Asks the planner what to do next, given `observed`. Must be pure and fast.
    fn next(&self, observed: &Self::Observed) -> Next<Self::Step, Self::Refusal>;

    /// Performs one step and returns as soon as the hosts have answered; later observations show the step's effect. The loop never drops
    /// this future, so the implementation must set its own timeouts.
    ///
    /// # Errors
    /// If the step fails on several hosts, returns the most severe error: `Interrupted`, then `Failed`, then `Unreachable`.
    fn perform(&mut self, step: &Self::Step) -> impl Future<Output = Result<(), HostError>> + Send;
}
