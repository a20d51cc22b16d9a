//! One observation of all layers of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use host::{Host, HostError};
use planner::etcd::MemberId;
use planner::name::{ClusterName, List};
use planner::operation::mark::{Marks, agreed};
use planner::operation::{Layer, Role};

use super::cluster::{Cluster, Part};
use crate::drivers::control_plane::probe::{ReadyServer, ready_server};
use crate::drivers::etcd::probe::Member;
use crate::drivers::load_balancer::probe::{Proxy, proxy};
use crate::drivers::records::ResourceRecords;
use crate::drivers::{marks, seen};
use crate::engine::{FleetKey, by_spelling, chain};

/// The state of a cluster.
#[derive(Debug)]
pub(super) struct View {
    /// The layers, in the order of the cluster's parts.
    pub(super) layers: Vec<Layer>,
    /// The hosts of the layers that have answered.
    pub(super) hosts: BTreeMap<String, HostView>,
    /// The hosts of the layers that are out of service on purpose.
    pub(super) suspended: BTreeSet<String>,
}

/// The answers of one host.
#[derive(Debug)]
pub(super) struct HostView {
    pub(super) marks: Marks,
    /// The state of each service, by the position of its layer.
    services: BTreeMap<usize, Service>,
}

#[derive(Debug)]
enum Service {
    /// The service does not work.
    Down,
    /// The service could not be asked, so it may be working, but nothing may rely on that.
    Unknown,
    Member(Box<Member>),
    ApiServer(ReadyServer),
    Proxy(Box<Proxy>),
}

impl View {
    /// Asks all hosts of the layers.
    pub(super) async fn observe(cluster: &Cluster) -> Self {
        let keys = cluster.layer_hosts().iter().map(FleetKey::from).collect();
        let answers = cluster
            .readers
            .observe_some(&keys, async |key, host| ask_host(cluster, key.as_str(), &host).await);
        let hosts = by_spelling(seen(answers.await));

        let witnessed = agreed(&hosts.values().map(|host| &host.marks).collect::<Vec<_>>());
        let is_suspended = |key: &String| match hosts.get(key) {
            Some(host) => host.marks.own.is_some(),
            None => witnessed.iter().any(|mark| mark.location == cluster.machines[key].location()),
        };
        let suspended = cluster.layer_hosts().into_iter().filter(is_suspended).collect();
        let mut view = Self { layers: Vec::new(), hosts, suspended };
        view.layers =
            cluster.parts.iter().enumerate().map(|(at, part)| view.judge(at, part)).collect();
        view
    }

    /// Lists the answers about the layer at this position, each with its host.
    fn services(&self, layer: usize) -> impl Iterator<Item = (&String, &Service)> {
        self.hosts.iter().filter_map(move |(key, host)| Some((key, host.services.get(&layer)?)))
    }

    fn all_services(&self) -> impl Iterator<Item = &Service> {
        self.hosts.values().flat_map(|host| host.services.values())
    }

    /// Lists the proxies that have a backend to send clients to.
    fn working_proxies(&self) -> impl Iterator<Item = &Proxy> {
        self.all_services().filter_map(|service| match service {
            Service::Proxy(proxy) if !proxy.up.is_empty() => Some(&**proxy),
            _ => None,
        })
    }

    fn judge(&self, position: usize, part: &Part) -> Layer {
        let mut layer = Layer::silent(part.title(), part.hosts.clone());
        let corrupt: BTreeSet<MemberId> =
            self.members(position).flat_map(|(_, member)| member.corrupt_members()).collect();
        layer.is_corrupt = !corrupt.is_empty();
        if let Some(voters) = self.members(position).filter_map(|(_, member)| member.voters()).max()
        {
            layer.size = voters;
        }
        for (key, service) in self.services(position) {
            layer.answering.insert(key.clone());
            let is_reliable = match service {
                Service::Down => continue,
                Service::Member(member) if member.voters().is_none() => continue,
                Service::Unknown => false,
                Service::Member(member) => !corrupt.contains(&member.id()),
                Service::ApiServer(server) => !self.is_avoided(server.address),
                Service::Proxy(proxy) => self.can_serve_clients(position, proxy),
            };
            layer.serving.insert(key.clone());
            if let Service::ApiServer(ReadyServer { undecryptable: Some(secret), .. }) = service {
                layer.undecryptable = Some(secret.clone());
            }
            if is_reliable && !self.suspended.contains(key) {
                layer.reliable.insert(key.clone());
            }
            if matches!(service, Service::Member(member) if member.is_leader())
                || matches!(service, Service::Proxy(proxy) if proxy.holds_address)
            {
                layer.active = Some(key.clone());
            }
        }
        layer
    }

