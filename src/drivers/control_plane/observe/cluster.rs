//! The questions about objects in the cluster. A busy API server may throttle them, so their answers say nothing about its health.
#![expect(clippy::disallowed_methods, reason = "measures for how long a lease is vacant")]

use std::time::Duration;

use clients::kubernetes::{Api, Binding, CallError, names_admission};
use futures_util::future::try_join_all;
use host::HostError;
use planner::control_plane::{ClusterWork, Component, KUBELET_CLIENT};
use planner::extensions::Extension;
use planner::health::{About, Finding};
use planner::name::List;
use planner::undecryptable::UndecryptableSecret;
use tokio::time::{Instant, timeout};

use super::readiness::OBSERVATION_LIMIT;
use crate::drivers::control_plane::access::{ADMINISTRATORS, Access, credentials};
use crate::drivers::control_plane::{CONTROLLERS, ControlPlane, HostObservation, PostponedWork};
use crate::drivers::kubernetes_client::Server;
use crate::engine::Fleet;

/// The time in which a standby takes a vacant lease, unless something prevents it.
const ELECTION_LIMIT: Duration = Duration::from_secs(20);

/// The time after which an apply stops waiting for a leader. Its later steps may be what an election needs.
const LEADER_PATIENCE: Duration = Duration::from_mins(1);

/// The time after which a controller gives up a write to its Lease: half of `--leader-elect-renew-deadline`.
const LEASE_WRITE_LIMIT: Duration = Duration::from_secs(5);

/// The time for which a busy API server may take to report the leaders. It queues a request for 15 s at most.
const REPORT_LIMIT: Duration = Duration::from_secs(20);

/// The cluster-wide state that a ready API server reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reported {
    pub(super) has_admins: Option<bool>,
    /// The holders of the controller manager lease and the scheduler lease.
    pub(super) holders: Option<[Option<String>; 2]>,
}

impl Reported {
    pub(super) async fn read(api: &Api) -> Self {
        let (missing, holders) = tokio::join!(missing_binding(api), holders(api));
        Self { has_admins: missing.ok().map(|it| it.is_none()), holders }
    }
}

/// Returns true if an API server answers the test write with a refusal.
pub(super) async fn refuses_writes(api: &Api) -> bool {
    let answer = timeout(OBSERVATION_LIMIT, api.try_write()).await;
    matches!(answer, Ok(Err(error)) if matches!(error.status(), Some(400 | 403 | 422)))
}

/// Returns the holders of the controller manager lease and the scheduler lease, or `None` if a lease cannot be read.
pub(crate) async fn holders(api: &Api) -> Option<[Option<String>; 2]> {
    let lease = async |component: Component| {
        let lease = api.lease(component.program()).await.ok()?;
        Some(lease.map(|it| it.holder))
    };
    let (manager, scheduler) =
        tokio::join!(lease(Component::ControllerManager), lease(Component::Scheduler));
    Some([manager?, scheduler?])
}

