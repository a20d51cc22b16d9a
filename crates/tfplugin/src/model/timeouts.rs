//! The `timeouts` attribute that every resource has.

use std::time::Duration;

use super::{parse_duration, same_duration};
use crate::model;
use crate::schema::{Check, text};
use crate::value::Value;

model! {
    /// How long each operation may take, as durations like `"20m"`.
    pub struct Timeouts {
        /// Limit of a create.
        create: Value<Duration> = optional().check(not_zero()).same_when(same_duration),
        /// Limit of an update.
        update: Value<Duration> = optional().check(not_zero()).same_when(same_duration),
        /// Limit of a read, and of the checks of a plan.
        read: Value<Duration> = optional().check(not_zero()).same_when(same_duration),
        /// Limit of a delete.
        delete: Value<Duration> = optional().check(not_zero()).same_when(same_duration),
    }
}

/// Rejects a zero timeout. With it every read would fail, and so would every plan that could correct the timeout.
fn not_zero() -> Check {
    // Text that is not a duration is reported when the model is decoded.
    text("longer than `0s`", |it| parse_duration(it) != Ok(Duration::ZERO))
}
