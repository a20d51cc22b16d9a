//! What is written about a load balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use planner::artifacts::Digest;
use planner::balancer::{Interface, Network, ServerName, UriPath};
use planner::kubernetes::Cidr;
use planner::name::ClusterName;
use tfplugin::model;
use tfplugin::model::{Timeouts, same_duration};
use tfplugin::value::{Datum, Set, Value};

use crate::resources::checks::between_of;
use crate::resources::host::HostModel;
use crate::resources::hosts::written_address;

model! {
    /// A load balancer in front of API servers: HAProxy or Nginx on hosts that exist already, and, with `virtual_ip`, an address
    /// that keepalived moves between them. TLS goes through to the API servers, whose health is checked at `/readyz`.
    ///
    /// HAProxy adds and removes backends while it runs; any other change is a reload, which cuts no connection. Each configuration is
    /// checked by HAProxy or Nginx itself, applied to one node at a time, and rolled back if the node does not become ready. Files of
    /// others are never overwritten.
    ///
    /// Before keepalived is started, the apply checks whether another machine in the network uses the virtual IP or its router id,
    /// and at the end whether another one holds the virtual IP, too. While VRRP (IP protocol 112) is blocked between nodes, each of
    /// them holds the virtual IP, and clients reach one or the other; a warning reports it. Once VRRP passes, only one keeps it after
    /// a second, and all clients reach that one within 5 seconds.
    ///
    /// A create that stops partway is not recorded; what was done is noted on the hosts, and an apply continues from there.
    pub(crate) struct LoadBalancerModel {
        /// Assigned at create, and kept on the hosts.
        id: Value<String> = computed(),
        /// Part of the units `haproxy-<name>` or `nginx-<name>`, and `keepalived-<name>`, and of paths: lower-case letters, digits and `-`.
        name: Value<String> = required().refuses_change().check(text("1 to 40 lower-case letters, digits and `-`, none at the ends", |it| it.parse::<ClusterName>().is_ok())),
        /// Load balancer software: `haproxy`, or `nginx` with its stream module, of the package of the distribution. With Nginx, the
        /// agent on each node checks the backends, and `metrics_port` cannot be set.
        engine: Value<String> = optional().default("haproxy").changes("one takes the place of the other host by host").check(one_of(&["haproxy", "nginx"])),
        /// Nodes by a stable name; two at least with `virtual_ip`.
        nodes: Value<BTreeMap<String, BalancerNodeModel>> = required().changes("nodes join and leave in place, one at a time"),
        /// Port for clients.
        port: Value<u16> = required().changes_online(),
        /// Where clients connect. Default: the virtual IP, otherwise the address of each node.
        bind_address: Value<String> = optional().changes_online(),
        /// API servers by a stable name, each `address:port`: `api_servers` of an `ha_control_plane`.
        backends: Value<BTreeMap<String, String>> = required().from_resource().changes_online(),
        /// Which backend the next connection goes to: `leastconn`, `roundrobin` or `source`.
        balance: Value<String> = optional().default("leastconn").changes_online().check(one_of(&["leastconn", "roundrobin", "source"])),
        /// How backends are checked.
        health_check: Value<HealthCheckModel> = required().from_resource().changes_online(),
        /// How long things may take.
        proxy_timeouts: Value<ProxyTimeoutsModel> = optional().default(Datum::Map(BTreeMap::new())).changes_online(),
        /// Limit of simultaneous connections. Each takes two file descriptors, which the system grants when a process starts: a
        /// larger number restarts the proxy, one node at a time, with the virtual IP elsewhere.
        max_connections: Value<i64> = optional().default(8000).changes_online().check(between_of(1, 1_000_000, "connections")),
        /// An address that one of the nodes has.
        virtual_ip: Value<VirtualIpModel> = optional().changes("the address moves host by host"),
        /// Addresses that are always on the node that holds the virtual IP, by a name of your choice, such as one of the other family.
        /// The load balancer listens on them, too. Whether other machines have them is not checked.
        additional_virtual_ips: Value<BTreeMap<String, AdditionalVirtualIpModel>> = optional().changes_online(),
        /// Port for metrics, plain HTTP on the address of each node. Default: none.
        metrics_port: Value<u16> = optional().changes_online(),
        /// Who may read from `metrics_port`; others get status 403. Default: every client.
        metrics_access: Value<MetricsAccessModel> = optional().changes_online(),
        /// `package` installs the packages of the distribution, `never` expects them. Local hosts always expect them.
        install: Value<String> = optional().default("package").changes_online().check(one_of(&["package", "never"])),
        /// Nodes whose machines are gone permanently: neither a destroy nor an update waits for them.
        lost_hosts: Value<BTreeSet<String>> = optional().default(Datum::Set(Set(Vec::new()))).records_change(),
        /// Where clients find the load balancer: the virtual IP without its prefix, otherwise the address of every node, in
        /// the order of the names.
        addresses: Value<Vec<Value<String>>> = computed(),
        /// What an apply would repair, in sentences. Empty: all is as planned.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// What other resources need to find the load balancer. It holds no secret.
        access: Value<BalancerAccessModel> = computed(),
        /// How long each operation may take.
        timeouts: Value<Timeouts> = timeouts(600, 1200, 30, 600),
    }
}