/// Returns the name of a `ClusterRoleBinding` that the provider created and that has been deleted since.
async fn missing_binding(api: &Api) -> Result<Option<&'static str>, CallError> {
    let of_kubelets = Binding::for_kubelet_client(KUBELET_CLIENT);
    let all =
        [(ADMINISTRATORS, Binding::administrators(ADMINISTRATORS)), (KUBELET_CLIENT, of_kubelets)];
    for (name, binding) in all {
        // Both names are valid constants, so this never skips a binding.
        let Ok(binding) = binding else { continue };
        if !api.has(&binding).await? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Returns the Secret that an API server cannot decrypt. A server that is starting names it with status 429. An error without a name counts
/// only if it is an internal one, and the server can read other objects.
pub(crate) async fn undecryptable_secret(api: &Api) -> Option<UndecryptableSecret> {
    let error = api.check_secrets().await.err()?;
    if let Some(named) = UndecryptableSecret::named_in(&error.to_string()) {
        return Some(named);
    }
    let message = error.internal_error()?;
    let is_only_fault = api.reads_namespaces().await;
    is_only_fault.then(|| UndecryptableSecret::Unnamed(message.to_owned()))
}

impl ControlPlane<'_> {
    /// Asks all running API servers at once, and returns the first answer that is not `None`.
    pub(crate) async fn ask_any_server<T: Send, A>(
        &self,
        ask: impl Fn(Api) -> A + Sync,
    ) -> Option<T>
    where
        A: Future<Output = Option<T>> + Send,
    {
        let (credentials, desired) = (self.credentials.as_ref()?, &self.run_config.desired);
        let ask = &ask;
        let asked = self.fleet.first(async |key, host| {
            let answer = async {
                let observation = self.observations.get(&key)?;
                let at = observation.socket(&self.layouts[&key], desired, Component::ApiServer);
                ask(Server::new(desired, at).open(&host, credentials).await?.ok()?).await
            };
            answer.await.ok_or_else(|| HostError::Unreachable {
                host: host.name().clone(),
                source: "its API server gave no answer".into(),
            })
        });
        asked.await.ok()
    }

    /// Waits for the leases and the bindings for as long as a busy API server may take.
    pub(super) async fn await_report(&self) -> Option<Reported> {
        let read = |api: Api| async move {
            if !api.is_ready().await.ok()? {
                return None;
            }
            timeout(REPORT_LIMIT, Reported::read(&api)).await.ok()
        };
        self.ask_any_server(read).await
    }

    pub(crate) async fn find_undecryptable(&self) -> Option<UndecryptableSecret> {
        self.ask_any_server(|api| async move { undecryptable_secret(&api).await }).await
    }

    /// Returns true if the apply should stop waiting for the leaders, because a lease stays vacant or no API server reports the leases.
    pub(crate) fn is_election_overdue(&self) -> bool {
        self.round.is_report_overdue || self.stays_vacant()
    }

    fn stays_vacant(&self) -> bool {
        self.round.vacant_since.is_some_and(|it| LEADER_PATIENCE <= it.elapsed())
    }

    /// Records the missing leader as postponed work if a lease stays vacant, and no webhook or policy was found to be the cause.
    pub(crate) fn postpone_unexplained_election(&mut self) {
        let is_recorded =
            |it: &HostObservation| it.host_state.postponed.contains_key(&ClusterWork::Election);
        let is_still_vacant =
            self.round.vacant_since.is_some() && self.observations.values().any(is_recorded);
        if self.postponed.contains_key(&ClusterWork::Election) {
            return;
        }
        if self.stays_vacant() || is_still_vacant {
            let cause = "A leader's Lease stays vacant. The logs of the controller managers and schedulers have the cause.";
            self.postpone(PostponedWork::new(ClusterWork::Election, cause.to_owned()));
        }
    }

    /// Looks for the cause if a lease stays vacant.
    pub(crate) async fn check_elections(&mut self) {
        if self.round.has_leaders() {
            self.postponed.remove(&ClusterWork::Election);
        }
        let since = self
            .round
            .vacant_since
            .map(|it| self.round.cause_sought.map_or(it, |sought| sought.max(it)));
        if since.is_some_and(|it| ELECTION_LIMIT <= it.elapsed()) {
            self.postpone_refused_election().await;
        }
    }

    /// Postpones the election if a lease is vacant, and a webhook or a policy refuses or delays writes to it.
    pub(crate) async fn postpone_refused_election(&mut self) {
        if self.round.vacant_since.is_none() || self.postponed.contains_key(&ClusterWork::Election)
        {
            return;
        }
        let refusal = self.ask_any_server(|api| async move { refused_lease(&api).await }).await;
        self.round.cause_sought = Some(Instant::now());
        if let Some(cause) = refusal {
            self.postpone(PostponedWork::new(ClusterWork::Election, cause));
        }
    }
}

/// Describes the failure of a write to a leader lease, if a webhook or a policy refuses or delays one.
async fn refused_lease(api: &Api) -> Option<String> {
    for component in CONTROLLERS {
        match timeout(LEASE_WRITE_LIMIT, api.try_lease_write(component.program())).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                if let Some(message) = error.refusal().filter(|it| names_admission(it)) {
                    return Some(format!(
                        "Kubernetes refused a write to the Lease {component}: {message}"
                    ));
                }
            }
            Err(_) => {
                let webhooks = webhooks_on_leases(api).await?;
                return Some(format!(
                    "A write to the Lease {component} took longer than the 5 s that a controller waits. These webhooks see it: {}.",
                    List(&webhooks)
                ));
            }
        }
    }
    None
}

/// Returns the names of the webhooks whose rules match Leases, or `None` if none is found.
async fn webhooks_on_leases(api: &Api) -> Option<Vec<String>> {
    let collections = Extension::webhook_collections();
    let listed = try_join_all(collections.iter().map(|it| api.list::<Extension>(it, "")));
    let all = timeout(OBSERVATION_LIMIT, listed).await.ok()?.ok()?;
    let names: Vec<_> = all.iter().flatten().flat_map(Extension::webhooks_on_leases).collect();
    (!names.is_empty()).then_some(names)
}

/// Asks the first ready API server for the provider's role bindings. Returns a finding if one is missing.
pub async fn binding_drift(fleet: &Fleet, access: &Access) -> Option<Finding> {
    let credentials = &credentials(fleet, access).await?;
    let asked = fleet.first(async |key, host| {
        let missing = async {
            let address = access.nodes.get(&key)?;
            let server = Server { at: *address, identity: address.ip() };
            let api = server.open(&host, credentials).await?.ok()?;
            // An API server that is still starting may refuse an administrator.
            api.is_ready().await.ok().filter(|it| *it)?;
            missing_binding(&api).await.ok()
        };
        timeout(OBSERVATION_LIMIT, missing).await.ok().flatten().ok_or_else(|| {
            let source = "its API server is not ready".into();
            HostError::Unreachable { host: host.name().clone(), source }
        })
    });
    let text = match asked.await.ok()?? {
        // The administrators cannot read either object, so the cause is unknown.
        ADMINISTRATORS => format!(
            "the administrators are locked out: the ClusterRoleBinding {ADMINISTRATORS} or the ClusterRole cluster-admin is missing"
        ),
        name => format!("the ClusterRoleBinding {name} is missing"),
    };
    Some(Finding::new(text).about(About::Binding))
}
