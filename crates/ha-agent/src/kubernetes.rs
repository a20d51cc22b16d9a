//! The first right in a cluster of Kubernetes: who may administrate it.
//!
//! A user of the group `system:masters` has to give it away. Its certificate is signed here, for minutes, and is gone with
//! the call.

use std::sync::Arc;

use agent_api::{BindAdministratorsReply, BindAdministratorsRequest};
use clients::kubernetes::{Api, Binding, CallError, NameError};

use super::change::{Host, JournaledChange};
use super::error::AgentError;
use super::path_handle::HostPath;
use super::{clock, forward, pki};

/// `--goaway-chance` ends one connection in a thousand requests, whichever that is.
const RECONNECTS: usize = 3;

/// Binds both, or reports which of them was refused.
pub(super) async fn bind(
    host: &Arc<Host>,
    mut request: BindAdministratorsRequest,
) -> Result<BindAdministratorsReply, AgentError> {
    let claim = request.claim.take();
    let ca = HostPath::parse(&request.ca)?;
    let invalid = |it: NameError| AgentError::Invalid(it.to_string());
    let bindings = [
        Binding::administrators(&request.group).map_err(invalid)?,
        Binding::of_kubelet_client(&request.kubelet_client).map_err(invalid)?,
    ];
    let (group, server) = (&request.group, request.server.clone());
    let journaled =
        JournaledChange::new(format!("let {group:?} administrate through {server}"), &request);
    let at = Arc::clone(host);
    let work = async move { through(&at, &server, ca, &bindings).await };
    let changed = host.change(claim, journaled, work).await?;
    Ok(BindAdministratorsReply { changed })
}

async fn through(
    host: &Arc<Host>,
    server: &str,
    ca: HostPath,
    bindings: &[Binding],
) -> Result<bool, AgentError> {
    let explain = |error: CallError| {
        AgentError::failed(format!("give rights through {server}"))(std::io::Error::other(error))
    };
    let credentials = host.blocking(move |it| pki::of_masters(&it.root, &ca, clock::now())).await?;
    let mut changed = false;
    for binding in bindings {
        let bind = || async {
            let (stream, address) = forward::connect(server).await?;
            let api = Api::open(stream, address.ip(), &credentials).await.map_err(explain)?;
            Ok(api.bind(binding).await)
        };
        changed |= reconnecting(bind).await?.map_err(explain)?;
    }
    Ok(changed)
}

/// Repeats a call that opens its own connection while that breaks. The outer error is that of connecting.
async fn reconnecting<T, A>(call: impl Fn() -> A) -> Result<Result<T, CallError>, AgentError>
where
    A: Future<Output = Result<Result<T, CallError>, AgentError>>,
{
    for _ in 0..RECONNECTS {
        match call().await? {
            Err(CallError::Broken(..)) => {}
            answer => return Ok(answer),
        }
    }
    call().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn repeats_only_broken_calls() {
        let broken = || CallError::Broken("POST".to_owned(), "channel closed".into());
        let late = || CallError::Late("POST".to_owned());
        let cases: [(&dyn Fn() -> CallError, _, _); 3] =
            [(&broken, 1, (true, 2)), (&broken, 9, (false, 4)), (&late, 1, (false, 1))];
        for (error, failures, expected) in cases {
            let calls = Cell::new(0);
            let call = || async {
                calls.set(calls.get() + 1);
                Ok(if calls.get() <= failures { Err(error()) } else { Ok(()) })
            };
            let answer = reconnecting(call).await.unwrap();
            assert_eq!((answer.is_ok(), calls.get()), expected);
        }
    }
}