    /// Returns true if the load balancer at this position could move its clients to this node.
    fn can_serve_clients(&self, layer: usize, proxy: &Proxy) -> bool {
        let records = self.services(layer).filter_map(|(key, service)| match service {
            Service::Proxy(proxy) => Some((key, proxy.record.as_ref()?)),
            _ => None,
        });
        let current = ResourceRecords::new(records).current();
        let has_current_address = current.is_none_or(|it| proxy.has_virtual_ip_of(it));
        let lacks_backends = proxy.up.is_empty() && self.working_proxies().next().is_some();
        proxy.can_take_over && has_current_address && !lacks_backends
    }

    /// Returns true if a working load balancer still sends no clients to this API server.
    fn is_avoided(&self, server: SocketAddr) -> bool {
        self.working_proxies().any(|proxy| proxy.down.contains(&server))
    }

    /// Lists the members of the layer at this position that have answered, each with its host.
    pub(super) fn members(&self, layer: usize) -> impl Iterator<Item = (&String, &Member)> {
        self.services(layer).filter_map(|(key, service)| match service {
            Service::Member(member) => Some((key, &**member)),
            _ => None,
        })
    }

    /// Returns the IP addresses at which the member and the API server of a host serve.
    pub(super) fn addresses(&self, key: &str) -> BTreeSet<IpAddr> {
        let services = self.hosts.get(key).into_iter().flat_map(|host| host.services.values());
        let address = |service: &Service| match service {
            Service::Member(member) => Some(member.address.ip()),
            Service::ApiServer(server) => Some(server.address.ip()),
            Service::Down | Service::Unknown | Service::Proxy(_) => None,
        };
        services.filter_map(address).collect()
    }

    /// Moves the leadership of each etcd cluster that this host leads to a reliable member. `only` limits that to one layer.
    pub(super) async fn hand_over_leadership(&self, key: &str, only: Option<usize>) {
        for (position, layer) in self.layers.iter().enumerate() {
            let leader =
                self.members(position).find(|(host, member)| *host == key && member.is_leader());
            let successor = self
                .members(position)
                .find(|(host, _)| *host != key && layer.reliable.contains(*host));
            if let (Some((_, leader)), Some((_, successor))) = (leader, successor)
                && only.is_none_or(|only| only == position)
            {
                leader.hand_over(successor.id()).await;
            }
        }
    }

    /// Describes the first reason why the cluster is not fully healthy.
    pub(super) fn trouble(&self) -> Option<String> {
        if let Some(host) = self.suspended.first() {
            return Some(format!("{host} is suspended"));
        }
        for (position, layer) in self.layers.iter().enumerate() {
            let failed = layer.failed().into_iter().collect::<Vec<_>>();
            if !failed.is_empty() {
                return Some(format!("{} does not serve on {}", layer.name, List(&failed)));
            }
            if layer.size != layer.hosts.len() {
                return Some(format!(
                    "{} has members that are not in the configuration",
                    layer.name
                ));
            }
            if self.members(position).any(|(_, member)| member.knows_alarm()) {
                return Some(format!("{} has an alarm", layer.name));
            }
        }
        self.all_services().find_map(|service| match service {
            Service::ApiServer(server) if !server.has_leaders => {
                Some("the controller managers or the schedulers have no leader".to_owned())
            }
            Service::Proxy(proxy) => proxy
                .down
                .first()
                .map(|backend| format!("a load balancer sees the backend {backend} as down")),
            _ => None,
        })
    }
}

async fn ask_host(cluster: &Cluster, key: &str, host: &Host) -> Result<HostView, HostError> {
    let mut view = HostView { marks: marks::read(host).await?, services: BTreeMap::new() };
    for (position, part) in
        cluster.parts.iter().enumerate().filter(|(_, part)| part.hosts.contains(key))
    {
        let service = match Box::pin(ask_service(part.role, &part.name, host)).await {
            Ok(service) => service.unwrap_or(Service::Down),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                tracing::warn!(error = %chain(&error), "could not ask a service whether it works");
                Service::Unknown
            }
        };
        view.services.insert(position, service);
    }
    Ok(view)
}

async fn ask_service(
    role: Role,
    name: &ClusterName,
    host: &Host,
) -> Result<Option<Service>, HostError> {
    Ok(match role {
        Role::Etcd => Member::ask(host, name).await?.map(Box::new).map(Service::Member),
        Role::ControlPlane => ready_server(host, name).await?.map(Service::ApiServer),
        Role::LoadBalancer => proxy(host, name).await?.map(Box::new).map(Service::Proxy),
    })
}

/// Returns true if a layer is seen to work on a host. A member of etcd must have a quorum.
pub async fn serves(role: Role, name: &ClusterName, host: &Host) -> bool {
    match Box::pin(ask_service(role, name, host)).await {
        Ok(Some(Service::Member(member))) => member.voters().is_some(),
        Ok(service) => service.is_some(),
        Err(_) => false,
    }
}
