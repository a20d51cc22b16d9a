//! An administrator's API session for other resources, through any host that has a ready API server.

use std::time::Duration;

use clients::kubernetes::{Api, CallError, Credentials, ListParams, Request};
use formats::kubernetes::{Collection, ObjectKey};
use host::{HostError, HostName};
use planner::control_plane::{Version, parse_minor};
use planner::health::CommonCause;
use planner::kubernetes::Status;
use planner::node_pool::ClusterSettings;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, OnceCell};

use crate::drivers::control_plane::{ADMINISTRATORS, Access, KIND, issue};
use crate::drivers::kubernetes_client::Server;
use crate::drivers::records::{ControlPlaneRecord, RecordType as _, read_current};
use crate::engine::record::Record;
use crate::engine::{AllFailed, Fleet, causes, chain};

/// The lifetime of a connection's client certificate. Its private key stays in this process.
const LIFETIME: Duration = Duration::from_hours(1);
/// The maximum number of reconnects per request, each to any API server that is ready.
const RECONNECTS: usize = 3;

/// An API client that connects on first use and reconnects when necessary. Every request must therefore be safe to repeat.
#[derive(Debug)]
pub struct Session {
    /// The name of the control plane in error messages.
    pub called: HostName,
    /// The addresses and CA of the control plane.
    pub access: Access,
    /// The hosts of the control plane.
    pub fleet: Fleet,
    endpoint: String,
    api: Mutex<Option<Api>>,
    /// The current record of the control plane. It is read once, because a dead host delays each read.
    record: OnceCell<Record>,
}

impl Session {
    /// Creates a session without connecting.
    pub fn new(called: HostName, access: Access, fleet: Fleet, endpoint: String) -> Self {
        Self { called, access, fleet, endpoint, api: Mutex::default(), record: OnceCell::new() }
    }

    /// Returns the settings of the control plane's last apply, and whether its hosts approve kubelet certificates.
    pub(crate) async fn settings(&self) -> Result<(ClusterSettings, bool), HostError> {
        let name = self.access.name.as_str();
        let read = self.record.get_or_try_init(|| read_current(&self.fleet, KIND, name));
        let record = read.await.map_err(|it| HostError::Unreachable {
            host: self.called.clone(),
            source: AllFailed(it).into(),
        })?;
        let applied = ControlPlaneRecord::of(record).ok_or_else(|| {
            self.failed("parse the recorded settings", "an attribute has the wrong type".to_owned())
        })?;
        let ranges = |list: &[String]| list.iter().filter_map(|it| it.parse().ok()).collect();
        let arguments = &applied.controller_manager.extra_args;
        let version: Version =
            applied.version.as_deref().unwrap_or_default().parse().map_err(|it| {
                self.failed("parse the recorded Kubernetes version", format!("{it}"))
            })?;
        let emulated = applied.emulated_version.as_deref().and_then(parse_minor);
        let settings = ClusterSettings {
            name: name.to_owned(),
            version,
            emulated: emulated.filter(|it| *it < version.minor),
            endpoint: self.endpoint.clone(),
            ca: self.access.trusted(),
            service_cidrs: ranges(&applied.service_cidrs),
            pod_cidrs: ranges(&applied.pod_cidrs),
            domain: applied.cluster_domain.clone().unwrap_or_default(),
            controller_arguments: arguments.iter().map(|it| it.replace('_', "-")).collect(),
        };
        Ok((settings, applied.renews_certificates()))
    }

    /// Sends a request, and returns false if the object does not exist. [`Self::explain`] converts the error.
    pub(crate) async fn try_request(
        &self,
        request: Request<'_>,
        key: &ObjectKey,
    ) -> Result<bool, CallError> {
        self.call(|api| async move { api.request(request, key).await }).await
    }

    /// Sends a request and returns the server's answer, even if it is a rejection. Fails only if no API server answers.
    pub(crate) async fn status_of(
        &self,
        request: Request<'_>,
        key: &ObjectKey,
    ) -> Result<Status, HostError> {
        match self.try_request(request, key).await {
            Ok(exists) => {
                let code = if exists { 200 } else { 404 };
                Ok(Status { code, message: String::new(), causes: Vec::new() })
            }
            Err(CallError::Status { status, reported, causes, .. }) => {
                Ok(Status { code: status.as_u16(), message: reported, causes })
            }
            Err(error) => Err(self.explain(error)),
        }
    }