model! {
    /// What a client of the metrics must have: all that is set here.
    pub(crate) struct MetricsAccessModel {
        /// An address in one of these ranges.
        cidrs: Value<Vec<String>> = optional().changes_online().check(Check::new("one or more ranges, each from its first address, such as `10.0.0.0/24` or `10.0.0.5/32`", are_ranges)),
        /// A bearer token, of which this is the digest: `sha256(token)`. The token itself is neither in the state nor on hosts.
        token_sha256: Value<String> = optional().changes_online().check(text("64 hexadecimal digits, as `sha256(token)` gives them", |it| it.parse::<Digest>().is_ok())),
    }
}

fn are_ranges(list: &Datum) -> bool {
    let is_range = |it: &Datum| {
        matches!(it, Datum::Unknown(_)) || it.as_str().is_some_and(|it| it.parse::<Cidr>().is_ok())
    };
    list.items().is_some_and(|all| !all.is_empty() && all.iter().all(is_range))
}

model! {
    /// A node.
    pub(crate) struct BalancerNodeModel {
        /// The machine that it runs on.
        host: Value<HostModel> = required(),
        /// The address that it binds to, and where the other nodes reach it. Default: `host.address`, which must be
        /// an IP address then.
        address: Value<String> = optional().changes_online(),
        /// Interface for the virtual IP. Default: the one that has the address of the node.
        interface: Value<String> = optional().changes_online().check(text("1 to 15 letters, digits, `-`, `_` and `.`", |it| it.parse::<Interface>().is_ok())),
        /// The node with the highest priority gets the virtual IP first. Default: by the order of the names.
        priority: Value<i64> = optional().changes_online().check(between(1, 254)),
    }
}

model! {
    /// How backends are checked.
    pub(crate) struct HealthCheckModel {
        /// `https` requests `path` and verifies the certificate, `tcp` only connects.
        protocol: Value<String> = optional().default("https").changes_online().check(one_of(&["https", "tcp"])),
        /// CA certificate of the backends, in PEM. Required with `https`.
        ca_certificate: Value<String> = optional().changes_online().check(crate::resources::checks::document_size()),
        /// The name in the certificate of every backend.
        server_name: Value<String> = optional().default("kubernetes").changes_online().check(text("a DNS name of letters, digits, `-` and `.`, and no IP address", |it| it.parse::<ServerName>().is_ok())),
        /// Path that a healthy backend answers with status 200.
        path: Value<String> = optional().default("/readyz").changes_online().check(text("a path that begins with `/`, of letters, digits and `-._~/?=&`", |it| it.parse::<UriPath>().is_ok())),
        /// Time between two checks.
        interval: Value<Duration> = optional().default("500ms").same_when(same_duration).changes_online(),
        /// Time between two checks after a change of the result, until `fall` or `rise` is reached.
        fast_interval: Value<Duration> = optional().default("250ms").same_when(same_duration).changes_online(),
        /// Time limit for an answer.
        timeout: Value<Duration> = optional().default("300ms").same_when(same_duration).changes_online(),
        /// Failed checks in a row after which a backend is down.
        fall: Value<i64> = optional().default(2).changes_online().check(between(1, 255)),
        /// Successful checks in a row after which it is up.
        rise: Value<i64> = optional().default(2).changes_online().check(between(1, 255)),
    }
}

model! {
    /// How long things may take.
    pub(crate) struct ProxyTimeoutsModel {
        /// Time limit for a connection to a backend.
        connect: Value<Duration> = optional().default("300ms").same_when(same_duration).changes_online(),
        /// Idle time after which a new connection is closed, until both sides have sent data. Nginx has only `tunnel`.
        idle: Value<Duration> = optional().default("1h").same_when(same_duration).changes_online(),
        /// Idle time after which a connection is closed once both sides have sent data. Kubernetes watches can be idle for long.
        tunnel: Value<Duration> = optional().default("4h").same_when(same_duration).changes_online(),
        /// How long an old process keeps its connections after a reload.
        drain: Value<Duration> = optional().default("1h").same_when(same_duration).changes_online(),
    }
}

