//! File operations on the host. They work relative to open directories, so a concurrent change of a path cannot redirect them.

pub(super) mod accounts;
pub(super) mod calls;
pub(super) mod directory;
pub(crate) mod flock;
pub(crate) mod growing;
pub(super) mod mount;
pub(super) mod move_aside;
pub(crate) mod name;
pub(super) mod observe;
pub(super) mod owner;
pub(crate) mod path_handle;
pub(super) mod put;
pub(super) mod remove;
pub(super) mod tree_owner;
