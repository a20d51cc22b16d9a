//! Planner for one DNS record set.
//!
//! No step adds a record to an existing set. A set is always created, replaced or removed as a whole, so records are never merged with
//! those of a third party.

use std::collections::BTreeSet;
use std::fmt;

use super::{Data, Name, Records};

/// Desired state of a record set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    /// The desired records. `None` if the set must not exist.
    pub records: Option<Records>,
    /// The records of the set when this resource last owned it. `None` if it never has.
    pub owned: Option<BTreeSet<Data>>,
    /// True if a set that a third party created or changed may be replaced.
    pub adopts: bool,
}

/// State of a record set, as an authoritative server reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observed {
    /// There is no such set.
    Absent,
    /// The set exists with these records.
    Present(Records),
    /// The name is an alias (CNAME) of this name, so it cannot have records of other types.
    Alias(Name),
    /// The name has records of other types, so it cannot become an alias.
    Occupied,
}

/// One DNS update to send to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the set, unless there is one.
    Create,
    /// Replace the set, provided that it still has the observed records.
    Replace,
    /// Remove the set, provided that it still has the observed records.
    Remove,
}

/// A reason why the planner refuses to change the record set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The set exists, and this resource never owned it.
    #[error("the record set already exists with {0}")]
    Foreign(Records),
    /// This resource owned the set, but someone changed it outside Terraform.
    #[error("the record set was changed outside Terraform, and now contains {0}")]
    Changed(Records),
    /// The name is an alias, so it cannot have other records.
    #[error("the name is an alias (CNAME) of {0}, and a CNAME cannot coexist with other records")]
    Alias(Name),
    /// An alias is desired, but the name has records of other types.
    #[error("the name has records of other types, and a CNAME cannot coexist with other records")]
    Occupied,
}

/// Returns the next update, or `None` if the set is as desired. A TTL that was changed outside Terraform is repaired, and never causes a
/// refusal.
///
/// # Errors
/// The update would overwrite foreign records, or would put a CNAME next to other records.
pub fn next(desired: &Desired, observed: &Observed) -> Result<Option<Step>, Refusal> {
    match (observed, &desired.records) {
        // The owned set is gone. Any records that replaced it belong to someone else and must stay.
        (Observed::Absent | Observed::Alias(_) | Observed::Occupied, None) => Ok(None),
        (Observed::Absent, Some(_)) => Ok(Some(Step::Create)),
        (Observed::Present(seen), Some(wanted)) if seen == wanted => Ok(None),
        (Observed::Present(seen), wanted) => {
            let step = if wanted.is_some() { Step::Replace } else { Step::Remove };
            match &desired.owned {
                Some(owned) if *owned == seen.data => Ok(Some(step)),
                // An earlier run may already have written the desired records.
                Some(_) if wanted.as_ref().is_some_and(|it| it.data == seen.data) => Ok(Some(step)),
                _ if desired.adopts && wanted.is_some() => Ok(Some(step)),
                Some(_) => Err(Refusal::Changed(seen.clone())),
                None => Err(Refusal::Foreign(seen.clone())),
            }
        }
        (Observed::Alias(name), Some(_)) => Err(Refusal::Alias(name.clone())),
        (Observed::Occupied, Some(_)) => Err(Refusal::Occupied),
    }
}

