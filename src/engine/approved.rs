//! Destructive steps that the plan showed. An apply performs no other destructive steps.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use planner::{Kind, Step};

/// The kinds of destructive step that a plan showed, each with the hosts that it affects. Stored in the plan's private data.
/// Deserialisation rejects a kind that this version does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ApprovedChanges(BTreeMap<Kind, BTreeSet<String>>);

impl ApprovedChanges {
    /// Approves the destructive steps among `steps`.
    pub fn by<S: Step>(steps: &[S]) -> Self {
        let mut approved = Self::default();
        for step in steps.iter().filter(|it| it.kind().is_destructive()) {
            approved.add(step.kind(), step.hosts());
        }
        approved
    }

    /// Approves each of `kinds` for each of `hosts`.
    pub fn each<'a>(kinds: &[Kind], hosts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut approved = Self::default();
        for host in hosts {
            for kind in kinds {
                approved.add(*kind, [host]);
            }
        }
        approved
    }

    /// Approves `kind` for `hosts`, in addition to the existing approvals.
    pub fn add<'a>(&mut self, kind: Kind, hosts: impl IntoIterator<Item = &'a str>) {
        self.0.entry(kind).or_default().extend(hosts.into_iter().map(str::to_owned));
    }

    /// Returns true if the step is not destructive, or if its kind is approved for every host that it changes.
    pub fn allows(&self, step: &impl Step) -> bool {
        let approved = || self.0.get(&step.kind());
        !step.kind().is_destructive()
            || approved().is_some_and(|them| step.hosts().iter().all(|it| them.contains(*it)))
    }
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;
    use crate::engine::fake::Step::{Join, Remove, Start};

    #[test]
    fn allows_only_approved_removal() {
        let approved = ApprovedChanges::by(&[Join("d".into()), Remove("c".into())]);
        assert!(approved.allows(&Remove("c".into())));
        assert!(!approved.allows(&Remove("a".into())));
        assert!(!ApprovedChanges::default().allows(&Remove("c".into())));
        assert!(ApprovedChanges::default().allows(&Start("a".into())));
    }

    #[derive(Clone, PartialEq)]
    struct RestoreOn(Vec<&'static str>);

    impl Step for RestoreOn {
        fn kind(&self) -> Kind {
            Kind::Restore
        }

        fn hosts(&self) -> Vec<&str> {
            self.0.clone()
        }
    }

    impl fmt::Display for RestoreOn {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("restore")
        }
    }

    #[test]
    fn requires_approval_for_each_host() {
        let approved = ApprovedChanges::by(&[RestoreOn(vec!["a", "b"])]);
        let check = |hosts, allowed| {
            assert_eq!(approved.allows(&RestoreOn(hosts)), allowed);
        };
        check(vec!["a"], true);
        check(vec!["b", "a"], true);
        check(vec!["a", "c"], false);
        // A step without hosts only needs its kind to be approved.
        check(vec![], true);
        assert!(!ApprovedChanges::default().allows(&RestoreOn(vec![])));
    }

    #[test]
    fn round_trips_as_text() {
        let mut approved = ApprovedChanges::by(&[Join("d".into()), Remove("c".into())]);
        approved.add(Kind::Restore, []);
        let text = serde_json::to_string(&approved).unwrap();
        assert_eq!(text, r#"{"remove":["c"],"restore":[]}"#);
        assert_eq!(serde_json::from_str::<ApprovedChanges>(&text).unwrap(), approved);
        assert!(serde_json::from_str::<ApprovedChanges>(r#"{"melt":[]}"#).is_err());
    }
}
