//! The names of the units that clients depend on.

use std::fmt;

use crate::name::ClusterName;
use crate::operation::Role;

/// The name of a unit of etcd, a control plane or a load balancer, such as `etcd-prod.service`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitName {
    /// The program that the unit runs.
    pub program: Program,
    /// The name of the resource that the unit belongs to.
    pub cluster: ClusterName,
}

/// A program that clients depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Etcd,
    ApiServer,
    ControllerManager,
    Scheduler,
    EtcdProxy,
    Haproxy,
    Nginx,
    Keepalived,
}

impl Program {
    const ALL: [Self; 8] = [
        Self::Etcd,
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::EtcdProxy,
        Self::Haproxy,
        Self::Nginx,
        Self::Keepalived,
    ];

    /// Returns the unit that runs the program for a cluster.
    pub fn of(self, cluster: &ClusterName) -> UnitName {
        UnitName { program: self, cluster: cluster.clone() }
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Etcd => "etcd-",
            Self::ApiServer => "kube-apiserver-",
            Self::ControllerManager => "kube-controller-manager-",
            Self::Scheduler => "kube-scheduler-",
            Self::EtcdProxy => "kube-etcd-proxy-",
            Self::Haproxy => "haproxy-",
            Self::Nginx => "nginx-",
            Self::Keepalived => "keepalived-",
        }
    }
}

impl UnitName {
    /// Parses a name, with or without its suffix. Returns `None` for any other unit. That includes a backup's
    /// `etcd-backup-CLUSTER_NAME`, because no cluster name has an underscore.
    pub fn parse(unit: &str) -> Option<Self> {
        let name = unit.strip_suffix(".service").unwrap_or(unit);
        Program::ALL.into_iter().find_map(|program| {
            Some(Self { program, cluster: name.strip_prefix(program.prefix())?.parse().ok()? })
        })
    }

    /// Returns whether the unit is part of etcd, of a control plane or of a load balancer.
    pub fn role(&self) -> Role {
        use Program::{
            ApiServer, ControllerManager, Etcd, EtcdProxy, Haproxy, Keepalived, Nginx, Scheduler,
        };
        match self.program {
            Etcd => Role::Etcd,
            ApiServer | ControllerManager | Scheduler | EtcdProxy => Role::ControlPlane,
            Haproxy | Nginx | Keepalived => Role::LoadBalancer,
        }
    }

    /// Returns the command that restarts the unit's layer one host at a time.
    pub fn restart_command(&self) -> String {
        let layer = match self.role() {
            Role::Etcd => "etcd",
            Role::ControlPlane => "control-plane",
            Role::LoadBalancer => "load-balancer",
        };
        format!("terraform-provider-ha restart {layer} --cluster {}", self.cluster)
    }
}

impl fmt::Display for UnitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}.service", self.program.prefix(), self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Fault;

    #[test]
    fn parses_each_unit_of_any_cluster() {
        for cluster in ["prod", "backup-eu", "proxy", "etcd"] {
            for unit in Program::ALL.map(|program| program.of(&cluster.parse().unwrap())) {
                assert_eq!(UnitName::parse(&unit.to_string()), Some(unit));
            }
        }
    }

    #[test]
    fn advises_restart_of_units_own_layer() {
        let advice = |unit| Fault::DoubtfulSettings.advice(unit);
        assert!(advice("etcd-backup-eu.service").contains("restart etcd --cluster backup-eu`"));
        assert!(advice("etcd-backup-eu_hourly.service").contains("`systemctl restart"));
    }
}
