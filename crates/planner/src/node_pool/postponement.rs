//! The writes that Kubernetes has refused during a run. The planner goes on without them, and the next apply repeats them.

use std::collections::BTreeMap;

use super::Action;
use crate::log::quotable;
use crate::name::{List, Name};

/// The maximum number of causes in a message. A policy's message names the object, so a large pool has many causes.
const MAX_CAUSES: usize = 20;

/// The kubelet's messages about the writes without which its node does not serve.
const KUBELET_WRITES: [&str; 3] = [
    "Unable to register node",
    "Error updating node status",
    "cannot create certificate signing request",
];
/// The words with which an API server begins to name a webhook or a policy.
const ADMISSION: [&str; 3] =
    ["admission webhook", "failed calling webhook", "ValidatingAdmissionPolicy"];

/// A write that an API server has refused, usually for a webhook or a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The write, in the imperative: "cordon w1".
    pub write: String,
    /// The API server's message.
    pub cause: String,
}

/// Work that a run has given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostponedWrite {
    /// The action that the run does not repeat.
    pub action: Action,
    /// The node. `None` for the cluster-wide objects.
    pub node: Option<Name>,
    /// The reason.
    pub refused: Refused,
}

/// Returns one line for each cause, with all writes that it has stopped.
pub fn describe<'a>(all: impl IntoIterator<Item = &'a PostponedWrite>) -> Vec<String> {
    let mut by_cause: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for PostponedWrite { refused, .. } in all {
        let writes = by_cause.entry(refused.cause.trim_end_matches('.')).or_default();
        if !writes.contains(&refused.write.as_str()) {
            writes.push(&refused.write);
        }
    }
    let line = |(cause, writes): (&&str, &Vec<&str>)| format!("cannot {}: {cause}", List(writes));
    let mut lines: Vec<_> = by_cause.iter().take(MAX_CAUSES).map(line).collect();
    if MAX_CAUSES < by_cause.len() {
        lines.push(format!("and {} more", by_cause.len() - MAX_CAUSES));
    }
    lines
}

/// Returns the last refusal of a kubelet's own writes since its start, given the end of its log.
pub fn refusal_in_log(log: &str) -> Option<String> {
    let since_start = log.lines().rev().take_while(|line| !line.contains("]: Started "));
    let mut failures = since_start.filter(|line| KUBELET_WRITES.iter().any(|it| line.contains(it)));
    failures.find_map(|line| {
        let start = ADMISSION.iter().find_map(|it| line.find(it))?;
        let message = line[start..].split("\" node=").next()?;
        Some(quotable(&message.replace("\\\"", "\"")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_refusal_of_running_kubelet() {
        let refused = r#"kubelet[7]: E0104 "Unable to register node with API server" err="Internal error occurred: failed calling webhook \"guard\": EOF" node="w1""#;
        let event = r#"kubelet[7]: E0104 "Server rejected event" err="admission webhook \"x\" denied the request""#;
        let start = "systemd[1]: Started kubelet.service - kubelet of 10.0.0.100:6443.";
        assert_eq!(
            refusal_in_log(&[start, refused, event].join("\n")).as_deref(),
            Some("failed calling webhook \"guard\": EOF")
        );
        assert_eq!(refusal_in_log(&[refused, start, event].join("\n")), None);
    }
}
