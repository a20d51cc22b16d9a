//! The planner of a TCP load balancer: HAProxy or Nginx on each node, and a virtual IP that keepalived moves between the nodes. It
//! defines the desired and observed state, chooses the next step and renders the files, all without I/O.
//!
//! [`next`] converges a load balancer on its spec, and [`leave`] destroys it. [`predict`] applies the expected effect of a step, so that
//! a plan can list the steps that follow.
//!
//! # Requirements for observations
//! - A proxy's running configuration comes from the process itself. Its `description` is the [`Digest`] of the configuration that it
//!   loaded, and its backends include any changes made at runtime.
//! - A host that answered only in part counts as unobserved. An unreadable file must not be reported as absent.
//! - An address counts as ours if it belongs, or previously belonged, to a host of this resource, including a host that is leaving.
//! - `former` contains every node that the state names but the spec does not.
//!
//! # Requirements for performing steps
//! | step | required guarantee |
//! |---|---|
//! | `Listen` | Listens long enough for two advertisements at the usual interval of one second. Changes nothing. It may continue in the background only if a node holds the virtual IP, and neither the addresses nor VRRP's network or router change. |
//! | `Confirm` | Asks again who holds the virtual IP, from every host that does not hold it. |
//! | `TakeOwnership` | Persists the record, marked unfinished and with the id, before anything else. |
//! | `Write` | Changes nothing unless the program's own check accepts the new configuration. No process reads the files yet. |
//! | `Start`, `Restart`, `Reload` | The first two record the process's open-file limit. Each waits a few seconds for the process to report the new configuration. If it does not, the next observation detects that. |
//! | `AddBackends`, `DropBackends` | Uses the proxy's admin socket. If the command is rejected, reloads the proxy instead. |
//! | `DrainBackends` | Disables the health checks first, because a later check failure would close the connections. |
//! | `Replace` | Stops the other engine before starting this one, and disables it so that a reboot does not start it. |
//! | `CleanUp` | Removes the configuration last, because it proves that the units are ours. |
//! | `Rollback` | Restores the last working configuration with its CA, then reloads or starts the proxy. If there is no such copy, starts the other engine again. |
//! | `SaveLastGood` | Saves the configuration that the process is running. |
//! | `StartKeepalived`, `ReloadKeepalived`, `StopKeepalived`, `StopFormerKeepalived` | Enables and starts, reloads, or stops and disables keepalived. A node where it was stopped does not regain the address after a reboot. |
//! | `RemoveKeepalived`, `Decommission`, `Destroy` | Stops keepalived before the proxy. Removes the record last. |

mod desired;
mod files;
mod observed;
mod phases;
mod refusal;
mod steps;
#[cfg(test)]
mod tests;

pub use self::desired::engine::Engine;
pub use self::desired::value_types::{
    Advertisement, CaBundle, Command, Interface, Network, RouterId, ServerName, TextError, Time,
    UriPath,
};
pub use self::desired::{
    AdditionalIp, Balance, Check, Desired, Install, MAX_CONNECTIONS, MetricsAccess, Placement,
    Protocol, Spec, Timeouts, VirtualIp,
};
pub use self::files::binding::{binding, is_bound};
pub use self::files::haproxy::{BACKEND_SECTION, Digest, Proxy, proxy, server};
pub use self::files::keepalived::{Interfaces, fault, is_other_router, vrrp, vrrp_interface};
pub use self::files::monitor::peers;
pub use self::files::units::{
    Files, address_change, change_unit, keepalived, proxy_services, proxy_unit, proxy_units,
};
pub use self::observed::versions::{Version, Versions};
pub use self::observed::{
    Backend, Facts, FileState, Keepalived, NetworkConflicts, Node, Observed, Predecessor, Process,
    Rival, Running,
};
pub use self::phases::{leave, next};
pub use self::refusal::{Refusal, Subject};
pub use self::steps::predict::predict;
pub use self::steps::{Reason, Step};
