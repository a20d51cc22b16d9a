//! A load balancer of TCP connections: HAProxy or Nginx on each of its nodes, and an address that keepalived moves between them. What
//! is specified, what was seen, the one next step, and the files that follow. Pure.
//!
//! [`next`] brings a load balancer where it is specified to be, [`leave`] ends it. [`predict`] shows what a step is expected to
//! do, for the steps of a plan.
//!
//! # To those who observe
//! - What a proxy runs is what its process reports: its `description` is the [`Digest`] of what it was started with, and its
//!   backends are those that it has, with what was changed while it runs.
//! - A host that did not answer completely is unobserved. A file that cannot be read is no absent file.
//! - Whose addresses are ours: a host of this resource, whether it stays or leaves, also at an address that it had before.
//! - `former` has every node that the state names and the spec does not.
//!
//! # To those who perform
//! | step | what it must guarantee |
//! |---|---|
//! | `Listen` | long enough for two advertisements of the usual virtual router, once a second each. Nothing is changed |
//! | `Confirm` | every host asks again who holds the virtual IP, but those that have it |
//! | `TakeOwnership` | the record (unfinished, with the id) is on disk before anything else is |
//! | `Write` | the binary itself has found no error in the new configuration; otherwise nothing is changed. Nothing reads the files yet |
//! | `Start`, `Restart`, `Reload` | the first two note what room the process gets. Each waits a few seconds for the process to report that it runs with the file. That it does not is for the next observation |
//! | `AddBackends`, `DropBackends` | by the socket of the process. Where that refuses, the process reads its file instead |
//! | `DrainBackends` | checks end first: one that fails later would cut connections |
//! | `Replace` | the other engine has ended before this one starts, and no boot restores it |
//! | `CleanUp` | the configuration goes last: until then it shows whose the units are |
//! | `Rollback` | the copy takes the place of file and CA, and the process reads it or is started; without one, the other engine is started again |
//! | `SaveLastGood` | the copy is what the process runs |
//! | `StartKeepalived`, `ReloadKeepalived`, `StopKeepalived` | enabled and started, reloaded, or stopped and disabled: not even a reboot restores the address to a node that is to have none |
//! | `RemoveKeepalived`, `Decommission`, `Destroy` | keepalived ends before the proxy. The record goes last |

mod desired;
mod engine;
mod interrupt;
mod next;
mod nginx;
mod observed;
mod predict;
#[cfg(test)]
mod properties;
mod proxy;
mod refusal;
#[cfg(test)]
mod samples;
#[cfg(test)]
mod simulate;
mod steps;
#[cfg(test)]
mod tables;
mod text;
mod units;
mod versions;
mod vrrp;

pub use self::desired::{
    AdditionalIp, Balance, Check, Desired, Install, MOST_CONNECTIONS, MetricsAccess, Placement,
    Protocol, Spec, Timeouts, VirtualIp,
};
pub use self::engine::Engine;
pub use self::next::{leave, next};
pub use self::nginx::checks_unit;
pub use self::observed::{
    Backend, Facts, FileState, Keepalived, NetworkConflicts, Node, Observed, Predecessor, Process,
    Running,
};
pub use self::predict::predict;
pub use self::proxy::{BACK, Digest, Proxy, proxy, server};
pub use self::refusal::{Refusal, Subject};
pub use self::steps::Step;
pub use self::text::{
    Advertisement, CaBundle, Command, Interface, Network, RouterId, ServerName, TextError, Time,
    UriPath,
};
pub use self::units::{
    Files, address_change, change_unit, keepalived, proxy_services, proxy_unit, proxy_units,
};
pub use self::versions::{Version, Versions};
pub use self::vrrp::{fault, vrrp};
