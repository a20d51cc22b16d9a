//! Conversion of the Terraform configuration into the planner's spec and into the record on the hosts.

mod placeholders;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use planner::load_balancer::{
    AdditionalIp, Advertisement, Balance, CaBundle, Check, Command, Desired, Engine, Install,
    MetricsAccess, Placement, Protocol, Refusal, Spec, Subject, TextError, Time, Timeouts,
    VirtualIp,
};
use planner::name::Name;
use serde_json::{Map, Value as Json, json};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use self::placeholders::with_placeholders;
use super::model::{
    AdditionalVirtualIpModel, BalancerNodeModel, HealthCheckModel, LoadBalancerModel,
    MetricsAccessModel, ProxyTimeoutsModel, VirtualIpModel, nodes,
};
use crate::attributes::hosts::cluster_address;
use crate::lifecycle::host_resource::instances::lost_hosts;
use crate::lifecycle::recorded_config::{self, duration};
use crate::provider::Unresolved;
use crate::provider::host_model::HostModel;
use crate::reports::explain::refused;
use crate::validation::checks::ip;

/// Returns the validated spec or its errors. Returns `None` if some values are unknown and the known ones are valid.
pub(super) fn desired(model: &LoadBalancerModel) -> Option<Result<Desired, Diagnostics>> {
    let (with_placeholders, is_all_known) = with_placeholders(model);
    let read = read(&with_placeholders)?;
    (is_all_known || read.is_err()).then_some(read)
}

/// Parses a configuration without unknown values. Returns `None` if a value fails a schema check, which reports the error itself.
fn read(model: &LoadBalancerModel) -> Option<Result<Desired, Diagnostics>> {
    let mut errors = Diagnostics::new();
    model.nodes.known()?;
    let mut placements = BTreeMap::new();
    for (key, node) in nodes(model) {
        match placement(key, node.host.known()?, node) {
            Ok(placement) => drop(placements.insert(key.parse().ok()?, placement)),
            Err(Unresolved::Invalid(error)) => errors.push(error),
            Err(Unresolved::Unknown(_)) => return None,
        }
    }
    let mut backends = BTreeMap::new();
    for (key, text) in model.backends.known()? {
        let at = || Path::root("backends").key(key);
        match (key.parse::<Name>(), text.parse::<SocketAddr>()) {
            (Ok(key), Ok(endpoint)) => drop(backends.insert(key, endpoint)),
            (Err(error), _) => errors.push(refused("Invalid backend name", Some(at()), &error)),
            (_, Err(_)) => errors.push(invalid_value(TextError::Endpoint, at())),
        }
    }
    let bind_address = model.bind_address.known().and_then(|text| {
        let found = ip(text);
        if found.is_none() {
            let detail = format!("{text:?} is not an IP address.");
            errors.push(
                Diagnostic::error("Invalid bind address", detail).at(Path::root("bind_address")),
            );
        }
        found
    });
    let check = check(model.health_check.known()?, &mut errors)?;
    let timeouts = timeouts(model.proxy_timeouts.known()?, &mut errors)?;
    let virtual_ip = match model.virtual_ip.known() {
        Some(it) => Some(virtual_ip(it, model, &mut errors)?),
        None => None,
    };
    if virtual_ip.is_none() && model.additional_virtual_ips.is_known() {
        let detail =
            "Additional addresses move together with the virtual IP, but `virtual_ip` is not set.";
        let error = Diagnostic::error("`additional_virtual_ips` needs `virtual_ip`", detail);
        let hint = "Move one of the addresses to `virtual_ip`, or remove `additional_virtual_ips`.";
        errors.push(error.at(Path::root("additional_virtual_ips")).hint(hint));
    }
    if errors.has_errors() {
        return Some(Err(errors));
    }
    let spec = Spec {
        // The schema has already validated these values.
        name: model.name.known()?.parse().ok()?,
        engine: match model.engine.known()?.as_str() {
            "nginx" => Engine::Nginx,
            _ => Engine::Haproxy,
        },
        nodes: placements,
        port: *model.port.known()?,
        bind_address,
        backends,
        balance: match model.balance.known()?.as_str() {
            "roundrobin" => Balance::Roundrobin,
            "source" => Balance::Source,
            _ => Balance::Leastconn,
        },
        check,
        timeouts,
        max_connections: u32::try_from(*model.max_connections.known()?).ok()?,
        virtual_ip,
        metrics_port: model.metrics_port.known().copied(),
        metrics_access: metrics_access(&model.metrics_access.or_default())?,
        install: match model.install.known()?.as_str() {
            "never" => Install::Never,
            _ => Install::Package,
        },
        lost_hosts: model.lost_hosts.known()?.iter().filter_map(|it| it.parse().ok()).collect(),
    };
    Some(Desired::new(spec).map_err(|found| found.iter().map(explain).collect()))
}

fn metrics_access(model: &MetricsAccessModel) -> Option<MetricsAccess> {
    Some(MetricsAccess {
        cidrs: model.cidrs.or_default().iter().map(|it| it.parse().ok()).collect::<Option<_>>()?,
        token: model.token_sha256.known().map(|it| it.parse()).transpose().ok()?,
    })
}

