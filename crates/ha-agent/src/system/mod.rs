//! Access to the operating system: processes, services, users, SELinux and the identity of the machine.

pub(crate) mod binaries;
pub(crate) mod clock;
pub(crate) mod machine_id;
pub(crate) mod mutex;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod run;
pub(crate) mod self_install;
pub(crate) mod selinux;
pub(crate) mod services;
mod systemctl;
pub(crate) mod users;
