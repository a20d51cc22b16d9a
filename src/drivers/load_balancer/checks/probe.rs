//! The load balancer on one host as an operation sees it, which knows only its name.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::load_balancer::{Engine, Files};
use planner::name::ClusterName;

use crate::drivers::load_balancer::KIND;
use crate::drivers::load_balancer::layout::{engine_units, keepalived_unit};
use crate::drivers::load_balancer::observe::programs;
use crate::drivers::load_balancer::observe::proxy_status::answer;
use crate::drivers::ownership::called;
use crate::drivers::records::{LoadBalancerRecord, RecordType as _, read_record};
use crate::engine::record::Record;

/// The age in seconds from which keepalived can take over. Before that it checks the proxy, and listens for the current holder.
const SETTLED_AFTER: u64 = 5;

/// A node whose proxy answers.
#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    /// True if the node holds the virtual IP.
    pub(crate) holds_address: bool,
    /// True if the node could take over the virtual IP now, or if there is none.
    pub(crate) can_take_over: bool,
    /// The host's record of the load balancer.
    pub(crate) record: Option<Record>,
    /// The backends that get clients.
    pub(crate) up: BTreeSet<SocketAddr>,
    /// The other backends.
    pub(crate) down: BTreeSet<SocketAddr>,
}

/// Returns the units of a node in the order in which they are stopped. keepalived comes first, so that it hands over the virtual IP.
pub(crate) fn units(name: &ClusterName) -> Vec<String> {
    let proxies =
        [Engine::Haproxy, Engine::Nginx].map(|engine| engine_units(engine, name)).concat();
    [keepalived_unit(name)].into_iter().chain(proxies.into_iter().rev()).collect()
}

impl Proxy {
    /// Returns true if the node would take the virtual IP of this record. A node that has missed a change may take a former one.
    pub(crate) fn has_virtual_ip_of(&self, current: &Record) -> bool {
        applied(self.record.as_ref()).virtual_ip() == applied(Some(current)).virtual_ip()
    }
}

async fn record(host: &Host, name: &ClusterName) -> Result<Option<Record>, HostError> {
    read_record(host, &called(KIND, name.as_str())).await
}

/// Returns the configuration in a record. Without one, the attributes have their defaults.
fn applied(record: Option<&Record>) -> LoadBalancerRecord {
    record.and_then(LoadBalancerRecord::of).unwrap_or_default()
}

/// Fails if the services of a node, which must not be a local host, could not start again after a stop.
pub(crate) async fn require_programs(host: &Host, name: &ClusterName) -> Result<(), HostError> {
    let (facts, record) = tokio::try_join!(host.facts(programs::request()), record(host, name))?;
    let applied = applied(record.as_ref());
    let missing = programs::missing_proxy(&facts, applied.engine(), &applied)
        .or_else(|| programs::missing_keepalived(&facts, &applied));
    let Some(missing) = missing else { return Ok(()) };
    Err(HostError::Failed {
        host: host.name().clone(),
        call: "restart the load balancer".to_owned(),
        reason: format!(
            "{missing} is missing, so the service was left running. Run `terraform apply`, which installs the package again"
        ),
    })
}

/// Asks the proxy on a host. Returns `None` if it does not answer.
pub(crate) async fn proxy(host: &Host, name: &ClusterName) -> Result<Option<Proxy>, HostError> {
    let Ok(files) = Files::new(name, "", false) else { return Ok(None) };
    let request = FactsRequest { units: vec![keepalived_unit(name)], ..FactsRequest::default() };
    let facts = host.facts(request).await?;
    let record = record(host, name).await?;
    let applied = applied(record.as_ref());
    let status = match answer(host, applied.engine(), &files).await {
        // A change of engine may be unfinished.
        None => answer(host, applied.engine().other(), &files).await,
        found => found,
    };
    let Some((status, _)) = status else { return Ok(None) };

    let virtual_ip = applied.virtual_ip();
    let is_settled =
        facts.units.iter().any(|unit| unit.active == "active" && SETTLED_AFTER <= unit.age);
    let backends = |wanted: bool| {
        let matching = status.servers.values().filter(|it| (it.is_up && !it.is_drained) == wanted);
        matching.map(|backend| backend.endpoint).collect()
    };
    Ok(Some(Proxy {
        holds_address: virtual_ip.is_some()
            && facts.addresses.iter().any(|own| own.address.parse().ok() == virtual_ip),
        can_take_over: virtual_ip.is_none() || is_settled,
        record,
        up: backends(true),
        down: backends(false),
    }))
}
