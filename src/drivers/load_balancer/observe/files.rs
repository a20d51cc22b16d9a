//! The comparison of a node's files with the desired ones.

use std::collections::BTreeMap;

use host::File;
use host::messages::{self, file};
use planner::load_balancer::FileState;
use sha256::Sha256;

use super::host_facts::HostFacts;
use crate::drivers::agent_service;
use crate::drivers::load_balancer::layout::Wanted;

/// Indexes the files by path. Fails if the state of one of them is unknown.
pub(super) fn by_path<'a>(
    files: impl Iterator<Item = &'a messages::File>,
) -> Result<BTreeMap<String, &'a messages::File>, String> {
    files
        .map(|file| {
            let path = String::from_utf8_lossy(&file.path).into_owned();
            match file.kind() {
                file::Kind::StateUnknown => Err(format!("{path}: {}", file.error)),
                _ => Ok((path, file)),
            }
        })
        .collect()
}

/// Lists the units whose configuration somebody else may have written. The provider's last configuration of a proxy has a copy.
pub(super) fn with_edited_config(wanted: &Wanted, host_facts: &HostFacts<'_>) -> Vec<String> {
    let (layout, all) = (host_facts.layout, &host_facts.files);
    let digest = |path: &str| all.get(path).map(|it| &it.digest);
    let is_copy = digest(&wanted.config.path) == digest(&layout.files().good(layout.engine()));
    let is_other = |file: &File| file_state(file, all) == FileState::Other;
    let proxy = (is_other(&wanted.config) && !is_copy).then(|| layout.proxy_unit());
    let keepalived = wanted.vrrp.as_ref().is_some_and(is_other).then(|| layout.keepalived_unit());
    proxy.into_iter().chain(keepalived).collect()
}

pub(super) fn file_state(file: &File, all: &BTreeMap<String, &messages::File>) -> FileState {
    let Some(found) = all.get(&file.path) else { return FileState::Nothing };
    let digest: [u8; 32] = Sha256::digest(&file.content);
    match found.kind() {
        file::Kind::Absent => FileState::Nothing,
        file::Kind::Regular if *found.digest == digest => FileState::Desired,
        _ => FileState::Other,
    }
}

/// Returns the state of all files together. `edited` has their differences.
pub(super) fn on_disk(wanted: &Wanted, host_facts: &HostFacts<'_>, edited: &[String]) -> FileState {
    match file_state(&wanted.config, &host_facts.files) {
        FileState::Desired if !edited.is_empty() => FileState::Other,
        state => state,
    }
}

/// Describes the files and the services of the agent that differ from the desired ones.
pub(super) fn edited(
    wanted: &Wanted,
    host_facts: &HostFacts<'_>,
    is_monitor_outdated: bool,
) -> Vec<String> {
    let all = &host_facts.files;
    let sentence = |it: &File| match file_state(it, all) {
        FileState::Desired => None,
        FileState::Nothing => Some(format!("{} is missing", it.path)),
        // The file also names the host's network interface, so it may differ without any edit.
        FileState::Other => {
            Some(format!("{} does not match the configuration or the host's network", it.path))
        }
    };
    let mut found: Vec<_> = wanted.files().filter_map(sentence).collect();
    for service in wanted.services() {
        let is_outdated = is_monitor_outdated && service.unit == wanted.monitor.unit;
        if is_outdated || !service.check(host_facts.facts).is_written {
            found.push(agent_service::drift(&service.unit, true));
        }
    }
    if !host_facts.has(&wanted.monitor.program) {
        found.push(format!("{} is missing", wanted.monitor.program));
    }
    found
}