    /// Reads an object. Returns `None` if it does not exist.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        key: &ObjectKey,
    ) -> Result<Option<T>, HostError> {
        self.call(|api| async move { api.get(key).await }).await.map_err(|it| self.explain(it))
    }

    pub(crate) async fn list<T: Clone + DeserializeOwned>(
        &self,
        collection: &Collection,
        selector: &str,
    ) -> Result<Vec<T>, HostError> {
        self.call(|api| async move { api.list(collection, selector).await })
            .await
            .map_err(|it| self.explain(it))
    }

    /// Lists the objects that match a label selector.
    pub(crate) async fn list_labelled<T: Clone + DeserializeOwned>(
        &self,
        collection: &Collection,
        selector: &str,
    ) -> Result<Vec<T>, HostError> {
        let selection = || ListParams::default().labels(selector);
        self.call(|api| async move { api.list_with(collection, selection(), |it| it).await })
            .await
            .map_err(|it| self.explain(it))
    }

    /// Calls [`Api::first_page`].
    pub(crate) async fn first_page<T: Clone + DeserializeOwned>(
        &self,
        collection: &Collection,
        size: usize,
    ) -> Result<(Vec<T>, Option<usize>), HostError> {
        self.call(|api| async move { api.first_page(collection, size).await })
            .await
            .map_err(|it| self.explain(it))
    }

    pub(crate) fn explain(&self, error: CallError) -> HostError {
        match (error.status(), error) {
            (Some(400 | 403 | 404 | 422), CallError::Status { call, reported, .. }) => {
                self.failed(&call, reported)
            }
            // A conflict or a server error may pass, so the step is retried.
            (_, CallError::Status { call, status, reported, .. }) => {
                let source = format!("{status}: {reported}").into();
                HostError::Interrupted { host: self.called.clone(), call, source }
            }
            (_, error) => {
                HostError::Unreachable { host: self.called.clone(), source: error.into() }
            }
        }
    }

    pub(crate) fn failed(&self, call: &str, reason: String) -> HostError {
        HostError::Failed { host: self.called.clone(), call: call.to_owned(), reason }
    }

    async fn call<T, A: Future<Output = Result<T, CallError>>>(
        &self,
        call: impl Fn(Api) -> A,
    ) -> Result<T, CallError> {
        for _ in 0..RECONNECTS {
            match call(self.connection().await?).await {
                Err(error) if matches!(error.status(), None | Some(401)) => {
                    *self.api.lock().await = None;
                }
                answer => return answer,
            }
        }
        call(self.connection().await?).await
    }

    async fn connection(&self) -> Result<Api, CallError> {
        let mut cached = self.api.lock().await;
        if let Some(api) = &*cached {
            return Ok(api.clone());
        }
        let lost = |why: String| CallError::Broken("reach an API server".to_owned(), why.into());
        let issued =
            issue(&self.fleet, &self.access, ("terraform-provider-ha", ADMINISTRATORS), LIFETIME)
                .await;
        let issued = issued.map_err(|it| lost(CommonCause::clauses(&it)))?;
        let credentials = Credentials::new(&self.access.ca, &issued.certificate, &issued.key)?;
        let first = self.fleet.first(async |key, host| {
            let away = |why: String| HostError::Unreachable {
                host: host.name().clone(),
                source: why.into(),
            };
            let server = self.access.nodes[&key];
            let stream = Box::new(host.forward(&server.to_string()).await?);
            let opened = Server::at(server).open_over(stream, &host, &credentials).await;
            let api = opened.map_err(|it| away(chain(&it)))?;
            let is_ready = api.is_ready().await.map_err(|it| away(chain(&it)))?;
            if is_ready { Ok(api) } else { Err(away("its API server is not ready".to_owned())) }
        });
        Ok(cached.insert(first.await.map_err(|it| lost(causes(&it)))?).clone())
    }
}
