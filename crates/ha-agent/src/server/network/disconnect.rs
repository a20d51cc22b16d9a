//! The closing of connections whose other side is gone.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use agent_api::DisconnectRequest;

use crate::error::AgentError;
use crate::host::system::sockets;
use crate::server::change::{Host, JournaledChange};

/// Answers the call `Disconnect`.
pub(crate) async fn serve(
    host: &Arc<Host>,
    mut request: DisconnectRequest,
) -> Result<(), AgentError> {
    let claim = request.claim.take();
    let journaled = JournaledChange::new(format!("disconnect {:?}", request.remote), &request);
    let invalid = |text: &str| AgentError::Invalid(format!("{text:?} is not an address"));
    let local: SocketAddr = request.local.parse().map_err(|_| invalid(&request.local))?;
    let remote: IpAddr = request.remote.parse().map_err(|_| invalid(&request.remote))?;
    let work = move |_: &_| {
        let mut all =
            sockets::accepted_at(local).map_err(AgentError::failed("list the connections"))?;
        all.retain(|connection| connection.remote.ip() == remote);
        all.iter()
            .try_for_each(sockets::close)
            .map_err(AgentError::failed("close a connection"))?;
        Ok(!all.is_empty())
    };
    host.change_files(claim, journaled, work).await.map(drop)
}
