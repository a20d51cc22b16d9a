//! Requests that the checks of several resources share.

use std::net::SocketAddr;

use clients::kubernetes::CallError;
use host::{Host, HostError, Stream};
use planner::trial::{Outcome, Outcomes, Report};

use crate::engine::{Fleet, FleetKey, chain};

/// Runs the checks of one host.
pub(in crate::drivers) async fn on_host<A>(
    fleet: &Fleet,
    key: &FleetKey,
    check: impl Fn(Host) -> A + Sync,
) -> Report
where
    A: Future<Output = Result<Outcomes, HostError>> + Send,
{
    let mut answers = fleet.observe_some(&[key.clone()].into(), |_, host| check(host)).await;
    match answers.remove(key) {
        Some(Ok(outcomes)) => Report::Checked(outcomes),
        Some(Err(error)) if !error.is_transient() => {
            Report::NotServing(Outcome::Slow(chain(&error)))
        }
        Some(Err(_)) | None => Report::NoAnswer,
    }
}

/// Connects to an address of the host, and makes a request to the API there.
pub(in crate::drivers) async fn ask_api<A>(
    host: &Host,
    address: SocketAddr,
    request: impl FnOnce(Box<dyn Stream>) -> A,
) -> Outcome
where
    A: Future<Output = Result<Outcome, CallError>>,
{
    let stream = match host.forward(&address.to_string()).await {
        Ok(stream) => stream,
        Err(HostError::Failed { reason, .. }) => return Outcome::Error(reason),
        Err(error) => return Outcome::Slow(chain(&error)),
    };
    request(Box::new(stream)).await.unwrap_or_else(|error| {
        let is_overload =
            matches!(error, CallError::Late(_)) || matches!(error.status(), Some(429 | 500..));
        if is_overload { Outcome::Slow(chain(&error)) } else { Outcome::Error(chain(&error)) }
    })
}
