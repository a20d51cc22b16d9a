//! The health check of a control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clients::kubernetes::{Api, Binding, Credentials};
use host::messages::{FactsRequest, file};
use host::{Host, HostError};
use planner::control_plane::{CaKind, ClusterWork, Component, Layout, Route};
use planner::health::Evidence;
use planner::health::{Advisory, Expiring, Expiry, Fault, Health, Problem};
use planner::host::{Metrics, Placement};
use planner::name::ClusterName;
use planner::undecryptable::UndecryptableSecret;
use tokio::time::{Instant, timeout, timeout_at};

use crate::drivers::ca_rotation::read_text;
use crate::drivers::control_plane::access::api_server::read_journal;
use crate::drivers::control_plane::access::{ADMINISTRATORS, Access, credentials};
use crate::drivers::control_plane::layout::{ETCD_CREDENTIALS, ca, dir};
use crate::drivers::control_plane::observe::cluster::undecryptable_secret;
use crate::drivers::control_plane::observe::running::flag;
use crate::drivers::control_plane::perform::etcd_proxy::{self, proxy_unit};
use crate::drivers::health::{
    Checked, HostChecks, Links, Services, check_hosts, expiries, is_full, locate,
    without_credentials,
};
use crate::drivers::records::ControlPlaneRecord;
use crate::drivers::renewal;
use crate::drivers::services::UNITS;
use crate::engine::{Fleet, FleetKey};

/// The results of one host.
struct Node {
    problems: Vec<Problem>,
    advice: Option<Problem>,
    audit_loss: Option<Advisory>,
    expiries: Vec<Expiry>,
    etcd: Links,
    /// True if the API server is ready.
    serves: bool,
    has_recipients: bool,
    has_service_endpoints: bool,
    /// The work that the last apply has postponed, each with its cause.
    postponed: BTreeMap<ClusterWork, String>,
}

/// The answer of a ready API server to an administrator.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Administrators {
    Admitted,
    LockedOut,
}

impl Administrators {
    /// Reads the administrators' binding. Only a clear refusal counts, because the readiness of the server is known already.
    async fn ask(api: &Api) -> Self {
        let Ok(binding) = Binding::administrators(ADMINISTRATORS) else { return Self::Admitted };
        let answer = timeout(Duration::from_secs(1), api.has(&binding)).await;
        if matches!(answer, Ok(Ok(false))) { Self::LockedOut } else { Self::Admitted }
    }
}

/// Returns the units of the API server, the controller manager, the scheduler, the renewal of certificates and the etcd proxy.
pub(crate) fn units(name: &ClusterName) -> [String; 5] {
    let [server, manager, scheduler] =
        [Component::ApiServer, Component::ControllerManager, Component::Scheduler]
            .map(|it| format!("{}-{name}.service", it.program()));
    [server, manager, scheduler, renewal::unit(&format!("kubernetes-{name}")), proxy_unit(name)]
}

