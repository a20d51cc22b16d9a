//! File operations on the host. They work relative to open directories, so a concurrent change of a path cannot redirect them.

pub(super) mod accounts;
pub(super) mod aside;
pub(super) mod calls;
pub(super) mod directory;
pub(super) mod mount;
pub(super) mod observe;
pub(super) mod owner;
pub(super) mod put;
pub(super) mod remove;
pub(super) mod tree_owner;
