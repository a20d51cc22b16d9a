//! The common handling of calls that change a fake host: the lock check, the transcript and injected failures.

use std::future::pending;

use agent_api::service_request::Action;
use agent_api::{Claim, ServiceReply, ServiceRequest};
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status};

use super::state::State;
use super::{Failure, FakeHost};

/// The server side of one connection.
pub(super) struct Calls {
    pub(super) host: FakeHost,
    ends: CancellationToken,
}

impl Calls {
    pub(super) fn new(host: FakeHost, ends: CancellationToken) -> Self {
        Self { host, ends }
    }

    /// Performs a change and adds `line` to the transcript, unless an injected failure prevents it.
    pub(super) async fn change<T>(
        &self,
        claim: Option<Claim>,
        line: String,
        work: impl FnOnce(&mut State) -> Result<T, Status>,
    ) -> Result<Response<T>, Status> {
        self.host.state().admit(claim.as_ref())?;
        let from_around = self.host.comes(Some(&line));
        let outcome = {
            let mut state = self.host.state();
            let failure = match state.failure.take() {
                Some((0, failure)) => Some(failure),
                Some((left, failure)) => {
                    state.failure = Some((left - 1, failure));
                    None
                }
                None => from_around,
            };
            match failure {
                Some(Failure::LostBefore) => None,
                Some(Failure::Refused(text)) => return Err(Status::internal(text)),
                after => {
                    state.transcript.push(line);
                    let done = work(&mut state);
                    if after.is_some() { None } else { Some(done) }
                }
            }
        };
        let Some(done) = outcome else {
            self.ends.cancel();
            return pending().await;
        };
        done.map(Response::new)
    }
    /// Handles a `Service` call.
    pub(super) async fn serve(
        &self,
        request: ServiceRequest,
    ) -> Result<Response<ServiceReply>, Status> {
        let action = request.action();
        if action == Action::Observe {
            let unit = Some(self.host.state().unit(&request.unit));
            return Ok(Response::new(ServiceReply { unit }));
        }
        let verb = action.as_str_name().to_lowercase().replace('_', " ");
        let line = format!("{verb} {}", request.unit).trim_end().to_owned();
        self.change(request.claim, line, |state| {
            if action == Action::ReadUnits {
                return Ok(ServiceReply { unit: None });
            }
            state.act(action, &request.unit)?;
            Ok(ServiceReply { unit: Some(state.unit(&request.unit)) })
        })
        .await
    }
}