/// Checks the components of each node, their connections to etcd and to their API server, and the certificates that no service
/// renews.
pub(crate) async fn check(fleet: &Fleet, access: &Access, by: Instant) -> Health {
    let credentials = timeout_at(by, credentials(fleet, access)).await.ok().flatten();
    let credentials = credentials.as_ref();
    let HostChecks { results: nodes, mut health, .. } =
        check_hosts(fleet, access.name.as_str(), by, async |key, host, applied| {
            let Some(server) = access.nodes.get(key.as_str()).copied() else { return Ok(None) };
            let placement = Placement {
                address: server.ip(),
                is_local: fleet.is_local(&FleetKey::current(&key)),
            };
            let (name, silent) = (&access.name, fleet.silent_addresses());
            let node =
                NodeCheck { key: key.as_str(), host: &host, name, applied, placement, silent };
            Box::pin(node.run(server, credentials)).await.map(Some)
        })
        .await;
    let nodes = || nodes.iter().filter_map(|(key, it)| Some((key, it.as_ref()?)));
    let [server, manager, scheduler, ..] = units(&access.name);
    health.expiries = expiries(Expiring::Ca, &access.ca);
    health.expiries.extend(nodes().next().into_iter().flat_map(|(_, it)| it.expiries.clone()));
    health.problems.extend(nodes().flat_map(|(_, it)| it.problems.clone()));
    health.advice.extend(nodes().filter_map(|(_, it)| it.advice.clone()));
    health.advisories.extend(nodes().filter_map(|(_, it)| it.audit_loss.clone()));
    if nodes().next().is_some() && !nodes().any(|(_, it)| it.has_recipients) {
        health.advisories.push(Advisory::NoRecoveryBundle);
    }
    if 1 < nodes().count() && !nodes().any(|(_, node)| node.has_service_endpoints) {
        health.advisories.push(Advisory::DirectService);
    }
    let postponed: BTreeMap<_, _> = nodes().flat_map(|(_, it)| it.postponed.clone()).collect();
    health
        .advisories
        .extend(postponed.into_iter().map(|(work, cause)| Advisory::PostponedWork(work, cause)));
    locate(&mut health, &access.nodes);
    for (key, node) in nodes() {
        health.topology.working.extend(node.serves.then(|| key.to_string()));
        health.topology.upstream.extend(node.etcd.targets());
        // A host always reaches itself, which says nothing about its network.
        let own = access.nodes.get(key.as_str()).map(SocketAddr::ip);
        health.topology.reached.extend(node.etcd.answering().filter(|it| Some(*it) != own));
    }
    let serving = [&manager, &scheduler].map(|it| health.serving(&[&server, it]));
    let mut reliable = serving.into_iter().min().unwrap_or_default();

    for (key, node) in nodes().filter(|(_, it)| it.serves) {
        let is_reached = |member: &str| nodes().any(|(_, it)| it.etcd.reaches(member));
        // A member whose host refuses the connections of every node is down. The etcd health check reports that.
        let faults = node.etcd.faults(|member, is_refused| !is_refused || is_reached(member));
        health
            .problems
            .extend(faults.into_iter().map(|it| Problem::new(key.as_str(), &server, it)));
        // This API server reaches fewer members than the others do, so it would fail earlier. Do not count it as redundancy.
        let is_weaker = !node.etcd.faults(|member, _| is_reached(member)).is_empty();
        reliable = reliable.saturating_sub(is_weaker.into());
    }
    health.tolerated_failures = reliable.saturating_sub(1);
    if credentials.is_some() { health } else { without_credentials(health) }
}

struct NodeCheck<'a> {
    key: &'a str,
    host: &'a Host,
    name: &'a ClusterName,
    applied: ControlPlaneRecord,
    placement: Placement,
    /// The addresses of the hosts that do not answer the provider.
    silent: BTreeSet<IpAddr>,
}

