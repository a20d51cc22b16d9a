//! The Kubernetes nodes of a cluster, for the operations that drain them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host::HostError;
use planner::kubernetes::all_nodes;
use planner::node_pool::Cordon;
use planner::node_pool::eviction::DrainPolicy;
use planner::node_pool::node::{Drainer, Node};

use super::Cluster;
use crate::drivers::control_plane::Session;
use crate::drivers::node_pool::{drain, named_nodes, nodes, uncordon, verified_cordon};
use crate::engine::Run;

/// Minimum time for which a refused uncordon is repeated. A resumption has no drain timeout.
const MIN_UNCORDON_LIMIT: Duration = Duration::from_mins(1);

/// The Node objects that an operation is about, from all control planes whose API answers.
#[derive(Debug, Default)]
pub(super) struct Nodes(Vec<Api>);

#[derive(Debug)]
struct Api {
    session: Session,
    nodes: Vec<Node>,
}

/// A Node object, and the API that has it.
#[derive(Clone, Copy)]
pub(super) struct FoundNode<'a> {
    session: &'a Session,
    pub(super) node: &'a Node,
}

impl Nodes {
    /// Reads the nodes on `machines`, and those with these `names`. `machines` has the key of each host with a kubelet, by its machine
    /// ID. A node usually has the name of its host, or the name that `self` knows. Only otherwise are all nodes listed.
    ///
    /// The sessions are new, because the API servers of earlier ones may be gone.
    pub(super) async fn read_again(
        &self,
        cluster: &Cluster,
        machines: &BTreeMap<&str, &str>,
        names: BTreeSet<&str>,
    ) -> Self {
        let mut wanted: BTreeSet<&str> = names.into_iter().collect();
        for (id, key) in machines {
            wanted.insert(self.on_machine(id).map_or(*key, |found| found.node.name()));
        }
        let mut read = Self::default();
        for session in cluster.sessions().await {
            let nodes = if wanted.is_empty() {
                // Only an answer shows that the API works.
                session.first_page(&all_nodes(), 1).await.map(|(nodes, _)| nodes)
            } else {
                named_nodes(&session, &wanted).await
            };
            read.0.extend(nodes.ok().map(|nodes| Api { session, nodes }));
        }
        if machines.keys().all(|id| read.on_machine(id).is_some()) {
            return read;
        }
        let mut listed = Self::default();
        for Api { session, .. } in read.0 {
            listed.0.extend(nodes(&session).await.ok().map(|nodes| Api { session, nodes }));
        }
        listed
    }

    pub(super) fn has_api(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns the node whose kubelet has reported this machine ID.
    pub(super) fn on_machine(&self, id: &str) -> Option<FoundNode<'_>> {
        self.find(|node| node.machine().is_some_and(|machine| machine.0 == id))
    }

    pub(super) fn named(&self, name: &str) -> Option<FoundNode<'_>> {
        self.find(|node| node.name() == name)
    }

    fn find(&self, is_wanted: impl Fn(&Node) -> bool) -> Option<FoundNode<'_>> {
        self.0.iter().find_map(|api| {
            Some(FoundNode {
                session: &api.session,
                node: api.nodes.iter().find(|node| is_wanted(node))?,
            })
        })
    }
}

impl FoundNode<'_> {
    pub(super) async fn drain(
        self,
        by: Drainer,
        policy: DrainPolicy,
        run: &Run,
    ) -> Result<(), HostError> {
        let drained = drain(self.session, self.node.name(), by, policy, run).await;
        drained.map_err(|error| error.into_failure(self.session))
    }

    /// Undoes the cordon of `by`. A refused write is repeated for the policy's timeout.
    pub(super) async fn uncordon(
        self,
        by: Drainer,
        policy: DrainPolicy,
        run: &Run,
    ) -> Result<(), HostError> {
        let limit = policy.timeout.max(MIN_UNCORDON_LIMIT);
        let uncordoned = uncordon(self.session, self.node.name(), by, limit, run).await;
        uncordoned.map_err(|error| error.into_failure(self.session))
    }

    /// Returns the progress of the drain. Unless this run has drained the node, that is verified by its pods.
    pub(super) async fn cordon(self, by: Drainer, is_drained_by_run: bool) -> Cordon {
        if is_drained_by_run {
            return self.node.cordon(by);
        }
        verified_cordon(self.session, self.node, by).await
    }
}
