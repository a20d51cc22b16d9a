//! Terraform values: [`Datum`] for untyped values on the wire, and [`Value`] for the fields of a model.

mod datum;
mod number;
mod typed;
mod unknown;

pub use datum::{Datum, Set};
pub use number::{Number, NumberError};
pub use typed::{Secret, Value};
pub use unknown::{Bound, Refinements};
