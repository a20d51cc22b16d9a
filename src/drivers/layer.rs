//! The resources whose services a health check covers, for callers that handle all of them alike.

use planner::health::{Fault, Health};
use planner::name::ClusterName;
use tokio::time::Instant;

use super::{backup, control_plane, etcd, load_balancer, marks, node_pool};
use crate::engine::Fleet;

/// A resource that runs services on hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Layer {
    /// An etcd cluster.
    Etcd(etcd::Access),
    /// A control plane.
    ControlPlane(control_plane::Access),
    /// A load balancer, by its name.
    LoadBalancer(ClusterName),
    /// A backup, by the name from [`backup::RunConfig::called`].
    Backup(String),
    /// A node pool, by its name.
    NodePool(String),
}

/// The result of a health check, with the values that the status data sources show.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// The problems of the services.
    pub health: Health,
    /// The status of an etcd cluster.
    pub etcd: Option<etcd::Report>,
    /// The status of a control plane.
    pub control_plane: Option<control_plane::Report>,
    /// The status of a load balancer.
    pub load_balancer: Option<load_balancer::Report>,
}

impl Layer {
    /// Returns the problems from [`Self::read`].
    pub async fn check(&self, fleet: &Fleet, by: Instant) -> Health {
        self.read(fleet, by).await.health
    }

    /// Checks all services on all hosts. A host that has not finished at `by` is reported as unchecked.
    pub async fn read(&self, fleet: &Fleet, by: Instant) -> Reading {
        let (mut reading, absent) =
            tokio::join!(self.check_services(fleet, by), Box::pin(marks::absent(fleet, by)));
        let health = &mut reading.health;
        health
            .advice
            .extend(health.problems.extract_if(.., |it| it.fault == Fault::DoubtfulSettings));
        health.excuse(&absent, &self.main_unit());
        reading
    }

    async fn check_services(&self, fleet: &Fleet, by: Instant) -> Reading {
        let mut reading = Reading::default();
        // The futures are large, and only one of them is needed.
        match self {
            Self::Etcd(access) => {
                let (health, report) = Box::pin(etcd::check(fleet, access, by)).await;
                (reading.health, reading.etcd) = (health, Some(report));
            }
            Self::ControlPlane(access) => {
                let (health, report) = Box::pin(control_plane::check(fleet, access, by)).await;
                (reading.health, reading.control_plane) = (health, Some(report));
            }
            Self::LoadBalancer(name) => {
                let (health, report) = Box::pin(load_balancer::check(fleet, name, by)).await;
                (reading.health, reading.load_balancer) = (health, Some(report));
            }
            Self::Backup(title) => reading.health = Box::pin(backup::check(fleet, title, by)).await,
            Self::NodePool(name) => {
                reading.health = Box::pin(node_pool::check(fleet, name, by)).await;
            }
        }
        reading
    }

    /// Returns the name by which a message refers to all services of the resource on one host.
    fn main_unit(&self) -> String {
        match self {
            Self::LoadBalancer(name) => format!("the load balancer {name}"),
            Self::NodePool(_) => node_pool::KUBELET.to_owned(),
            Self::Etcd(_) | Self::ControlPlane(_) | Self::Backup(_) => self.units().swap_remove(0),
        }
    }

    /// Lists every unit that a host of the resource may have.
    pub fn units(&self) -> Vec<String> {
        match self {
            Self::Etcd(access) => etcd::units(&access.name).into(),
            Self::ControlPlane(access) => control_plane::units(&access.name).into(),
            Self::LoadBalancer(name) => load_balancer::units(name),
            Self::Backup(title) => vec![backup::unit(title)],
            Self::NodePool(_) => node_pool::UNITS.map(str::to_owned).into(),
        }
    }
}
