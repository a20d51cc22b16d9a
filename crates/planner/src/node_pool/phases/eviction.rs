//! The policy of a drain: the pods that must leave a node, the way to remove each, and the meaning of the API server's answers.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::kubernetes::{Metadata as _, Pod, Status};

/// Time after which the disruption budget of CoreDNS is ignored, because there may be no other node to run it.
const DNS_BUDGET_TIMEOUT: Duration = Duration::from_secs(45);
/// Maximum wait for force-deleted pods to terminate.
const FORCED_DELETE_TIMEOUT: Duration = Duration::from_mins(2);

/// Timeout and force setting of a drain.
#[derive(Clone, Copy, Debug, Default)]
pub struct DrainPolicy {
    /// Maximum wait for disruption budgets to allow evictions, and for pods to terminate.
    pub timeout: Duration,
    /// True to also evict pods that have no controller, and to delete all remaining pods after the timeout.
    pub force: bool,
    /// The place where the user sets these two values.
    pub options: Options,
}

/// The way in which the user configures a drain, for the advice of its errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Options {
    /// The attribute `drain`.
    #[default]
    Attributes,
    /// The options of a command.
    Flags,
}

/// One observation of a drain in progress.
#[derive(Clone, Copy, Debug)]
pub struct Drain<'a> {
    /// The pods that had to leave when the node was cordoned, and that still exist.
    pub pods: &'a [Pod],
    /// Time since the first round of evictions.
    pub elapsed: Duration,
    /// True if the kubelet is reporting its status.
    pub is_node_alive: bool,
    /// True if the apply was interrupted or has reached its deadline.
    pub must_stop: bool,
}

/// The next round of a drain.
#[derive(Clone, Debug, PartialEq)]
pub enum Round<'a> {
    /// The node counts as drained.
    Finished,
    /// Remove these pods, and observe again. The list is empty while all remaining pods are terminating.
    Remove(Vec<(&'a Pod, Removal)>),
    /// The drain fails because of these pods.
    Blocked(Vec<&'a Pod>, Blocker),
}

/// The request that removes a pod. The pod gets its grace period either way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// An eviction, which respects the pod's disruption budget.
    Evict,
    /// A deletion, which ignores the budget.
    Delete,
}

/// The meaning of an answer to an eviction or a deletion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The pod is terminating or gone.
    Accepted,
    /// The pod stays for now, and the next round tries again.
    Postponed,
    /// The drain fails.
    Blocked(Blocker),
}

/// The reason why a drain fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// Nothing would replace the pods after an eviction.
    NoController,
    /// The apply or the command must stop.
    Stopped,
    /// The pods did not leave in time.
    TimedOut,
    /// Several disruption budgets select the pod.
    SeveralBudgets,
    /// The API server rejected the request, usually for an admission webhook. The field is its message.
    Rejected(String),
}

impl Blocker {
    /// Describes the failure and the next action. `refusals` has the API server's last answer for each pod that it has not evicted, by the
    /// pod's title.
    pub fn explain(
        &self,
        pods: &[&Pod],
        refusals: &BTreeMap<String, String>,
        options: Options,
    ) -> String {
        let (timeout, force, limit) = match options {
            Options::Attributes => ("`drain.timeout`", "set `drain.force = true`", "`timeouts`"),
            Options::Flags => ("`--drain-timeout`", "add `--force-drain`", "`--timeout`"),
        };
        match self {
            Self::NoController => format!(
                "these pods have no controller that would recreate them. Delete them, or {force}"
            ),
            Self::Stopped => format!("the run was interrupted or reached its limit in {limit}"),
            Self::TimedOut => {
                let reasons: Vec<_> =
                    pods.iter().map(|pod| why_it_stays(pod, refusals.get(&pod.title()))).collect();
                format!(
                    "the pods were still there after {timeout}. {}. Remove the cause, raise {timeout}, or {force}",
                    reasons.join(". ")
                )
            }
            Self::SeveralBudgets => format!(
                "more than one PodDisruptionBudget selects the pod, so Kubernetes cannot evict it. Correct the selectors that `kubectl describe poddisruptionbudgets -A` shows, or {force}"
            ),
            Self::Rejected(message) => format!(
                "the API server rejected the request: {message}. Remove the cause, or delete the pod"
            ),
        }
    }
}

fn why_it_stays(pod: &Pod, refusal: Option<&String>) -> String {
    let title = pod.title();
    let finalizers = pod.metadata.finalizers.as_deref().unwrap_or_default();
    match (&pod.metadata.deletion_timestamp, refusal) {
        (Some(_), _) if !finalizers.is_empty() => {
            format!("The pod {title} is evicted, and has the finalizers {}", finalizers.join(", "))
        }
        (Some(Time(end)), _) => {
            format!("The pod {title} is evicted, and its grace period ends at {end}")
        }
        (None, Some(message)) => {
            format!("The eviction of {title} was refused: {}", message.trim_end_matches('.'))
        }
        (None, None) => format!("The pod {title} has not been evicted yet"),
    }
}

