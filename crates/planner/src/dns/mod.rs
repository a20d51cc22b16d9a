//! DNS record sets: their names, their data, and the planner that reconciles one set.

mod data;
mod key;
mod name;
mod next;

pub use self::data::{Data, DataError, Records, Type};
pub use self::key::{Key, KeyError};
pub use self::name::{Name, NameError};
pub use self::next::{Desired, Observed, Refusal, Step, next};
