//! The journal of a node, which is stored on its host next to the ownership record.

use std::collections::BTreeMap;

use planner::control_plane::{ClusterWork, Component, Version};
use serde::{Deserialize, Serialize};

use crate::drivers::journal::Journal;

/// The journal of a node. An entry is written before the change that it announces, so that a lost reply cannot hide the change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HostState {
    /// True once the provider has been about to start an API server on this host.
    pub(super) is_begun: bool,
    /// The rollback copy from before the last change of settings. It is kept until the new settings work.
    pub(super) previous: Option<Previous>,
    /// The settings with which each process was started, by binary name.
    pub(super) started: BTreeMap<String, Started>,
    /// The etcd generation after which a restore has started each process, by binary name. An entry lasts until the unit has that
    /// generation too.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    restored: BTreeMap<String, u64>,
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
    /// The version and [`Started::stamp`] of each component, by binary name.
    pub(super) parts: BTreeMap<String, Started>,
    /// True if the saved files are no longer needed. Some of them may already be deleted.
    #[serde(default)]
    pub(super) is_over: bool,
}

/// The version of a component and a digest of its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Started {
    pub(super) version: String,
    /// A digest of the unit and the files that it reads.
    pub(super) stamp: String,
}

impl Journal for HostState {}

impl HostState {
    pub(super) fn started(&self, component: Component) -> Option<&Started> {
        self.started.get(component.program())
    }

    pub(super) fn start(&mut self, component: Component, started: Option<Started>) {
        self.restored.remove(component.program());
        match started {
            Some(it) => drop(self.started.insert(component.program().to_owned(), it)),
            None => drop(self.started.remove(component.program())),
        }
    }

    /// Returns the etcd generation after which a restore has started the process.
    pub(super) fn restored(&self, component: Component) -> Option<u64> {
        self.restored.get(component.program()).copied()
    }

    /// Records that a stopped process is about to start with the restored data. Does nothing if its settings are unknown, as they are
    /// after an unfinished change.
    pub(super) fn start_after_restore(&mut self, component: Component, generation: u64) {
        if self.previous.is_none() && self.started(component).is_some() {
            self.restored.insert(component.program().to_owned(), generation);
        }
    }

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

    /// Earlier provider versions refuse a journal with a field that they do not know.
    #[test]
    fn keeps_restore_only_until_next_stamp() {
        let (mut journal, server) = (HostState::default(), Component::ApiServer);
        journal.start_after_restore(server, 2);
        assert_eq!(journal.restored(server), None);
        let started = Started { version: "1.34.4".to_owned(), stamp: "ab".to_owned() };
        journal.start(server, Some(started.clone()));
        journal.start_after_restore(server, 2);
        assert_eq!(journal.restored(server), Some(2));
        journal.start(server, Some(started));
        assert!(!serde_json::to_string(&journal).unwrap().contains("restored"));
    }

    #[test]
    fn keeps_postponed_work_of_release() {
        let stored =
            include_str!("../../../tests/fixtures/released/febfdc63/postponed/control-plane");
        let stored = stored.strip_prefix("format 1\n").unwrap();
        let read: HostState = serde_json::from_str(stored).unwrap();
        assert!(read.postponed[&ClusterWork::Rewrite].contains("default/early"));
        assert_eq!(serde_json::to_string_pretty(&read).unwrap(), stored);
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
        let started = Started { version: "1.34.4".to_owned(), stamp: "ab".to_owned() };
        one.start(Component::Scheduler, Some(started.clone()));
        let parts = BTreeMap::from([("kube-scheduler".to_owned(), started)]);
        one.previous = Some(Previous { version: "1.34.4".to_owned(), parts, is_over: false });
        let text = serde_json::to_string(&one).unwrap();
        assert_eq!(HostState::of(&[stored(1, &text)], &claim), Some(one));
        assert_eq!(HostState::of(&[stored(2, &text)], &claim), None);
        assert_eq!(HostState::of(&[stored(1, "{")], &claim), None);
    }
}
