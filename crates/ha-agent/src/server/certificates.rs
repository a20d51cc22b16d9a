//! Handlers of the calls that create keys and certificates.

use std::sync::Arc;

use agent_api::{
    MakeCaReply, MakeCaRequest, MakeCsrReply, MakeCsrRequest, MakeKeyReply, MakeKeyRequest,
    SignReply, SignRequest,
};

use super::change::{Host, JournaledChange};
use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::pki;
use crate::host::system::clock;

pub(super) async fn make_key(
    host: &Arc<Host>,
    mut request: MakeKeyRequest,
) -> Result<MakeKeyReply, AgentError> {
    let claim = request.claim.take();
    let path = HostPath::parse(&request.path)?;
    let journaled = JournaledChange::new(format!("make the key {path}"), &request);
    let work = move |root: &Root| pki::make_key(root, &path, &request);
    host.change_files(claim, journaled, work).await
}

pub(super) async fn make_csr(
    host: &Arc<Host>,
    request: MakeCsrRequest,
) -> Result<MakeCsrReply, AgentError> {
    host.blocking(move |host| pki::make_csr(&host.root, &request)).await
}

pub(super) async fn make_ca(
    host: &Arc<Host>,
    mut request: MakeCaRequest,
) -> Result<MakeCaReply, AgentError> {
    let claim = request.claim.take();
    let path = HostPath::parse(&request.directory)?;
    let journaled = JournaledChange::new(format!("make a CA in {path}"), &request);
    let work = move |root: &Root| pki::make_ca(root, &path, &request, clock::now());
    host.change_files(claim, journaled, work).await
}

/// Signs a certificate. Only a short-lived client certificate can be signed without a lock.
pub(super) async fn sign(
    host: &Arc<Host>,
    mut request: SignRequest,
) -> Result<SignReply, AgentError> {
    let claim = request.claim.take();
    let path = HostPath::parse(&request.ca)?;
    let name = request.subject.as_ref().map_or("", |subject| &subject.common_name);
    let journaled =
        JournaledChange::new(format!("sign a certificate for {name:?} with {path}"), &request);
    let skips_lock = claim.is_none() && pki::is_short_lived(&request);
    let work = move |root: &Root| pki::sign(root, &path, &request, clock::now());
    if skips_lock {
        return host.blocking(move |host| work(&host.root)).await;
    }
    host.change_files(claim, journaled, work).await
}