impl NodeCheck<'_> {
    async fn run(
        &self,
        address: SocketAddr,
        credentials: Option<&Credentials>,
    ) -> Result<Node, HostError> {
        let units = units(self.name);
        let request = FactsRequest { units: units.to_vec(), ..FactsRequest::default() };
        let services = Services::read(self.key, self.host, request).await?;
        let process = services.facts.units.iter().find(|it| it.name == units[0]);
        let arguments = process.map(|it| it.arguments.as_slice()).unwrap_or_default();
        let route = Route::of(arguments);
        let members = self.applied.etcd_members();
        let files = ETCD_CREDENTIALS.map(|it| format!("{}/pki/{it}", dir(self.name)));
        let controller = |it| async move { self.probe_controller(it).await };
        let (server, manager, scheduler, renewal, proxy, etcd, expiries, journal, undecryptable) = tokio::join!(
            services.check(&units[0], async || self.probe_server(address, credentials).await),
            services.check(&units[1], || controller(Component::ControllerManager)),
            services.check(&units[2], || controller(Component::Scheduler)),
            services.check_if_installed(&units[3]),
            self.check_proxy(&services, &units[4], route),
            Links::dial_with_silent(self.host, &members, files, &self.silent),
            self.expiries(),
            read_journal(self.host, self.name.as_str()),
            self.find_undecryptable(address, credentials)
        );

        let (Checked { answer, mut problems }, renewal) = (server?, renewal?);
        let problem = |unit: &str, fault| Problem::new(self.key, unit, fault);
        let proxy = proxy?;
        if proxy.iter().any(|it| it.fault.is_outage())
            && self.route_in_unit(&units[0]).await? == Route::Proxy
        {
            problems.retain(|it| !may_be_consequence(it));
        }
        // Without etcd, an API server is not ready, and one that starts exits after 20 s. A restart would not help.
        if let Some(isolation) = etcd.isolation() {
            for it in problems.iter_mut().filter(|it| may_be_consequence(it)) {
                it.fault = isolation.clone();
            }
            problems.extend(renewal.answer.map(|()| problem(&units[3], isolation)));
        }
        if let Some(secret) = undecryptable {
            problems.retain(|it| !matches!(it.fault, Fault::NotReady(_)));
            let is_ready = answer.is_some();
            problems.push(problem(&units[0], Fault::Undecryptable { secret, is_ready }));
        }
        if answer == Some(Administrators::LockedOut) {
            problems.push(problem(&units[0], Fault::LockedOut));
        }
        let age = Fault::of_api_server_age(services.state(&units[0]).age);
        problems.extend(age.map(|it| problem(&units[0], it)));
        let controllers = manager?.problems.into_iter().chain(scheduler?.problems);
        problems.extend(controllers.filter(|it| answer.is_some() || !may_be_consequence(it)));
        problems.extend(renewal.problems.into_iter().chain(proxy));
        let mut advice = None;
        if answer.is_some() && route == Route::Direct {
            let is_in_unit = self.route_in_unit(&units[0]).await? == Route::Proxy;
            advice = Some(problem(&units[0], Fault::LacksProxy { is_in_unit }));
        }
        let has_recipients = !self.applied.recovery_recipients.is_empty();
        Ok(Node {
            problems,
            advice,
            audit_loss: if answer.is_some() { self.audit_loss(arguments).await? } else { None },
            expiries: expiries?,
            etcd,
            serves: answer.is_some(),
            has_recipients,
            has_service_endpoints: self.applied.has_service_endpoints(),
            postponed: journal?.unwrap_or_default().postponed,
        })
    }

    /// Returns advice if the ready API server with these arguments cannot write its audit log.
    async fn audit_loss(&self, arguments: &[String]) -> Result<Option<Advisory>, HostError> {
        let (Some(_), Ok(layout)) =
            (flag(arguments, "--audit-log-path="), Layout::new(self.name, ""))
        else {
            return Ok(None);
        };
        let request = FactsRequest {
            disks: vec![layout.log().to_string().into()],
            files: vec![format!("{}/audit.log", layout.log()).into()],
            digest_limit: 1,
            ..FactsRequest::default()
        };
        let (facts, host) = (self.host.facts(request).await?, self.key.to_owned());
        if facts.disks.iter().any(|disk| disk.is_read_only || is_full(disk)) {
            return Ok(Some(Advisory::UnwritableAuditLog(host)));
        }
        let is_deleted = facts.files.iter().any(|it| it.kind() == file::Kind::Absent);
        Ok(is_deleted.then_some(Advisory::DeletedAuditLog(host)))
    }

    /// Checks the etcd proxy, if the host has one or the API server needs it.
    async fn check_proxy(
        &self,
        services: &Services<'_>,
        unit: &str,
        route: Route,
    ) -> Result<Vec<Problem>, HostError> {
        if route == Route::Direct && !services.is_installed(unit) {
            return Ok(Vec::new());
        }
        let probe = async || {
            etcd_proxy::status(self.host, self.name).await.ok().flatten().ok_or(Fault::NoAnswer)
        };
        Ok(services.check(unit, probe).await?.problems)
    }

    async fn route_in_unit(&self, unit: &str) -> Result<Route, HostError> {
        Ok(Route::in_unit(&read_text(self.host, UNITS, unit).await?))
    }

    async fn probe_server(
        &self,
        address: SocketAddr,
        credentials: Option<&Credentials>,
    ) -> Result<Administrators, Fault> {
        let Some(credentials) = credentials else { return Ok(Administrators::Admitted) };
        let failed = async {
            let stream = self.host.forward(&address.to_string()).await.ok()?;
            let api = Api::open(stream, address.ip(), credentials).await.ok()?;
            Some((api.failed_checks("/readyz").await.ok()?, api))
        };
        let (failed, api) = failed.await.ok_or(Fault::NoAnswer)?;
        match failed {
            None => Ok(Administrators::ask(&api).await),
            Some(checks) if checks.iter().any(|it| it == "etcd") => Err(Fault::CutOff {
                from: "an etcd member that has a quorum".to_owned(),
                detail: "the `etcd` check of /readyz fails".to_owned(),
                evidence: Evidence::Unexplained,
            }),
            Some(checks) => Err(Fault::NotReady(checks)),
        }
    }

    async fn find_undecryptable(
        &self,
        address: SocketAddr,
        credentials: Option<&Credentials>,
    ) -> Option<UndecryptableSecret> {
        let stream = self.host.forward(&address.to_string()).await.ok()?;
        undecryptable_secret(&Api::open(stream, address.ip(), credentials?).await.ok()?).await
    }

    async fn probe_controller(&self, component: Component) -> Result<(), Fault> {
        let ControlPlaneRecord { metrics, controller_manager, scheduler, .. } = &self.applied;
        let own = if component == Component::Scheduler { scheduler } else { controller_manager };
        let ip = Metrics::named(metrics.as_ref()).address(self.placement);
        let address = SocketAddr::new(
            ip,
            clients::kubernetes::controller_port(component.program(), &own.extra_args),
        );
        // Kubernetes closes the connection of an anonymous client after one request.
        let open = async || {
            let stream = self.host.forward(&address.to_string()).await.ok()?;
            Api::open_anonymous(stream, ip).await.ok()
        };
        let api = open().await.ok_or(Fault::NoAnswer)?;
        if let Some(checks) = api.failed_checks("/healthz").await.map_err(|_| Fault::NoAnswer)? {
            return Err(Fault::NotReady(checks));
        }
        if open().await.ok_or(Fault::NoAnswer)?.reaches_api_server().await {
            return Ok(());
        }
        Err(Fault::CutOff {
            from: "the API server of its node".to_owned(),
            // A blocked connection and a webhook that refuses the review look the same from here.
            detail: "it gets no request authorised there".to_owned(),
            evidence: Evidence::Unexplained,
        })
    }

    async fn expiries(&self) -> Result<Vec<Expiry>, HostError> {
        let path = format!("{}/ca.crt", ca(self.name, CaKind::FrontProxy));
        let front_proxy = expiries(Expiring::FrontProxyCa, self.host.read(&path, 0).await?.content);
        let serving = self.applied.serving_certificates.iter().enumerate();
        let serving =
            serving.flat_map(|(index, it)| expiries(Expiring::Serving(index), &it.certificate));
        Ok(front_proxy.into_iter().chain(serving).collect())
    }
}

/// Returns true if the loss of a dependency can cause this problem.
fn may_be_consequence(problem: &Problem) -> bool {
    matches!(
        problem.fault,
        Fault::RestartLoop | Fault::NoAnswer | Fault::NotReady(_) | Fault::CutOff { .. }
    )
}
