//! The room that etcd needs while all Secrets are encrypted again, and the reasons for leaving that work to a later apply.
//!
//! etcd keeps the previous version of each Secret until the API servers compact its history, which they do every five minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use formats::size::Size;

use crate::etcd::MAX_QUOTA;
use crate::health::Space;

/// The most that one Secret adds to the database: twice etcd's largest request, because the page that it joins is copied.
const SECRET_BYTES: u64 = 3 << 20;
/// The share of the quota that the data may reach. The rest is for the cluster's own writes.
const DATA_PERCENT: u64 = 75;
/// The share of the quota that the file may reach. A file with free pages still grows if none of its gaps is large enough.
const FILE_PERCENT: u64 = 95;
/// The number of refused Secrets that a message names. The log of the apply has all.
const MAX_LISTED: usize = 100;

/// Returns the number of Secrets that can be written without coming close to the quota, whatever their size. `live` is the size of the
/// data without the previous versions that the rewrite has left.
pub fn secrets_that_fit(space: Space, live: u64) -> u64 {
    let file_limit = space.quota / 100 * FILE_PERCENT;
    let for_data = (space.quota / 100 * DATA_PERCENT).saturating_sub(space.in_use);
    let for_file = file_limit.saturating_sub(space.file);
    // A compaction copies each page from which it removes a previous version, before it frees any. So those versions count twice.
    let previous_versions = space.in_use.saturating_sub(live);
    let for_compaction = file_limit.saturating_sub(space.in_use + previous_versions) / 2;
    for_data.min(for_file).min(for_compaction) / SECRET_BYTES
}

/// Returns a quota, in whole MiB, that has room for a second version of all data and for its compaction.
fn sufficient_quota(space: Space) -> u64 {
    let needed = space.file + 2 * (space.in_use + 2 * SECRET_BYTES);
    (needed.div_ceil(FILE_PERCENT) * 100).next_multiple_of(1 << 20)
}

/// Returns the action that makes room for a rewrite.
fn advice(space: Space) -> String {
    let has_room = |file, quota| 0 < secrets_that_fit(Space { file, quota, ..space }, space.in_use);
    if has_room(space.in_use, space.quota) {
        return "Run `terraform-provider-ha defragment`, which frees the rest.".to_owned();
    }
    let quota = sufficient_quota(space).min(MAX_QUOTA);
    if has_room(space.file, quota) {
        return format!("Raise `quota_backend_bytes` to {quota}.");
    }
    if has_room(space.in_use, quota) {
        return format!(
            "Run `terraform-provider-ha defragment`, and raise `quota_backend_bytes` to {quota}."
        );
    }
    "No quota would be enough: delete objects that you do not need, and run `terraform-provider-ha defragment`.".to_owned()
}

/// The reason why a rewrite ends before it has tried every Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// A member of etcd has no room for more.
    NoRoom(Space),
    /// No member of etcd has reported its size, for this reason.
    SpaceUnknown(String),
    /// The Secrets cannot be listed, for this reason.
    NotListed(String),
    /// No write has succeeded for some time. Holds the last error, unless all were refusals.
    NoProgress(Option<String>),
    /// The work is slow, and the rest of the apply may be what brings back the endpoint.
    EndpointDown,
    /// The apply is cancelled, or close to its timeout.
    NoTime,
}

/// The Secrets that a rewrite has left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftSecrets {
    /// The Secrets that Kubernetes has refused, as `namespace/name`, by its message.
    refused: BTreeMap<String, BTreeSet<String>>,
    /// The reason why further Secrets are left.
    pub interruption: Option<Interruption>,
}

impl LeftSecrets {
    /// Adds a refused Secret. Its name is removed from the message, so that the Secrets of one policy share a line.
    pub fn refuse(&mut self, namespace: &str, name: &str, message: &str) {
        let prefix = format!("secrets \"{name}\" is forbidden: ");
        let message = message.strip_prefix(&prefix).unwrap_or(message);
        let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
        self.refused.entry(message).or_default().insert(format!("{namespace}/{name}"));
    }

    /// Returns true if every Secret was written.
    pub fn is_empty(&self) -> bool {
        self.refused.is_empty() && self.interruption.is_none()
    }

