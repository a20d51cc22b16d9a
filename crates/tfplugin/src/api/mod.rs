//! The traits that a provider implements: the provider itself, resources, data sources, ephemeral resources and actions. Each
//! has typed configuration, state and private data.

mod action;
mod context;
mod data_source;
mod ephemeral;
mod erased;
mod provider;
mod resource;

pub use action::{Action, Progress};
pub use context::Context;
pub use data_source::{Answer, DataSource};
pub use ephemeral::{Ephemeral, Opened, Renewed};
pub(crate) use erased::{
    AnyAction, AnyDataSource, AnyEphemeral, erase_action, erase_data_source, erase_ephemeral,
};
pub use erased::{AnyResource, Planned, Saved, Written, erase_resource};
pub use provider::{Client, Provider, Registry};
pub use resource::{
    Applied, Created, Deleted, ImportKey, Imported, Object, Planning, Read, Resource, Wanted,
};
