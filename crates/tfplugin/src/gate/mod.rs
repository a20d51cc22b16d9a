//! Checks of each response against the rules that Terraform enforces, made before the response is sent.
//!
//! Terraform reacts to a violation with its own error, and in the worst case does not save the state. This module turns a violation into
//! a diagnostic and saves as much of the state as possible.

mod apply;
mod plan;
mod state;
#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test measures how long a comparison takes")]
mod tests;

use std::fmt;

pub use apply::outcome_breaks;
pub use plan::{paths_break, plan_breaks};
pub use state::{repair, stored_breaks};

use super::diagnostics::{Diagnostic, Diagnostics};
use super::path::Path;

/// A violation of one of Terraform's rules by a response. It is always a bug in the provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The path of the offending value.
    pub path: Path,
    /// The rule that is violated.
    pub rule: Rule,
}

/// A rule that Terraform enforces on responses. Each variant's description states the requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A plan has an object exactly when the configuration has one.
    PlanFollowsConfig,
    /// A planned value equals the configured or the stored value, unless the attribute is computed.
    PlannedValue,
    /// A planned collection has the elements of the configuration.
    PlannedElements,
    /// A configured object is not planned as unknown.
    PlannedUnknown,
    /// A write-only value is never stored.
    WriteOnly,
    /// A path that forces replacement exists in the prior or the planned object.
    ReplacePath,
    /// A stored object has no unknown values.
    Known,
    /// An identity has no unknown values.
    KnownIdentity,
    /// A value that was known in the plan is the same after apply.
    KeepsPlan,
    /// A value that was unknown in the plan satisfies its refinements after apply.
    KeepsRefinements,
    /// A collection keeps the elements that were planned.
    KeepsElements,
    /// A value has the type of the schema.
    Conforms,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PlanFollowsConfig => {
                "was planned as present or absent contrary to the configuration"
            }
            Self::PlannedValue => "was planned as neither the configured nor the stored value",
            Self::PlannedElements => {
                "was planned with elements that differ from the configured ones"
            }
            Self::PlannedUnknown => "is configured, but was planned as unknown",
            Self::WriteOnly => "is write-only, but would have been stored",
            Self::ReplacePath => "is marked as requiring replacement, but does not exist",
            Self::Known => "is still unknown after the operation",
            Self::KnownIdentity => "has an identity that is still unknown after the operation",
            Self::KeepsPlan => "differs from the planned value",
            Self::KeepsRefinements => {
                "violates the constraints that the plan gave for its unknown value"
            }
            Self::KeepsElements => "does not have the elements that were planned",
            Self::Conforms => "does not have the type that the schema declares",
        })
    }
}

/// Returns a single error that lists all violations of a response. Values are omitted because they may be secret.
pub fn explain(violations: &[Violation]) -> Diagnostics {
    let Some(first) = violations.first() else { return Diagnostics::new() };
    let line = |it: &Violation| {
        let subject =
            if it.path.is_root() { "the object".to_owned() } else { format!("`{}`", it.path) };
        format!("- {subject} {}", it.rule)
    };
    let lines: Vec<_> = violations.iter().map(line).collect();
    let detail =
        format!("This is a bug in the provider; please report it.\n\n{}", lines.join("\n"));
    Diagnostic::error("The provider returned a result that Terraform does not allow", detail)
        .at(first.path.clone())
        .hint("The valid parts of the resource were saved in the state.")
        .into()
}

/// The violations collected while traversing a value.
#[derive(Default)]
struct Findings(Vec<Violation>);

impl Findings {
    fn add(&mut self, at: &super::model::Trail<'_>, rule: Rule) {
        self.0.push(Violation { path: at.path(), rule });
    }
}
