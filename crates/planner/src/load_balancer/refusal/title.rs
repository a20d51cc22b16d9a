//! The title of the error that reports each refusal.

use super::Refusal;

impl Refusal {
    /// Returns a title that names the problem.
    pub fn title(&self) -> &'static str {
        match self {
            Self::TooFewNodes { .. } => "Too few load balancer nodes",
            Self::TooManyNodes(_) => "Too many load balancer nodes",
            Self::Address { .. } => "Invalid load balancer node address",
            Self::SameAddress { .. } => "Duplicate load balancer node address",
            Self::Priority(_) => "VRRP priority is out of range",
            Self::SamePriority { .. } => "Duplicate VRRP priority",
            Self::Port => "Invalid load balancer port",
            Self::MetricsPort => "Invalid metrics port",
            Self::NoMetrics => "Metrics are not supported with Nginx",
            Self::BindAddress => "Invalid bind address",
            Self::Connections(_) => "Connection limit is out of range",
            Self::NoBackends => "The load balancer has no backends",
            Self::TooManyBackends(_) => "Too many backends for Nginx",
            Self::Backend { .. } => "Invalid backend address",
            Self::SameBackend { .. } => "Duplicate backend address",
            Self::BackendIsLoadBalancer { .. } => "A backend points at the load balancer itself",
            Self::VirtualIp(_) => "Invalid virtual IP",
            Self::VirtualIpOfNode(_) => "The virtual IP is a node's own address",
            Self::AdditionalIp { .. } => "Invalid additional virtual IP",
            Self::OtherFamily { .. } => "A node and the virtual IP use different IP versions",
            Self::LocalWithVirtualIp(_) => "A virtual IP is not supported on local hosts",
            Self::SameMachine { .. } => "Two load balancer nodes are the same machine",
            Self::StateUnknown(_) => "New load balancer nodes are unreachable",
            Self::Unreachable(_) => "Unreachable load balancer nodes were not updated",
            Self::UnreachableAtMove(_) => "A change of VRRP needs all load balancer nodes",
            Self::UnreachableLeaving(_) => "Unreachable load balancer nodes cannot be removed",
            Self::Foreign { .. } => "A host belongs to another load balancer",
            Self::Newer { .. } => "A host was set up by a newer provider version",
            Self::ForeignFile { .. } => "An existing file would be overwritten",
            Self::OpenFileLimitTooLow { .. } => "A host's open-file limit is too low",
            Self::AddressTaken(_) | Self::NeighbourHasAddress { .. } => {
                "The virtual IP is already in use"
            }
            Self::AddressShared(_) => "Another machine also holds the virtual IP",
            Self::RouterIdTaken(_) | Self::NeighbourHasRouterId { .. } => {
                "The VRRP router ID is already in use"
            }
            Self::NoNetwork(_) => "No network interface found for the virtual IP",
            Self::NoHolder { .. } => "keepalived reports a fault on every node",
            Self::NoPrograms { .. } => "Load balancer software is not installed",
            Self::OldProxy { .. } => "The installed proxy version is too old",
            Self::DidNotComeUp { .. } => "The proxy did not become ready",
            Self::WouldStopLast(_) => "The change would stop the last serving node",
        }
    }
}
