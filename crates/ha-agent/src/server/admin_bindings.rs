//! The initial role bindings of a Kubernetes cluster, which authorise its administrators.
//!
//! Creating them requires a user in the group `system:masters`. That user's certificate is signed on this host, is valid for minutes,
//! and is discarded when the call ends.

use std::sync::Arc;

use agent_api::{BindAdministratorsReply, BindAdministratorsRequest};
use clients::kubernetes::{Binding, CallError, NameError};

use crate::error::AgentError;
use crate::host::files::path_handle::HostPath;
use crate::host::system::clock;
use crate::host::{local_port, pki};
use crate::server::change::{Host, JournaledChange};

/// Creates the role bindings for the administrators' group and for the kubelet client, and restores the administrators' role.
pub(crate) async fn bind(
    host: &Arc<Host>,
    mut request: BindAdministratorsRequest,
) -> Result<BindAdministratorsReply, AgentError> {
    let claim = request.claim.take();
    let ca = HostPath::parse(&request.ca)?;
    let invalid = |it: NameError| AgentError::Invalid(it.to_string());
    let bindings = [
        Binding::administrators(&request.group).map_err(invalid)?,
        Binding::for_kubelet_client(&request.kubelet_client).map_err(invalid)?,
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
        AgentError::failed(format!("grant cluster roles through {server}"))(std::io::Error::other(
            error,
        ))
    };
    let credentials = host.blocking(move |it| pki::of_masters(&it.root, &ca, clock::now())).await?;
    let (stream, address) = local_port::connect(server).await?;
    let api = local_port::open_api(stream, address, &credentials).await.map_err(explain)?;
    let mut changed = api.restore_admin_role().await.map_err(explain)?;
    for binding in bindings {
        changed |= api.bind(binding).await.map_err(explain)?;
    }
    Ok(changed)
}
