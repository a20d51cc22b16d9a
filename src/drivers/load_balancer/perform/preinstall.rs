//! Installation of the packages on a new host, before the run of the load balancer.

use host::messages::service_request::Action;
use host::messages::{FactsRequest, file};
use host::{Host, HostError, Lease, Locked, WaitPolicy};
use planner::load_balancer::{Engine, Files};
use planner::name::ClusterName;

use super::start::install;
use crate::drivers::load_balancer::KIND;
use crate::drivers::load_balancer::layout::{engine_units, hook_unit, keepalived_unit};
use crate::drivers::load_balancer::observe::host_facts::{KEEPALIVED, packages, program};
use crate::drivers::ownership::called;
use crate::drivers::services::unit_path;

/// The distribution's own HAProxy unit.
const HAPROXY: &str = "haproxy.service";

/// Installs the packages of the load balancer `name`, if the host has no proxy, no keepalived, and no file or record under that name.
pub(crate) async fn install_ahead(
    host: &Host,
    mut lease: Lease,
    name: &ClusterName,
    engine: Engine,
    has_keepalived: bool,
) -> Result<(), HostError> {
    let Ok(files) = Files::new(name, "", false) else { return Ok(()) };
    let files = paths(name, &files).into_iter().map(Into::into).collect();
    let facts = host.facts(FactsRequest { files, ..FactsRequest::default() }).await?;
    let is_bare = facts.files.iter().all(|it| it.kind() == file::Kind::Absent)
        && host.records(&[&called(KIND, name.as_str())]).await?.is_empty();
    // With SELinux, each start of a service waits for the package manager, so the installation would delay the control plane.
    if !is_bare || facts.selinux == "enforcing" {
        return Ok(());
    }
    let locked = lease.locked(WaitPolicy::Once).await?;
    let done = install_stopped(&locked, &packages(&facts, engine, has_keepalived), engine).await;
    lease.release().await;
    done.inspect(|()| {
        tracing::info!(host = %host.name(), "installed the load balancer packages in advance");
    })
}

/// Returns the paths of the programs, and of the configuration files and units for which the load balancer refuses a host.
fn paths(name: &ClusterName, files: &Files) -> Vec<String> {
    let mut paths = vec![KEEPALIVED.to_owned(), files.vrrp()];
    let mut units = vec![keepalived_unit(name), hook_unit(name)];
    for engine in [Engine::Haproxy, Engine::Nginx] {
        paths.extend([program(engine), files.proxy(engine), files.good(engine)]);
        units.extend(engine_units(engine, name));
    }
    paths.extend(units.iter().map(|it| unit_path(it)));
    paths
}

/// Installs the packages, and stops the HAProxy service that Debian starts on installation.
async fn install_stopped(
    host: &Locked,
    packages: &[&str],
    engine: Engine,
) -> Result<(), HostError> {
    install(host, packages, false).await?;
    if engine == Engine::Haproxy {
        host.service(Action::Stop, HAPROXY).await?;
        host.service(Action::Disable, HAPROXY).await?;
    }
    Ok(())
}
