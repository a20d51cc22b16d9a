//! Files of the host. Works on open directories, so a path that changes meanwhile leads nowhere else.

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
