//! The remains of another installation, which would keep a kubelet from starting.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use host::messages::listener::Protocol;
use host::messages::{FactsRequest, Listener};
use host::{Host, HostError};
use planner::node_pool::drop_ins::{DIRECTORIES, replaces_command};
use planner::node_pool::{Obstacle, Settings};

use crate::drivers::node_pool::KUBELET;

/// Returns the first obstacle on a host on which the pool has never started a kubelet.
pub(super) async fn obstacle(
    host: &Host,
    settings: &Settings,
) -> Result<Option<Obstacle>, HostError> {
    if let Some(path) = overriding_drop_in(host, KUBELET).await? {
        return Ok(Some(Obstacle::DropIn(path)));
    }
    let units = vec![KUBELET.to_owned()];
    let facts =
        host.facts(FactsRequest { units, listeners: true, ..FactsRequest::default() }).await?;
    // An interrupted apply may have started the pool's own kubelet.
    if facts.units.iter().any(|unit| unit.process != 0) {
        return Ok(None);
    }
    let listeners: Vec<_> = facts.listeners.iter().filter_map(tcp_socket).collect();
    Ok(settings.taken_port(&listeners).map(Obstacle::Port))
}

fn tcp_socket(listener: &Listener) -> Option<SocketAddr> {
    let socket = SocketAddr::new(listener.address.parse().ok()?, listener.port.try_into().ok()?);
    (listener.protocol() == Protocol::Tcp).then_some(socket)
}

/// Returns the path of a drop-in that replaces the command of a unit.
pub(crate) async fn overriding_drop_in(
    host: &Host,
    unit: &str,
) -> Result<Option<String>, HostError> {
    let directories = DIRECTORIES.map(|it| format!("{it}/{unit}.d").into()).into();
    let facts = host.facts(FactsRequest { directories, ..FactsRequest::default() }).await?;
    let mut seen = BTreeSet::new();
    for directory in &facts.directories {
        for name in &directory.names {
            if name.strip_suffix(".conf").is_none() || !seen.insert(name) {
                continue;
            }
            let path = format!("{}/{name}", String::from_utf8_lossy(&directory.path));
            let content = match host.read(&path, 0).await {
                // The agent follows no link. A drop-in that is one usually leads to /dev/null, to hide another.
                Err(HostError::Failed { .. }) => continue,
                read => read?.content,
            };
            if replaces_command(&String::from_utf8_lossy(&content)) {
                return Ok(Some(path));
            }
        }
    }
    Ok(None)
}
