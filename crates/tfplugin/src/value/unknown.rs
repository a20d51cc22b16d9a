//! Refinements: partial knowledge about unknown values.

use super::Number;

/// Constraints that an unknown value will satisfy once it is known.
///
/// Terraform has sent refinements since 1.6. A provider may send them too, and must then honour them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Refinements {
    /// The nullness of the final value: `Some(true)` if it will be null, and `Some(false)` if it will not.
    pub null: Option<bool>,
    /// The prefix of a string.
    pub prefix: Option<String>,
    /// The lower bound of a number.
    pub lower: Option<Bound>,
    /// The upper bound of a number.
    pub upper: Option<Bound>,
    /// The minimum length of a collection.
    pub min_length: Option<u64>,
    /// The maximum length of a collection.
    pub max_length: Option<u64>,
}

/// A lower or upper bound of a number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Bound {
    /// The limit.
    pub value: Number,
    /// True if the limit itself is allowed.
    pub inclusive: bool,
}