impl fmt::Display for Observed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("no such record set"),
            Self::Present(records) => records.fmt(f),
            Self::Alias(name) => write!(f, "an alias of {name}"),
            Self::Occupied => f.write_str("records of other types"),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create => "create the record set",
            Self::Replace => "replace the record set",
            Self::Remove => "remove the record set",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::Type;

    /// Parses a set such as `1 2/30`: the last octet of each address, then the TTL. `-` means no set.
    fn records(text: &str) -> Option<Records> {
        let (data, ttl) = text.split_once('/')?;
        let one = |it: &str| Data::parse(Type::A, &format!("10.0.0.{it}")).unwrap();
        Some(Records { ttl: ttl.parse().unwrap(), data: data.split(' ').map(one).collect() })
    }

    fn observed(text: &str) -> Observed {
        match text {
            "-" => Observed::Absent,
            "alias" => Observed::Alias("web.example.test".parse().unwrap()),
            "occupied" => Observed::Occupied,
            text => Observed::Present(records(text).unwrap()),
        }
    }

    fn check(wanted: &str, owned: &str, seen: &str, adopts: bool, printed: &str) {
        let owned = records(owned).map(|it| it.data);
        let desired = Desired { records: records(wanted), owned, adopts };
        let next = match next(&desired, &observed(seen)) {
            Ok(None) => "done".to_owned(),
            Ok(Some(step)) => step.to_string().replace(" the record set", ""),
            Err(refusal) => format!("refuse: {refusal}"),
        };
        assert!(
            next.starts_with(printed),
            "{wanted} from {owned:?} at {seen}: {next}",
            owned = desired.owned
        );
    }

    #[test]
    fn creates_only_missing_set() {
        check("1/30", "-", "-", false, "create");
        check("1/30", "-", "1/30", false, "done");
        check(
            "1/30",
            "-",
            "2/30",
            false,
            "refuse: the record set already exists with 10.0.0.2 (TTL 30 s)",
        );
        check("1/30", "-", "1 2/30", false, "refuse: the record set already exists");
        check("1/30", "-", "1/60", false, "refuse: the record set already exists");
        check("1/30", "-", "2/60", true, "replace");
    }

    #[test]
    fn replaces_own_set() {
        check("1/30", "2/30", "2/30", false, "replace");
        check("1/30", "2/30", "2/99", false, "replace");
        check("1/60", "1/30", "1/30", false, "replace");
        check("1/30", "2/30", "1/30", false, "done");
        check("1/30", "2/30", "-", false, "create");
        // The records are already as desired but the TTL is not, so the update is completed.
        check("1/60", "2/30", "1/30", false, "replace");
        check(
            "1/30",
            "2/30",
            "3/30",
            false,
            "refuse: the record set was changed outside Terraform",
        );
        check(
            "1/30",
            "2/30",
            "1 2/30",
            false,
            "refuse: the record set was changed outside Terraform",
        );
        check("1/30", "2/30", "3/30", true, "replace");
    }

    #[test]
    fn removes_only_own_set() {
        check("-", "1/30", "1/30", false, "remove");
        check("-", "1/30", "1/99", false, "remove");
        check("-", "1/30", "-", false, "done");
        check("-", "1/30", "2/30", false, "refuse: the record set was changed outside Terraform");
        check("-", "1/30", "2/30", true, "refuse: the record set was changed outside Terraform");
        check("-", "1/30", "alias", false, "done");
    }

    #[test]
    fn refuses_record_next_to_alias() {
        check(
            "1/30",
            "-",
            "alias",
            true,
            "refuse: the name is an alias (CNAME) of web.example.test",
        );
        check("1/30", "1/30", "alias", false, "refuse: the name is an alias");
        check("1/30", "-", "occupied", true, "refuse: the name has records of other types");
    }

    #[test]
    fn reaches_end_or_refusal() {
        for wanted in ["-", "1/30", "1 2/60"] {
            for owned in ["-", "1/30", "3/30"] {
                for seen in ["-", "1/30", "1/60", "1 2/60", "3/30"] {
                    for adopts in [false, true] {
                        let owned = records(owned).map(|it| it.data);
                        let desired = Desired { records: records(wanted), owned, adopts };
                        let Ok(Some(step)) = next(&desired, &observed(seen)) else { continue };
                        let after = match step {
                            Step::Remove => Observed::Absent,
                            Step::Create | Step::Replace => {
                                Observed::Present(desired.records.clone().unwrap())
                            }
                        };
                        assert_eq!(next(&desired, &after), Ok(None), "{desired:?} {seen}");
                    }
                }
            }
        }
    }
}