/// Returns the network settings of the node `key`.
pub(super) fn placement(
    key: &str,
    host: &HostModel,
    node: &BalancerNodeModel,
) -> Result<Placement, Unresolved> {
    let at = Path::root("nodes").key(key);
    let address = cluster_address(host, &node.address, &at)?;
    let interface = crate::provider::host_model::known(&node.interface, &at, "interface")?;
    let priority = crate::provider::host_model::known(&node.priority, &at, "priority")?;
    Ok(Placement {
        address,
        is_local: host.is_local() == Some(true),
        interface: interface.and_then(|it| it.parse().ok()),
        priority: priority.and_then(|it| u8::try_from(*it).ok()),
    })
}

/// Parses the health check. An invalid value is added to `errors` and replaced with a placeholder.
fn check(model: &HealthCheckModel, errors: &mut Diagnostics) -> Option<Check> {
    let at = |name: &str| Path::root("health_check").attribute(name);
    let mut time = |name: &str, value: &Value<Duration>| time(value, at(name), errors);
    let interval = time("interval", &model.interval)?;
    let fast_interval = time("fast_interval", &model.fast_interval)?;
    let timeout = time("timeout", &model.timeout)?;
    let count = |it: &Value<i64>| u8::try_from(*it.known()?).ok()?.try_into().ok();
    let (fall, rise) = (count(&model.fall)?, count(&model.rise)?);
    let protocol = protocol(model, errors)?;
    Some(Check { protocol, interval, fast_interval, timeout, fall, rise })
}

fn protocol(model: &HealthCheckModel, errors: &mut Diagnostics) -> Option<Protocol> {
    if model.protocol.known()? == "tcp" {
        return Some(Protocol::Tcp);
    }
    let at = || Path::root("health_check").attribute("ca_certificate");
    let ca = match model.ca_certificate.known() {
        None => {
            let detail = "An `https` health check needs a CA certificate to verify the backends.";
            let error = Diagnostic::error("`health_check` has no `ca_certificate`", detail);
            let hint =
                "Set it to the control plane's `ca_certificate`, or set `protocol` to \"tcp\".";
            errors.push(error.at(at()).hint(hint));
            return Some(Protocol::Tcp);
        }
        Some(pem) => CaBundle::new(pem),
    };
    let (server_name, path) = (model.server_name.known()?, model.path.known()?);
    let (server_name, path) = (server_name.parse().ok()?, path.parse().ok()?);
    Some(match ca {
        Ok(ca) => Protocol::Https { ca, server_name, path },
        Err(error) => {
            let error = Diagnostic::error("Invalid CA certificate in `health_check`", &error);
            errors.push(error.at(at()));
            Protocol::Tcp
        }
    })
}

fn timeouts(model: &ProxyTimeoutsModel, errors: &mut Diagnostics) -> Option<Timeouts> {
    let mut time = |name: &str, value: &Value<Duration>| {
        time(value, Path::root("proxy_timeouts").attribute(name), errors)
    };
    Some(Timeouts {
        connect: time("connect", &model.connect)?,
        idle: time("idle", &model.idle)?,
        tunnel: time("tunnel", &model.tunnel)?,
        drain: time("drain", &model.drain)?,
    })
}

fn virtual_ip(
    model: &VirtualIpModel,
    whole: &LoadBalancerModel,
    errors: &mut Diagnostics,
) -> Option<VirtualIp> {
    let interface = model.interface.known().and_then(|it| it.parse().ok());
    let advertisement = Advertisement::new(*model.advertise_interval.known()?);
    let advertisement = advertisement.unwrap_or_else(|error| {
        let at = Path::root("virtual_ip").attribute("advertise_interval");
        errors.push(invalid_value(error, at));
        Advertisement::default()
    });
    let on_change = match model.on_change.known() {
        Some(it) => Command::new(it.command.known()?).map_err(|error| {
            let at = Path::root("virtual_ip").attribute("on_change").attribute("command");
            errors.push(invalid_value(error, at));
        }),
        None => Err(()),
    };
    let mut additional = BTreeMap::new();
    for (key, it) in whole.additional_virtual_ips.known().into_iter().flatten() {
        let at = Path::root("additional_virtual_ips").key(key);
        match key.parse::<Name>() {
            Ok(name) => {
                let address = it.address.known()?.parse().ok()?;
                let interface = it.interface.known().and_then(|it| it.parse().ok());
                additional.insert(name, AdditionalIp { address, interface });
            }
            Err(error) => {
                errors.push(refused("Invalid name in `additional_virtual_ips`", Some(at), &error));
            }
        }
    }
    Some(VirtualIp {
        // The schema has already validated these values.
        address: model.address.known()?.parse().ok()?,
        router_id: u8::try_from(*model.router_id.known()?).ok()?.try_into().ok()?,
        interface,
        advertisement,
        additional,
        on_change: on_change.ok(),
    })
}

