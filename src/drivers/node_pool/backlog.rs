//! The postponed work that a node's host stores. A kubelet starts and moves to another endpoint although Kubernetes refuses the writes
//! that go with that, so its host keeps them for a later run.

use std::collections::{BTreeMap, BTreeSet};

use clients::kubernetes::Request;
use host::{File, Host, HostError, Locked};
use planner::node_pool::node::Node;
use planner::node_pool::paths;
use planner::node_pool::postponement::Refused;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cluster::node;
use super::perform::endpoint::update_join_settings;
use super::writes::{refusal, write};
use crate::drivers::control_plane::Session;

/// The content of [`paths::BACKLOG`]. The file exists only while work is postponed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Backlog {
    /// The annotations that the Node object lacks. They take precedence over those that it has.
    pub(super) annotations: BTreeMap<String, String>,
    /// The endpoints that the ConfigMaps of `kubeadm join` still name.
    former_endpoints: BTreeSet<String>,
    /// The descriptions of the writes that Kubernetes has refused in the last run.
    pub(super) refusals: Vec<String>,
}

impl Backlog {
    /// Reads the backlog of a host. It is empty if the file is absent or damaged.
    pub(super) async fn read(host: &Host) -> Result<Self, HostError> {
        let content = host.read(paths::BACKLOG, 0).await?.content;
        Ok(serde_json::from_slice(&content).unwrap_or_default())
    }

    /// Returns true if there are writes to repeat.
    pub(super) fn has_writes(&self) -> bool {
        !self.annotations.is_empty() || !self.former_endpoints.is_empty()
    }

    pub(super) async fn put(&self, host: &Locked) -> Result<(), HostError> {
        if *self == Self::default() {
            return host.remove(paths::BACKLOG, false).await.map(drop);
        }
        host.make_directory(paths::IMAGES, 0o755, ("", ""), true).await?;
        let (path, content) =
            (paths::BACKLOG.to_owned(), format!("{:#}", json!(self)).into_bytes());
        host.put(File { path, content, mode: 0o600, ..File::default() }).await.map(drop)
    }
}

/// The writes that one step has gone on without.
#[derive(Debug, Default)]
pub(crate) struct Skipped {
    /// The refused writes that are in the backlog now.
    pub(super) refused: Vec<Refused>,
    pub(super) stale_report: Option<StaleReport>,
}

/// A kubelet's report from before its restart, which could not be marked as outdated.
#[derive(Clone, Debug)]
pub(super) struct StaleReport {
    /// The time of the report.
    pub(super) heartbeat: String,
    /// The API server's message.
    pub(super) cause: String,
}

/// The writes of one step for one node. Those that Kubernetes refuses go into the backlog of the node's host.
pub(super) struct NodeWriter<'a> {
    host: &'a Locked,
    session: &'a Session,
    name: &'a str,
    backlog: Backlog,
    pub(super) skipped: Skipped,
}

impl<'a> NodeWriter<'a> {
    pub(super) fn new(
        host: &'a Locked,
        session: &'a Session,
        name: &'a str,
        backlog: &Backlog,
    ) -> Self {
        Self { host, session, name, backlog: backlog.clone(), skipped: Skipped::default() }
    }

    /// Sets annotations of the Node object.
    pub(super) async fn annotate(&mut self, annotations: &[(&str, &str)]) -> Result<(), HostError> {
        self.patch(None, json!({}), annotations).await.map(drop)
    }

    /// Marks the kubelet's last report as outdated, and sets annotations in the same write.
    pub(super) async fn forget_report(
        &mut self,
        annotations: &[(&str, &str)],
    ) -> Result<(), HostError> {
        if let Some(cause) = self.patch(Some("status"), Node::clear_boot_id(), annotations).await? {
            let heartbeat = node(self.session, self.name).await?.heartbeat().to_owned();
            self.skipped.stale_report = Some(StaleReport { heartbeat, cause });
        }
        Ok(())
    }

    /// Replaces these endpoints, and those in the backlog, in the ConfigMaps that `kubeadm join` reads.
    pub(super) async fn move_join_settings(
        &mut self,
        old: &BTreeSet<String>,
        new: &str,
    ) -> Result<(), HostError> {
        let old = old | &self.backlog.former_endpoints;
        let refused = refusal(update_join_settings(self.session, &old, new).await)?;
        let former_endpoints = if refused.is_some() { old } else { BTreeSet::new() };
        self.skipped.refused.extend(refused);
        self.store(Backlog { former_endpoints, ..self.backlog.clone() }).await
    }

    /// Repeats the writes in the backlog.
    pub(super) async fn catch_up(mut self, endpoint: &str) -> Result<Skipped, HostError> {
        let stored = self.backlog.annotations.clone();
        let annotations: Vec<_> = stored.iter().map(|it| (it.0.as_str(), it.1.as_str())).collect();
        if !annotations.is_empty() {
            self.annotate(&annotations).await?;
        }
        self.move_join_settings(&BTreeSet::new(), endpoint).await?;
        Ok(self.skipped)
    }

    /// Applies a patch with these annotations. Returns the API server's message if it refuses the patch.
    async fn patch(
        &mut self,
        subresource: Option<&str>,
        mut body: Value,
        annotations: &[(&str, &str)],
    ) -> Result<Option<String>, HostError> {
        let mut backlog = self.backlog.clone();
        for (key, value) in annotations {
            body["metadata"]["annotations"][key] = (*value).into();
            backlog.annotations.remove(*key);
        }
        let request =
            subresource.map_or(Request::Patch(&body), |it| Request::PatchSubresource(it, &body));
        let what = format!("annotate the Node object of {}", self.name);
        let refused = refusal(write(self.session, request, &Node::key(self.name), &what).await)?;
        if let Some(refused) = &refused
            && !annotations.is_empty()
        {
            backlog
                .annotations
                .extend(annotations.iter().map(|it| (it.0.to_owned(), it.1.to_owned())));
            self.skipped.refused.push(refused.clone());
        }
        self.store(backlog).await?;
        Ok(refused.map(|it| it.cause))
    }

    async fn store(&mut self, backlog: Backlog) -> Result<(), HostError> {
        if backlog != self.backlog {
            backlog.put(self.host).await?;
            self.backlog = backlog;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_backlog_of_release() {
        let stored = include_str!("../../../tests/fixtures/released/febfdc63/postponed/node");
        let read: Backlog = serde_json::from_str(stored).unwrap();
        assert!(read.refusals[0].starts_with("cannot set the labels and taints of a"));
        assert_eq!(json!(read), stored.parse::<Value>().unwrap());
    }
}
