//! Access to the operating system: the clock, processes, SELinux and sockets.

pub(crate) mod clock;
pub(crate) mod mutex;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod selinux;
pub(crate) mod sockets;