/// Returns true if a drain removes the pod. Like `kubectl drain --ignore-daemonsets --delete-emptydir-data`, it skips DaemonSet pods,
/// static pods and finished pods.
pub fn must_leave(pod: &Pod) -> bool {
    !(pod.has_finished()
        || pod.is_mirror()
        || matches!(pod.controller(), Some("DaemonSet" | "Node")))
}

fn is_dns(pod: &Pod) -> bool {
    pod.metadata.namespace() == "kube-system" && pod.metadata.label("k8s-app") == Some("kube-dns")
}

impl DrainPolicy {
    /// Returns the next round of a drain.
    pub fn next<'a>(&self, drain: &Drain<'a>) -> Round<'a> {
        // The pods of a dead kubelet would never terminate.
        if drain.pods.is_empty() || !drain.is_node_alive {
            return Round::Finished;
        }
        let running = || drain.pods.iter().filter(|it| !it.is_terminating());
        let unmanaged: Vec<_> =
            running().filter(|it| it.controller().is_none() && !it.has_finished()).collect();
        if !self.force && !unmanaged.is_empty() {
            return Round::Blocked(unmanaged, Blocker::NoController);
        }
        if drain.must_stop {
            return Round::Blocked(drain.pods.iter().collect(), Blocker::Stopped);
        }
        let overdue = drain.elapsed.checked_sub(self.timeout);
        if overdue.is_some() && !self.force {
            return Round::Blocked(drain.pods.iter().collect(), Blocker::TimedOut);
        }
        if overdue.is_some_and(|it| FORCED_DELETE_TIMEOUT < it) {
            return Round::Finished;
        }
        let removal = |pod: &Pod| {
            if overdue.is_some() || is_dns(pod) && DNS_BUDGET_TIMEOUT < drain.elapsed {
                Removal::Delete
            } else {
                Removal::Evict
            }
        };
        Round::Remove(running().map(|it| (it, removal(it))).collect())
    }

    /// Interprets the API server's answer to the removal of a pod.
    pub fn interpret(&self, removal: Removal, status: &Status) -> Answer {
        match status.code {
            200..=299 | 404 => Answer::Accepted,
            // The pod is deleted after the timeout, whatever prevents its eviction.
            _ if self.force && removal == Removal::Evict => Answer::Postponed,
            // The namespace controller is about to delete the pod.
            403 if status.causes.iter().any(|it| it == "NamespaceTerminating") => Answer::Postponed,
            500 if status.message.contains("more than one PodDisruptionBudget") => {
                Answer::Blocked(Blocker::SeveralBudgets)
            }
            // 409: another pod has taken the name, or the budget has changed. 429: the budget allows no disruption now.
            409 | 429 | 500.. => Answer::Postponed,
            _ => {
                Answer::Blocked(Blocker::Rejected(status.message.trim_end_matches('.').to_owned()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

    use super::*;
    use crate::kubernetes::Phase;

    const PATIENT: DrainPolicy = DrainPolicy {
        timeout: Duration::from_secs(100),
        force: false,
        options: Options::Attributes,
    };
    const FORCED: DrainPolicy = DrainPolicy { force: true, ..PATIENT };

    /// Returns the pod that the name describes. Any other name gives a pod of a ReplicaSet.
    fn pod(name: &str) -> Pod {
        let mut pod = Pod::default();
        let owner = |kind: &str| {
            vec![OwnerReference {
                kind: kind.to_owned(),
                controller: Some(true),
                ..OwnerReference::default()
            }]
        };
        pod.metadata.name = Some(name.into());
        pod.metadata.owner_references = Some(match name {
            "bare" | "bare-terminating" | "mirror" => Vec::new(),
            "daemon" => owner("DaemonSet"),
            "static" => owner("Node"),
            _ => owner("ReplicaSet"),
        });
        if name.ends_with("terminating") {
            pod.metadata.deletion_timestamp = Some(Time("2026-01-01T00:00:00Z".parse().unwrap()));
        }
        if name.ends_with("dns") {
            pod.metadata.labels = Some([("k8s-app".to_owned(), "kube-dns".to_owned())].into());
        }
        match name {
            "dns" => pod.metadata.namespace = Some("kube-system".into()),
            "finished" => pod.status.phase = Phase::Succeeded,
            "mirror" => {
                pod.metadata.annotations =
                    Some([("kubernetes.io/config.mirror".to_owned(), "f00".to_owned())].into());
            }
            _ => {}
        }
        pod
    }

    fn describe(round: Round) -> String {
        let parts: Vec<_> = match round {
            Round::Finished => return "finished".to_owned(),
            Round::Remove(pods) => {
                pods.iter().map(|(pod, how)| format!("{how:?} {}", pod.metadata.name())).collect()
            }
            Round::Blocked(pods, why) => {
                pods.iter().map(|pod| format!("{why:?} {}", pod.metadata.name())).collect()
            }
        };
        parts.join(", ")
    }

    #[test]
    fn skips_pods_that_belong_to_node() {
        for name in ["daemon", "static", "mirror", "finished"] {
            assert!(!must_leave(&pod(name)), "{name}");
        }
        for name in ["web", "bare", "terminating", "dns"] {
            assert!(must_leave(&pod(name)), "{name}");
        }
    }

    #[test]
    fn chooses_next_round() {
        for (policy, names, seconds, expected) in [
            (PATIENT, "", 500, "finished"),
            (PATIENT, "web terminating", 0, "Evict web"),
            (PATIENT, "bare-terminating", 0, ""),
            (PATIENT, "web bare", 0, "NoController bare"),
            (PATIENT, "web dns", 45, "Evict web, Evict dns"),
            (PATIENT, "web dns other-dns", 46, "Evict web, Delete dns, Evict other-dns"),
            (PATIENT, "web terminating", 100, "TimedOut web, TimedOut terminating"),
            (FORCED, "web bare", 99, "Evict web, Evict bare"),
            (FORCED, "web bare terminating", 100, "Delete web, Delete bare"),
            (FORCED, "terminating", 220, ""),
            (FORCED, "terminating", 221, "finished"),
        ] {
            let pods: Vec<_> = names.split_whitespace().map(pod).collect();
            let elapsed = Duration::from_secs(seconds);
            let drain = Drain { pods: &pods, elapsed, is_node_alive: true, must_stop: false };
            assert_eq!(describe(policy.next(&drain)), expected, "{names} after {seconds} s");
        }
    }

    #[test]
    fn ends_for_dead_node_and_stopped_apply() {
        let pods = [pod("web")];
        for policy in [PATIENT, FORCED] {
            let drain = Drain {
                pods: &pods,
                elapsed: Duration::ZERO,
                is_node_alive: true,
                must_stop: true,
            };
            assert_eq!(describe(policy.next(&drain)), "Stopped web");
            assert_eq!(policy.next(&Drain { is_node_alive: false, ..drain }), Round::Finished);
        }
    }

    #[test]
    fn names_what_keeps_each_pod() {
        let (web, slow, mut held) = (pod("web"), pod("terminating"), pod("held-terminating"));
        held.metadata.finalizers = Some(vec!["example.test/backup".to_owned()]);
        let refusals =
            [(web.title(), "The disruption budget web-pdb needs 2 healthy pods.".to_owned())]
                .into();
        let text = Blocker::TimedOut.explain(&[&web, &slow, &held], &refusals, Options::Flags);
        for part in [
            "budget web-pdb",
            "grace period ends at 2026",
            "finalizers example.test/backup",
            "--force-drain",
        ] {
            assert!(text.contains(part), "{text}");
        }
        let text = Blocker::TimedOut.explain(&[&slow], &BTreeMap::new(), Options::Flags);
        assert!(!text.to_lowercase().contains("budget") && !text.contains("drain."), "{text}");
    }

    #[test]
    fn interprets_answers() {
        let terminating = "pods \"web\" is forbidden: unable to create new content in namespace shop because it is being terminated";
        let budgets = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        let denied = "admission webhook \"guard\" denied the request";
        let rejected = || Answer::Blocked(Blocker::Rejected(denied.to_owned()));
        for (policy, removal, code, message, expected) in [
            (PATIENT, Removal::Evict, 200, "", Answer::Accepted),
            (PATIENT, Removal::Evict, 404, "", Answer::Accepted),
            (PATIENT, Removal::Evict, 409, "", Answer::Postponed),
            (PATIENT, Removal::Evict, 429, "", Answer::Postponed),
            (PATIENT, Removal::Evict, 403, terminating, Answer::Postponed),
            (PATIENT, Removal::Evict, 403, denied, rejected()),
            (PATIENT, Removal::Evict, 500, budgets, Answer::Blocked(Blocker::SeveralBudgets)),
            (PATIENT, Removal::Evict, 500, "etcdserver: leader changed", Answer::Postponed),
            (FORCED, Removal::Evict, 200, "", Answer::Accepted),
            (FORCED, Removal::Evict, 500, budgets, Answer::Postponed),
            (FORCED, Removal::Evict, 400, denied, Answer::Postponed),
            (FORCED, Removal::Delete, 400, denied, rejected()),
            (FORCED, Removal::Delete, 409, "", Answer::Postponed),
        ] {
            let causes = (message == terminating).then(|| "NamespaceTerminating".to_owned());
            let status =
                Status { code, message: message.to_owned(), causes: Vec::from_iter(causes) };
            assert_eq!(policy.interpret(removal, &status), expected, "{policy:?} {status:?}");
        }
    }
}
