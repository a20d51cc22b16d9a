//! The steps of this host while etcd has the alarm NOSPACE.

use clients::etcd::Api;
use formats::defragmentation::{COMPACTION_ROUNDS, Recovery, Settings, recover};

use super::activity::{read, record};
use super::cluster::{Cluster, failed, observe};
use super::member::{Log, defragment, lock_host};
use super::turn::UNSCHEDULED;
use crate::error::AgentError;
use crate::host::files::path_handle::Root;
use crate::host::system::clock;

/// Decides once without locks. If this host has a step to take, takes the host's locks, decides again and performs the step.
pub(super) async fn advance(
    root: &Root,
    settings: &Settings,
    log: &mut Log,
) -> Result<(), AgentError> {
    let decide = |cluster: &Cluster| {
        let past = read(root, settings)?;
        Ok::<_, AgentError>(recover(settings.quota, &cluster.facts, &past, clock::seconds()))
    };
    let mut cluster = Box::pin(observe(root, settings, UNSCHEDULED, None)).await?;
    let decision = decide(&cluster)?;
    if matches!(decision, Recovery::Done | Recovery::Wait(_) | Recovery::Hindered(_)) {
        return perform(root, settings, &decision, &cluster.own, log).await;
    }
    let host_locks = lock_host(root, settings)?;
    if host_locks.is_some() {
        cluster = Box::pin(observe(root, settings, UNSCHEDULED, None)).await?;
    } else {
        cluster.facts.is_host_locked = true;
    }
    let decision = decide(&cluster)?;
    perform(root, settings, &decision, &cluster.own, log).await
}

async fn perform(
    root: &Root,
    settings: &Settings,
    decision: &Recovery,
    own: &Api,
    log: &mut Log,
) -> Result<(), AgentError> {
    log.note(&decision.to_string());
    let hindrance = match decision {
        Recovery::Hindered(hindrance) => Some(hindrance.to_string()),
        _ => None,
    };
    record(root, settings, |it| it.hindrance = hindrance)?;
    match decision {
        Recovery::Done | Recovery::Wait(_) | Recovery::Hindered(_) => Ok(()),
        Recovery::Compact(revision) => {
            for _ in 0..COMPACTION_ROUNDS {
                own.compact(*revision).await.map_err(failed)?;
            }
            record(root, settings, |it| it.compacted = Some(clock::seconds()))
        }
        Recovery::Defragment => {
            // The time is recorded first, so that a defragmentation that fails or crashes is not repeated at once.
            record(root, settings, |it| it.defragmented = Some(clock::seconds()))?;
            defragment(own, log).await
        }
        Recovery::Clear => {
            own.accept_writes().await.map_err(failed)?;
            record(root, settings, |it| it.cleared = Some(clock::seconds()))
        }
    }
}