model! {
    /// An address that one of the nodes has.
    pub(crate) struct VirtualIpModel {
        /// With the length of its prefix, such as `10.0.0.100/24`.
        address: Value<String> = required().changes("the address moves host by host").check(text("an address with the length of its prefix, such as `10.0.0.100/24`", |it| it.parse::<Network>().is_ok())),
        /// Number of the virtual router (VRID). No other VRRP router in the network may use it.
        router_id: Value<i64> = required().changes_online().check(between(1, 255)),
        /// Interface for the address, on nodes that name none. Default: the one that has the address of the node.
        interface: Value<String> = optional().changes_online().check(text("1 to 15 letters, digits, `-`, `_` and `.`", |it| it.parse::<Interface>().is_ok())),
        /// Time between two VRRP advertisements. Another node takes over after a little more than three times as long.
        advertise_interval: Value<Duration> = optional().default("300ms").same_when(same_duration).changes_online(),
        /// Command for the node that holds the virtual IP after a failover, such as for a cloud that has to learn where the address
        /// is.
        on_change: Value<OnChangeModel> = optional().changes_online(),
    }
}

model! {
    /// What runs on a node that has taken over.
    pub(crate) struct OnChangeModel {
        /// Path of a binary or script on each node, and its arguments, in which `{address}` is replaced with the virtual IP and
        /// `{host}` with the name of the node. It runs as root, and is repeated until it succeeds, while the node holds the address;
        /// also when it is configured, after a boot, and every minute, so it should change nothing that is right already. The failover
        /// never waits for it. Arguments are visible to all users of the node: put no secrets there.
        command: Value<Vec<String>> = required().changes_online(),
    }
}

model! {
    /// An address that is always where the virtual IP is.
    pub(crate) struct AdditionalVirtualIpModel {
        /// With the length of its prefix, such as `fd00::100/64`.
        address: Value<String> = required().changes_online().check(text("an address with the length of its prefix, such as `10.0.0.100/24`", |it| it.parse::<Network>().is_ok())),
        /// Interface for the address. Default: that of the virtual IP.
        interface: Value<String> = optional().changes_online().check(text("1 to 15 letters, digits, `-`, `_` and `.`", |it| it.parse::<Interface>().is_ok())),
    }
}

model! {
    /// What other resources need to find a load balancer. It holds no secret.
    pub(crate) struct BalancerAccessModel {
        /// Of the resource.
        id: Value<String> = required(),
        /// Of the load balancer.
        name: Value<String> = required(),
        /// Hosts of the nodes, by name.
        hosts: Value<BTreeMap<String, BalancerAccessHostModel>> = required(),
    }
}

model! {
    /// A host and its address.
    pub(crate) struct BalancerAccessHostModel {
        /// The machine.
        host: Value<HostModel> = required(),
        /// The address that it binds to.
        address: Value<String> = required(),
    }
}

/// The nodes, as far as they are known.
pub(super) fn nodes(
    model: &LoadBalancerModel,
) -> impl Iterator<Item = (&String, &BalancerNodeModel)> {
    model.nodes.known().into_iter().flatten()
}

/// Everything computed that follows from what is configured.
pub(super) fn complete(model: &mut LoadBalancerModel) {
    let without_prefix = |it: &String| it.split('/').next().unwrap_or_default().to_owned();
    model.addresses = match &model.virtual_ip {
        Value::Unknown => Value::Unknown,
        Value::Known(it) => match &it.address {
            Value::Known(address) => Value::Known(vec![Value::Known(without_prefix(address))]),
            _ => Value::Known(vec![Value::Unknown]),
        },
        Value::Null if model.nodes.is_unknown() => Value::Unknown,
        Value::Null => Value::Known(
            nodes(model).map(|(_, it)| written_address(&it.host, &it.address)).collect(),
        ),
    };
    if model.nodes.is_unknown() {
        model.access = Value::Unknown;
        return;
    }
    let host = |it: &BalancerNodeModel| BalancerAccessHostModel {
        host: it.host.known().map_or(Value::Unknown, |it| Value::Known(it.clone())),
        address: written_address(&it.host, &it.address),
    };
    let hosts: BTreeMap<_, _> = nodes(model).map(|(key, it)| (key.clone(), host(it))).collect();
    let (id, name) = (model.id.clone(), model.name.clone());
    model.access = Value::Known(BalancerAccessModel { id, name, hosts: Value::Known(hosts) });
}

/// The second with what is only recorded of the first.
pub(super) fn with_recorded(from: &LoadBalancerModel, of: LoadBalancerModel) -> LoadBalancerModel {
    LoadBalancerModel { lost_hosts: from.lost_hosts.clone(), timeouts: from.timeouts.clone(), ..of }
}
