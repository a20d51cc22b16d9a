//! The journal of a node, which is stored on its host next to the ownership record.

use std::collections::BTreeMap;

use planner::control_plane::{ClusterWork, Version};
use serde::{Deserialize, Serialize};

use crate::drivers::journal::{Journal, Retired};

/// The journal of a node. An entry is written before the change that it announces, so that a lost reply cannot hide the change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HostState {
    /// True once the provider has been about to start an API server on this host.
    pub(super) is_begun: bool,
    /// The rollback copy from before the last change of settings. It is kept until the new settings work.
    pub(super) previous: Option<Previous>,
    #[serde(skip_serializing)]
    started: Retired,
    #[serde(skip_serializing)]
    restored: Retired,
    /// The highest minor version as which an API server may have written to the data that etcd has now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) minor: Option<u16>,
    /// The work that the last apply has postponed, each with its cause.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) postponed: BTreeMap<ClusterWork, String>,
}

/// A description of the files that were saved for a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Previous {
    /// The version of the API server.
    pub(super) version: String,
    #[serde(default, skip_serializing)]
    parts: Retired,
    /// True if the saved files are no longer needed. Some of them may already be deleted.
    #[serde(default)]
    pub(super) is_over: bool,
}

impl Previous {
    pub(super) fn new(version: Version) -> Self {
        Self { version: version.to_string(), parts: Retired, is_over: false }
    }
}

impl Journal for HostState {}

impl HostState {
    /// Returns the version that a rollback would restore.
    pub(super) fn previous(&self) -> Option<Version> {
        self.previous.as_ref()?.version.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use host::messages;

    use super::*;
    use crate::engine::record::Claim;

    #[test]
    fn keeps_postponed_work_of_release() {
        let stored =
            include_str!("../../../tests/fixtures/released/febfdc63/postponed/control-plane");
        let stored = stored.strip_prefix("format 1\n").unwrap();
        let read: HostState = serde_json::from_str(stored).unwrap();
        assert!(read.postponed[&ClusterWork::Rewrite].contains("default/early"));
        assert!(read.is_begun && read.minor == Some(34), "{read:?}");
    }

    #[test]
    fn refuses_unreadable_state() {
        let claim = Claim {
            kind: "control_plane".to_owned(),
            name: "prod".to_owned(),
            id: None,
            given: None,
        };
        let stored = |format, content: &str| messages::Record {
            name: "control_plane-prod.notes".to_owned(),
            format,
            content: content.to_owned().into(),
        };
        assert_eq!(HostState::of(&[], &claim), Some(HostState::default()));
        let mut one = HostState { is_begun: true, ..HostState::default() };
        one.previous = Some(Previous::new(Version::new(34, 4)));
        let text = serde_json::to_string(&one).unwrap();
        assert_eq!(HostState::of(&[stored(1, &text)], &claim), Some(one));
        assert_eq!(HostState::of(&[stored(2, &text)], &claim), None);
        assert_eq!(HostState::of(&[stored(1, "{")], &claim), None);
    }
}