    /// Describes the cause in one line for each message of Kubernetes, and one for an interruption.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut listed = 0;
        for (message, secrets) in &self.refused {
            let shown: Vec<_> =
                secrets.iter().take(MAX_LISTED - listed).map(String::as_str).collect();
            if !shown.is_empty() {
                lines.push(format!("Kubernetes refused to write {}: {message}", shown.join(", ")));
            }
            listed += shown.len();
        }
        let unlisted = self.refused.values().map(BTreeSet::len).sum::<usize>() - listed;
        if 0 < unlisted {
            lines.push(format!("It refused {unlisted} more, which the log of the apply lists."));
        }
        lines.extend(self.interruption.as_ref().map(ToString::to_string));
        lines
    }

    /// Describes the cause in one line.
    pub fn summary(&self) -> String {
        let first = self.refused.iter().find_map(|(message, all)| Some((message, all.first()?)));
        match (first, &self.interruption) {
            (Some((message, secret)), None | Some(Interruption::NoProgress(None))) => {
                format!("Kubernetes refused to write {secret}: {message}")
            }
            (_, interruption) => interruption.as_ref().map(ToString::to_string).unwrap_or_default(),
        }
    }
}

impl fmt::Display for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoRoom(space) => write!(
                f,
                "More writes could fill etcd: its database has {}, of which {} are in use, and its quota is {}. {}",
                Size(space.file),
                Size(space.in_use),
                Size(space.quota),
                advice(*space)
            ),
            Self::SpaceUnknown(cause) => {
                write!(f, "No member of etcd reported how much room it has: {cause}.")
            }
            Self::NotListed(cause) => write!(f, "The API server did not list the Secrets: {cause}."),
            Self::NoProgress(Some(cause)) => {
                write!(f, "The other Secrets were not tried, because the writes kept failing: {cause}.")
            }
            Self::NoProgress(None) => {
                f.write_str("The other Secrets were not tried, because the writes kept failing.")
            }
            Self::EndpointDown => f.write_str(
                "The writes were slow or had to pause, and the API did not answer at its endpoint, so the rest of the apply went first.",
            ),
            Self::NoTime => {
                f.write_str("The apply was cancelled, or had used up most of its timeout.")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn leaves_room_for_other_writers() {
        // The file, its part in use and the live data in MiB, and the number of Secrets that fit below a quota of 128 MiB.
        let cases = [
            (74, 74, 74, 7),
            (94, 94, 74, 0),
            (110, 20, 20, 3),
            (120, 20, 20, 0),
            (200, 200, 200, 0),
            (80, 80, 40, 0),
        ];
        for (file, in_use, live, expected) in cases {
            let space = Space { file: file * MIB, in_use: in_use * MIB, quota: 128 * MIB };
            assert_eq!(secrets_that_fit(space, live * MIB), expected, "{space:?}");
        }
    }

    #[test]
    fn advises_only_what_makes_room() {
        // The file, its part in use and the quota in MiB.
        let cases = [
            (7900, 3000, 8192, "Run `terraform-provider-ha defragment`"),
            (7900, 7000, 8192, "No quota would be enough"),
            (7000, 7000, 7168, "No quota would be enough"),
            (7900, 6050, 8000, "defragment`, and raise `quota_backend_bytes` to 8589934592"),
            (1600, 1600, 2048, "Raise `quota_backend_bytes` to 5"),
        ];
        for (file, in_use, quota, expected) in cases {
            let space = Space { file: file * MIB, in_use: in_use * MIB, quota: quota * MIB };
            let text = Interruption::NoRoom(space).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }

    proptest! {
        #[test]
        fn advises_quota_with_room_for_all_data(in_use in 0..8000 * MIB, free in 0..8000 * MIB) {
            let before = Space { file: in_use + free, in_use, quota: 0 };
            let quota = sufficient_quota(before);
            let after = Space { file: before.file + in_use, in_use: 2 * in_use, quota };
            prop_assert!(0 < secrets_that_fit(after, in_use));
        }
    }

    #[test]
    fn lists_secrets_of_one_policy_together() {
        let mut left = LeftSecrets::default();
        for name in ["a", "b"] {
            left.refuse("shop", name, &format!("secrets \"{name}\" is forbidden: policy 'labels'"));
        }
        left.refuse("bank", "c", "admission webhook \"guard\" denied\n  the request");
        let expected = [
            "Kubernetes refused to write bank/c: admission webhook \"guard\" denied the request",
            "Kubernetes refused to write shop/a, shop/b: policy 'labels'",
        ];
        assert_eq!(left.lines(), expected);

        for number in 0..MAX_LISTED {
            left.refuse("shop", &number.to_string(), "too many");
        }
        assert_eq!(left.lines()[3], "It refused 3 more, which the log of the apply lists.");
    }
}
