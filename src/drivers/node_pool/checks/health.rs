//! The health check of the kubelet and containerd. The refresh of the pool also checks the Node objects.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use host::messages::{self, FactsRequest, file};
use host::{Host, HostError};
use planner::control_plane::Endpoint;
use planner::health::{Fault, Health, Problem};
use planner::name::Name;
use planner::node_pool::{api_proxy, paths};
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;

use crate::drivers::health::{HostChecks, Services, check_hosts, reach};
use crate::drivers::node_pool::backlog::Backlog;
use crate::drivers::node_pool::observe::kernel::overridden_settings;
use crate::drivers::node_pool::{KUBELET, RUNTIME, UNITS};
use crate::drivers::records::NodePoolRecord;
use crate::drivers::stamp_path;
use crate::engine::Fleet;

const SOCKET: &str = "/run/containerd/containerd.sock";
/// The `PATH` that systemd gives to containerd.
const DIRECTORIES: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// The KubeletConfiguration fields that set the address of `/healthz`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Kubelet {
    healthz_bind_address: Option<IpAddr>,
    healthz_port: Option<u16>,
}

/// Checks the services and the kernel settings of each node, and the connection from the node to the API endpoint.
pub(crate) async fn check(fleet: &Fleet, name: &str, by: Instant) -> Health {
    let HostChecks { results, mut health, .. } =
        check_hosts(fleet, name, by, async |key, host, applied| {
            let refusals = Backlog::read(&host).await?.refusals;
            // A node whose Node object was refused has no services yet.
            let has_joined = refusals.is_empty()
                || !host.read(&stamp_path(KUBELET), 0).await?.content.is_empty();
            let mut problems = Vec::new();
            if has_joined {
                problems = Box::pin(check_node(&key, &host, &applied)).await?;
            }
            let postponed = refusals.into_iter().map(Fault::RefusedWrites);
            problems.extend(postponed.map(|it| Problem::new(key.as_str(), KUBELET, it)));
            Ok((problems, has_joined))
        })
        .await;
    let unjoined: Vec<_> = results.iter().filter(|it| !it.1.1).map(|it| it.0.to_string()).collect();
    let is_advice = |it: &Problem| matches!(&it.fault, Fault::Sysctl(it) if !it.stops_traffic);
    (health.advice, health.problems) =
        results.into_values().flat_map(|it| it.0).partition(is_advice);
    health.tolerated_failures = health.serving(&UNITS).saturating_sub(unjoined.len() + 1);
    // Pods keep running without the API.
    health.topology.working =
        health.hosts_without(|it| it.fault.is_outage() && !it.fault.is_about_dependency());
    health.topology.working.retain(|it| !unjoined.contains(it));
    health
}

async fn check_node(
    key: &Name,
    host: &Host,
    applied: &NodePoolRecord,
) -> Result<Vec<Problem>, HostError> {
    let request = FactsRequest {
        units: UNITS.map(str::to_owned).into(),
        files: DIRECTORIES.map(|it| format!("{it}/runc").into()).into(),
        ..FactsRequest::default()
    };
    let services = Services::read(key.as_str(), host, request).await?;
    let config = host.read(paths::KUBELET_CONFIG, 0).await?.content;
    let config: Kubelet = serde_json::from_slice(&config).unwrap_or_default();
    let endpoint = async {
        let recorded = applied.control_plane.endpoint.as_deref();
        let Some(Ok(endpoint)) = recorded.map(str::parse::<Endpoint>) else {
            return Ok(None);
        };
        reach(host, "the Kubernetes API endpoint", (endpoint.host(), endpoint.port())).await
    };
    let (proxy, runtime, kubelet, endpoint, settings) = tokio::try_join!(
        services.check_if_installed(api_proxy::UNIT),
        services.check(RUNTIME, async || probe_runtime(host).await.ok_or(Fault::NoAnswer)),
        services.check(KUBELET, async || probe_kubelet(host, &config).await),
        endpoint,
        overridden_settings(host)
    )?;

    let mut problems = [proxy.problems, runtime.problems].concat();
    // Without containerd, the kubelet exits or hangs. Report only the cause.
    let is_consequence = |it: &Problem| {
        runtime.answer.is_none() && matches!(it.fault, Fault::RestartLoop | Fault::NoAnswer)
    };
    problems.extend(kubelet.problems.into_iter().filter(|it| !is_consequence(it)));
    problems.extend(endpoint.map(|it| Problem::new(key.as_str(), KUBELET, it)));
    problems.extend(
        settings.into_iter().map(|it| Problem::new(key.as_str(), KUBELET, Fault::Sysctl(it))),
    );
    // Users who set `packages` may have chosen an OCI runtime other than runc. A release of runc is in another directory, and the
    // refresh reports it if it is missing.
    let has_release = applied.has_runtime_release();
    if applied.packages.is_none() && !has_release && !services.facts.files.iter().any(is_executable)
    {
        problems.push(Problem::new(key.as_str(), RUNTIME, Fault::NoRunc));
    }
    Ok(problems)
}

/// Returns true for an executable file or a symlink. A symlink to another checked path, such as `/usr/bin/runc` on Debian, is ignored,
/// because its target is checked itself.
fn is_executable(file: &messages::File) -> bool {
    if file.kind() != file::Kind::Symlink {
        return file.kind() == file::Kind::Regular && file.mode & 0o111 != 0;
    }
    let target = String::from_utf8_lossy(&file.points_to);
    !DIRECTORIES.iter().any(|it| target.trim_start_matches("..") == format!("{it}/runc"))
}

/// Checks that containerd answers on its socket. A gRPC server replies to the HTTP/2 preface with a SETTINGS frame.
async fn probe_runtime(host: &Host) -> Option<()> {
    let mut stream = host.forward_socket(SOCKET).await.ok()?;
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.ok()?;
    stream.read_exact(&mut [0; 9]).await.ok().map(drop)
}

async fn probe_kubelet(host: &Host, config: &Kubelet) -> Result<(), Fault> {
    let port = config.healthz_port.unwrap_or(10248);
    // Port 0 turns the endpoint off.
    if port == 0 {
        return Ok(());
    }
    let ip = config.healthz_bind_address.filter(|it| !it.is_unspecified());
    let address = SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), port);
    let stream = host.forward(&address.to_string()).await.map_err(|_| Fault::NoAnswer)?;
    match clients::kubernetes::kubelet_failed_checks(stream).await.ok_or(Fault::NoAnswer)? {
        checks if checks.is_empty() => Ok(()),
        checks => Err(Fault::NotReady(checks)),
    }
}
