//! The health check of one node of a control plane.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clients::kubernetes::{Api, Binding, Credentials, names_admission};
use host::messages::{FactsReply, FactsRequest, file};
use host::{Host, HostError};
use planner::control_plane::{CaKind, ClusterWork, Component, Layout, Route};
use planner::health::{Advisory, Evidence, Expiring, Expiry, Fault, Problem};
use planner::host::{Metrics, Placement};
use planner::name::ClusterName;
use planner::node_pool::paths;
use planner::undecryptable::UndecryptableSecret;
use time::OffsetDateTime;
use tokio::time::timeout;

use super::health::units;
use crate::drivers::ca_rotation::read_text;
use crate::drivers::control_plane::access::ADMINISTRATORS;
use crate::drivers::control_plane::access::api_server::read_journal;
use crate::drivers::control_plane::layout::{ETCD_CREDENTIALS, ca, dir};
use crate::drivers::control_plane::observe::LEAVES;
use crate::drivers::control_plane::observe::cluster::undecryptable_secret;
use crate::drivers::control_plane::observe::running::flag;
use crate::drivers::control_plane::perform::etcd_proxy;
use crate::drivers::health::{
    Checked, Links, Services, expiries, first_expiry, is_full, retry_until,
};
use crate::drivers::kubernetes_client::Server;
use crate::drivers::records::ControlPlaneRecord;
use crate::drivers::services::UNITS;
use crate::engine::chain;

/// The time limit for the version of an API server, which a busy one throttles.
const VERSION_LIMIT: Duration = Duration::from_secs(3);

/// The results of one host.
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Node {
    pub(super) problems: Vec<Problem>,
    pub(super) advice: Option<Problem>,
    pub(super) audit_loss: Option<Advisory>,
    pub(super) expiries: Vec<Expiry>,
    pub(super) etcd: Links,
    /// True if the API server is ready, and accepts writes.
    pub(super) serves: bool,
    /// The connection to the API server, if it is ready.
    pub(super) api: Option<Api>,
    pub(super) version: Option<String>,
    /// The earliest expiry of the node's own certificates.
    pub(super) expires: Option<OffsetDateTime>,
    /// The host, and the address of its controller manager.
    pub(super) manager: (Host, SocketAddr),
    /// The controllers that have exited since they were last started on request.
    pub(super) exited: BTreeSet<Component>,
    pub(super) has_recipients: bool,
    pub(super) has_service_endpoints: bool,
    /// True if the host is a node, or the API server has a route of its own to pods.
    pub(super) reaches_pods: bool,
    /// The work that the last apply has postponed, each with its cause.
    pub(super) postponed: BTreeMap<ClusterWork, String>,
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

fn reaches_pods(facts: &FactsReply, arguments: &[String]) -> bool {
    let is_node = facts
        .files
        .iter()
        .any(|it| it.path == paths::KUBELET_UNIT && it.kind() != file::Kind::Absent);
    let own_routes = ["--egress-selector-config-file", "--enable-aggregator-routing"];
    is_node || own_routes.iter().any(|it| flag(arguments, it).is_some_and(|it| it != "false"))
}

pub(super) struct NodeCheck<'a> {
    pub(super) key: &'a str,
    pub(super) host: &'a Host,
    pub(super) name: &'a ClusterName,
    pub(super) applied: ControlPlaneRecord,
    pub(super) placement: Placement,
    /// The addresses of the hosts that do not answer the provider.
    pub(super) silent: BTreeSet<IpAddr>,
}

impl NodeCheck<'_> {
    pub(super) async fn run(
        &self,
        address: SocketAddr,
        credentials: Option<&Credentials>,
    ) -> Result<Node, HostError> {
        let units = units(self.name);
        let request = FactsRequest {
            units: units.to_vec(),
            files: vec![paths::KUBELET_UNIT.into()],
            ..FactsRequest::default()
        };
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
            Links::dial(self.host, &members, files, &self.silent),
            self.expiries(),
            read_journal(self.host, self.name.as_str()),
            self.find_undecryptable(address, credentials)
        );

        let (Checked { answer, mut problems }, renewal) = (server?, renewal?);
        let (answer, api) = answer.unzip();
        let api = api.flatten();
        let leaves = LEAVES.map(|(leaf, _)| format!("{}/pki/{leaf}.crt", dir(self.name)));
        let (failed_write, version, end_of_leaves) = tokio::join!(
            async {
                if answer != Some(Administrators::Admitted) {
                    return None;
                }
                failed_write(api.as_ref()?).await
            },
            async { timeout(VERSION_LIMIT, api.as_ref()?.version()).await.ok()?.ok() },
            first_expiry(self.host, &leaves)
        );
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
        let is_serving = answer.is_some() && failed_write.is_none();
        problems.extend(failed_write.map(|it| problem(&units[0], Fault::FailedWrite(it))));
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
            serves: is_serving,
            api,
            version,
            expires: end_of_leaves,
            manager: (self.host.clone(), self.controller_address(Component::ControllerManager)),
            exited: [(Component::ControllerManager, &units[1]), (Component::Scheduler, &units[2])]
                .into_iter()
                .filter_map(|(it, unit)| (0 < services.state(unit).exits()).then_some(it))
                .collect(),
            has_recipients,
            has_service_endpoints: self.applied.has_service_endpoints(),
            reaches_pods: reaches_pods(&services.facts, arguments),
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
    ) -> Result<(Administrators, Option<Api>), Fault> {
        let Some(credentials) = credentials else { return Ok((Administrators::Admitted, None)) };
        let failed = async {
            let api = self.open(address, credentials).await?;
            Some((api.failed_checks("/readyz").await.ok()?, api))
        };
        let (failed, api) = failed.await.ok_or(Fault::NoAnswer)?;
        match failed {
            None => Ok((Administrators::ask(&api).await, Some(api))),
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
        undecryptable_secret(&self.open(address, credentials?).await?).await
    }

    async fn open(&self, address: SocketAddr, credentials: &Credentials) -> Option<Api> {
        Server::at(address).open(self.host, credentials).await?.ok()
    }

    fn controller_address(&self, component: Component) -> SocketAddr {
        let ControlPlaneRecord { metrics, controller_manager, scheduler, .. } = &self.applied;
        let own = if component == Component::Scheduler { scheduler } else { controller_manager };
        let ip = Metrics::named(metrics.as_ref()).address(self.placement);
        SocketAddr::new(
            ip,
            clients::kubernetes::controller_port(component.program(), &own.extra_args),
        )
    }

    async fn probe_controller(&self, component: Component) -> Result<(), Fault> {
        let address = self.controller_address(component);
        // Kubernetes closes the connection of an anonymous client after one request.
        let open = async || {
            let stream = self.host.forward(&address.to_string()).await.ok()?;
            Api::open_anonymous(stream, address.ip()).await.ok()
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

/// Returns the reason why a ready API server does not accept a write. Throttling, and a refusal by a webhook or a policy, are no fault
/// of the server.
async fn failed_write(api: &Api) -> Option<String> {
    let attempt = async || {
        let error = api.try_write().await.err()?;
        let is_excused =
            error.status() == Some(429) || error.refusal().is_some_and(names_admission);
        (!is_excused).then(|| chain(&error))
    };
    retry_until(attempt, Option::is_none).await
}

/// Returns true if the loss of a dependency can cause this problem.
fn may_be_consequence(problem: &Problem) -> bool {
    matches!(
        problem.fault,
        Fault::RestartLoop
            | Fault::Unstable(_)
            | Fault::NoAnswer
            | Fault::NotReady(_)
            | Fault::CutOff { .. }
    )
}