fn time(value: &Value<Duration>, at: Path, errors: &mut Diagnostics) -> Option<Time> {
    Some(Time::new(*value.known()?).unwrap_or_else(|error| {
        errors.push(invalid_value(error, at));
        Time::default()
    }))
}

fn invalid_value(error: TextError, at: Path) -> Diagnostic {
    refused(error.title(), Some(at), &error)
}

/// Converts a refusal into an error at the attribute that causes it.
pub(super) fn explain(refusal: &Refusal) -> Diagnostic {
    refused(refusal.title(), Some(path(&refusal.subject())), refusal)
}

/// Like [`desired`], but the machines that Terraform destroys count as lost hosts too.
pub(super) fn for_run(
    prior: Option<&LoadBalancerModel>,
    wanted: &LoadBalancerModel,
) -> Option<Result<Desired, Diagnostics>> {
    let lost_hosts = lost_hosts::<super::LoadBalancer>(prior, wanted).into();
    desired(&LoadBalancerModel { lost_hosts, ..wanted.clone() })
}

/// Returns the attribute path of a refusal's subject.
fn path(subject: &Subject) -> Path {
    let node = |key: &Name| Path::root("nodes").key(key.as_str());
    match subject {
        Subject::Nodes => Path::root("nodes"),
        Subject::Node(key) => node(key),
        Subject::Address(key) => node(key).attribute("address"),
        Subject::Priority(key) => node(key).attribute("priority"),
        Subject::Port => Path::root("port"),
        Subject::BindAddress => Path::root("bind_address"),
        Subject::MetricsPort => Path::root("metrics_port"),
        Subject::Backends => Path::root("backends"),
        Subject::Backend(key) => Path::root("backends").key(key.as_str()),
        Subject::MaxConnections => Path::root("max_connections"),
        Subject::VirtualIp => Path::root("virtual_ip"),
        Subject::VirtualAddress => Path::root("virtual_ip").attribute("address"),
        Subject::AdditionalAddress(key) => {
            Path::root("additional_virtual_ips").key(key.as_str()).attribute("address")
        }
        Subject::RouterId => Path::root("virtual_ip").attribute("router_id"),
        Subject::Install => Path::root("install"),
        Subject::LostHosts => Path::root("lost_hosts"),
    }
}

/// Returns the nodes as the record on the hosts stores them.
pub(super) fn applied_nodes(model: &LoadBalancerModel) -> Json {
    let node = |(key, it): (&String, &BalancerNodeModel)| {
        let node = json!({
            "host": recorded_config::host(&it.host), "address": it.address.known(),
            "interface": it.interface.known(), "priority": it.priority.known(),
        });
        (key.clone(), node)
    };
    nodes(model).map(node).collect::<Map<_, _>>().into()
}

/// Returns the configuration as the record on the hosts stores it. It contains no secrets.
pub(super) fn applied(model: &LoadBalancerModel) -> Map<String, Json> {
    let check = model.health_check.known().cloned().unwrap_or_default();
    let proxy = model.proxy_timeouts.known().cloned().unwrap_or_default();
    let mut applied = recorded_config::object(json!({
        "engine": model.engine.known(),
        "nodes": applied_nodes(model),
        "port": model.port.known(),
        "bind_address": model.bind_address.known(),
        "backends": model.backends.known(),
        "balance": model.balance.known(),
        "health_check": {
            "protocol": check.protocol.known(), "ca_certificate": check.ca_certificate.known(),
            "server_name": check.server_name.known(), "path": check.path.known(),
            "interval": duration(&check.interval), "fast_interval": duration(&check.fast_interval),
            "timeout": duration(&check.timeout), "fall": check.fall.known(),
            "rise": check.rise.known(),
        },
        "proxy_timeouts": {
            "connect": duration(&proxy.connect), "idle": duration(&proxy.idle),
            "tunnel": duration(&proxy.tunnel), "drain": duration(&proxy.drain),
        },
        "max_connections": model.max_connections.known(),
        "virtual_ip": model.virtual_ip.known().map(applied_virtual_ip),
        "metrics_port": model.metrics_port.known(),
        "install": model.install.known(),
        "lost_hosts": model.lost_hosts.known(),
        "timeouts": recorded_config::timeouts(&model.timeouts),
    }));
    if let Some(all) = model.additional_virtual_ips.known() {
        let one = |(key, it): (&String, &AdditionalVirtualIpModel)| {
            let it = json!({"address": it.address.known(), "interface": it.interface.known()});
            (key.clone(), it)
        };
        let all = all.iter().map(one).collect::<Map<_, _>>();
        applied.insert("additional_virtual_ips".to_owned(), all.into());
    }
    if let Some(it) = model.metrics_access.known() {
        applied.insert("metrics_access".to_owned(), recorded_config::applied(it).into());
    }
    applied
}

fn applied_virtual_ip(model: &VirtualIpModel) -> Json {
    let mut applied = json!({
        "address": model.address.known(), "router_id": model.router_id.known(),
        "interface": model.interface.known(),
        "advertise_interval": duration(&model.advertise_interval),
    });
    if let Some(it) = model.on_change.known() {
        applied["on_change"] = json!({"command": it.command.known()});
    }
    applied
}
