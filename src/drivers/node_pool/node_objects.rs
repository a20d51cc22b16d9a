//! Reads of Node objects. The list of all is large in a large cluster, so most callers ask for a part.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use host::HostError;
use planner::kubernetes::all_nodes;
use planner::node_pool::node::Node;

use crate::drivers::control_plane::Session;

/// The number of nodes up to which each is read with a request of its own.
const MAX_SINGLE_READS: usize = 50;

/// The number of nodes that a pool reads in addition to its own. In a small cluster, that is the whole list.
const SAMPLE_SIZE: usize = 20;

/// Lists all Node objects of the cluster.
///
/// # Errors
/// No API server answers.
pub async fn nodes(session: &Session) -> Result<Vec<Node>, HostError> {
    session.list(&all_nodes(), "").await
}

/// Lists the Node objects that have the label of one of these pools.
///
/// # Errors
/// No API server answers.
pub async fn nodes_of_pools(session: &Session, pools: &[&str]) -> Result<Vec<Node>, HostError> {
    session.list_labelled(&all_nodes(), &Node::of_pools(pools)).await
}

/// Reads those of the named Node objects that exist.
pub(crate) async fn named_nodes(
    session: &Session,
    names: &BTreeSet<&str>,
) -> Result<Vec<Node>, HostError> {
    if MAX_SINGLE_READS < names.len() {
        let mut all = nodes(session).await?;
        all.retain(|node| names.contains(node.name()));
        return Ok(all);
    }
    let keys: Vec<_> = names.iter().map(|name| Node::key(name)).collect();
    let found = try_join_all(keys.iter().map(|key| session.get::<Node>(key))).await?;
    Ok(found.into_iter().flatten().collect())
}

/// The Node objects that concern a pool.
#[derive(Debug)]
pub(super) struct PoolNodes {
    /// The nodes with the pool's label or with one of its names, and a Ready one if the cluster has any. Sorted by name.
    pub(super) nodes: Vec<Node>,
    /// The number of all nodes of the cluster.
    pub(super) count: usize,
}

impl PoolNodes {
    /// Reads the nodes of a pool. `pools` has its present and former names.
    pub(super) async fn read(
        session: &Session,
        pools: &[&str],
        mut names: BTreeSet<&str>,
    ) -> Result<Self, HostError> {
        let (mut found, count) =
            session.first_page::<Node>(&all_nodes(), names.len() + SAMPLE_SIZE).await?;
        if count != Some(found.len()) {
            found.extend(nodes_of_pools(session, pools).await?);
            for node in &found {
                names.remove(node.name());
            }
            if count.is_none() || !found.iter().any(Node::is_ready) {
                found = nodes(session).await?;
            } else {
                found.extend(named_nodes(session, &names).await?);
            }
        }
        // Of two readings of a node, the later one stays.
        found.reverse();
        found.sort_by(|a, b| a.name().cmp(b.name()));
        found.dedup_by(|a, b| a.name() == b.name());
        Ok(Self { count: count.unwrap_or(found.len()), nodes: found })
    }
}
