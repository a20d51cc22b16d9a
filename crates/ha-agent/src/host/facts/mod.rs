//! Observations of the disks, the network and the operating system.

pub(crate) mod disk;
pub(crate) mod network;
pub(crate) mod programs;
pub(crate) mod system;
