//! Writes to the Kubernetes API that a webhook or a policy may refuse. The caller decides whether to go on without one.
#![expect(clippy::disallowed_methods, reason = "repeats a write for a limited time")]

use std::time::Duration;

use clients::kubernetes::{CallError, Request};
use formats::kubernetes::ObjectKey;
use host::HostError;
use planner::kubernetes::ConfigMap;
use planner::name::List;
use planner::node_pool::node::Node;
use planner::node_pool::postponement::Refused;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::cluster::node;
use crate::drivers::control_plane::Session;
use crate::engine::{Run, poll};

/// Maximum number of retries after an update conflict. Kubelets and controllers also write Node objects, especially new ones.
const MAX_CONFLICTS: usize = 10;
const PAUSE: Duration = Duration::from_secs(1);
/// The duration from which a refusal suggests a webhook that hangs.
const SLOW_REFUSAL: Duration = Duration::from_secs(5);
/// Maximum wait for controllers to remove their finalizers from a deleted object.
const FINALIZER_LIMIT: Duration = Duration::from_mins(1);

/// The failure of a write.
#[derive(Debug)]
pub(crate) enum WriteError {
    /// Kubernetes has refused the write.
    Refused(Refused),
    /// No API server has answered, or the step has failed for another reason.
    Failed(HostError),
}

pub(crate) type Written = Result<(), WriteError>;

impl From<HostError> for WriteError {
    fn from(error: HostError) -> Self {
        Self::Failed(error)
    }
}

impl WriteError {
    /// Classifies the error of `write`, which is a phrase in the imperative.
    pub(super) fn of(session: &Session, write: &str, error: CallError) -> Self {
        match error.refusal() {
            Some(cause) => Self::refused(write, cause),
            None => Self::Failed(session.explain(error)),
        }
    }

    pub(super) fn refused(write: &str, cause: &str) -> Self {
        Self::Refused(Refused { write: write.to_owned(), cause: cause.to_owned() })
    }

    /// Returns the error for a caller that cannot postpone the write.
    pub(crate) fn into_failure(self, session: &Session) -> HostError {
        match self {
            Self::Refused(Refused { write, cause }) => session.failed(&write, cause),
            Self::Failed(error) => error,
        }
    }
}

/// Returns the refusal of a write, if any, so that the caller can go on.
pub(super) fn refusal(written: Written) -> Result<Option<Refused>, HostError> {
    match written {
        Ok(()) => Ok(None),
        Err(WriteError::Refused(refused)) => Ok(Some(refused)),
        Err(WriteError::Failed(error)) => Err(error),
    }
}

/// Sends a request, and repeats it once after a quick refusal. For example, if two pools create the same Service at the same time, one is
/// told that the cluster IP is taken.
pub(super) async fn send(
    session: &Session,
    request: Request<'_>,
    key: &ObjectKey,
) -> Result<(), CallError> {
    let began = Instant::now();
    match session.try_request(request, key).await {
        Err(error) if error.refusal().is_some() && began.elapsed() < SLOW_REFUSAL => {
            sleep(PAUSE).await;
            session.try_request(request, key).await.map(drop)
        }
        answer => answer.map(drop),
    }
}

/// Sends a request. `what` describes it in the imperative.
pub(super) async fn write(
    session: &Session,
    request: Request<'_>,
    key: &ObjectKey,
    what: &str,
) -> Written {
    send(session, request, key).await.map_err(|error| WriteError::of(session, what, error))
}

/// Repeats a refused write for `limit`, because the pod of a webhook may be starting. Gives up early if the run must stop.
pub(super) async fn insist<A: Future<Output = Written>>(
    limit: Duration,
    run: &Run,
    attempt: impl Fn() -> A,
) -> Written {
    let is_over = |written: &Written| {
        let must_stop = run.cancelled.is_cancelled() || run.by <= Instant::now();
        must_stop || !matches!(written, Err(WriteError::Refused(_)))
    };
    poll(limit, PAUSE, attempt, is_over).await
}

/// Reads a Node object and applies the patch that `patch` computes from it, if any. Retries after a conflict.
pub(super) async fn update_node(
    session: &Session,
    name: &str,
    what: &str,
    patch: impl Fn(&Node) -> Option<Value>,
) -> Written {
    let mut conflicts = 0;
    loop {
        let node = node(session, name).await?;
        let Some(mut patch) = patch(&node).filter(|_| node.exists()) else { return Ok(()) };
        patch["metadata"]["resourceVersion"] = node.metadata.resource_version.into();
        match send(session, Request::Patch(&patch), &Node::key(name)).await {
            Err(error) if error.status() == Some(409) && conflicts < MAX_CONFLICTS => {
                conflicts += 1;
            }
            done => return done.map_err(|error| WriteError::of(session, what, error)),
        }
    }
}

/// Deletes an object, and waits until it is gone. A finalizer that stays counts as a refusal.
pub(super) async fn delete(session: &Session, key: &ObjectKey, what: &str) -> Written {
    write(session, Request::Delete { uid: None }, key, what).await?;
    let finalizers = async || {
        let found = session.get::<ConfigMap>(key).await?.unwrap_or_default().metadata;
        let is_held = found.deletion_timestamp.is_some();
        Ok::<_, HostError>(is_held.then_some(found.finalizers.unwrap_or_default()))
    };
    match poll(FINALIZER_LIMIT, PAUSE, finalizers, |it| !matches!(it, Ok(Some(_)))).await? {
        None => Ok(()),
        Some(left) => {
            Err(WriteError::refused(what, &format!("these finalizers remain: {}", List(&left))))
        }
    }
}

/// Deletes a Node object.
pub(super) async fn delete_node(session: &Session, name: &str) -> Written {
    delete(session, &Node::key(name), &format!("delete the Node object of {name}")).await
}
