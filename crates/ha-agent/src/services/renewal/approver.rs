//! Approver of kubelet serving certificates, for which Kubernetes has no built-in controller (ADR 0024).
#![expect(clippy::disallowed_methods, reason = "measures for how long a Lease has not changed")]

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use clients::kubernetes::{Api, CallError, Credentials, Request, lease_key};
use formats::node::APPROVER_LEASE;
use formats::renewal::Approver;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt as _;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::approvals::{Approvals, pending};
use super::serving_request::{Reserved, names_in};
use crate::error::chain;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::pem::read_pem;
use crate::host::system::clock;
use crate::host::{local_port, pki};
use crate::services::cluster::dns_pods::Spreader;
use crate::services::cluster::objects::{api_slice, hosts_in};
use crate::services::daemon::{Logged, log_once};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Maximum age of a connection. It is shorter than the lifetime of the connection's client certificate.
const MAX_SESSION_AGE: Duration = Duration::from_mins(4);

struct State<'a> {
    root: &'a Root,
    settings: &'a Approver,
    /// The Lease's last observed resource version. Empty until the Lease exists.
    lease_version: String,
    /// The local time at which that version was first seen. Expiry is therefore independent of other hosts' clocks.
    lease_changed: Instant,
    approvals: Approvals,
    spreader: Spreader,
    /// The failures of `spreader`.
    spread_failure: Logged,
}

/// Approves certificate requests and spreads the CoreDNS pods while this host holds the approver's Lease. Never returns.
pub(super) async fn run(root: &Root, settings: &Approver) {
    let mut state = State {
        root,
        settings,
        lease_version: String::new(),
        lease_changed: Instant::now(),
        approvals: Approvals::default(),
        spreader: Spreader::default(),
        spread_failure: Logged::default(),
    };
    let mut logged = Logged::default();
    loop {
        let error = state.session().await.err();
        let text = error.map(|it| {
            format!("cannot check the certificate requests of kubelets: {}", chain(&*it))
        });
        log_once(&mut logged, text);
        sleep(POLL_INTERVAL).await;
    }
}

/// Connects to the host's API server as an administrator.
pub(super) async fn connect(root: &Root, settings: &Approver) -> Result<Api, Box<dyn Error>> {
    let (stream, _) = local_port::connect(&settings.server.to_string()).await?;
    Ok(local_port::open_api(stream, settings.server, &credentials(root, settings)?).await?)
}

/// Issues the credentials of an administrator, which are valid for a few minutes.
pub(super) fn credentials(root: &Root, settings: &Approver) -> Result<Credentials, Box<dyn Error>> {
    let Approver { pki, group, .. } = settings;
    let ca = pki::find(root, &HostPath::parse(format!("{pki}/ca").as_bytes())?)?;
    let trusted = read_pem(root, format!("{pki}/ca.crt").as_bytes())?;
    Ok(pki::credentials(&ca, &trusted, group, clock::now())?)
}

impl State<'_> {
    /// Connects, and does the work of the leader whenever this host holds the Lease, until the connection is too old.
    async fn session(&mut self) -> Result<(), Box<dyn Error>> {
        let api = connect(self.root, self.settings).await?;
        let began = Instant::now();
        while began.elapsed() < MAX_SESSION_AGE {
            if self.leads(&api).await? {
                self.approve(&api).await?;
                let failure = self.spreader.spread(&api).await.err();
                log_once(
                    &mut self.spread_failure,
                    failure.map(|it| format!("cannot spread the CoreDNS pods: {}", chain(&it))),
                );
            }
            // Every request adds a line to the audit log, so poll less often until the Lease exists, as in a cluster without nodes.
            let pause =
                if self.lease_version.is_empty() { 5 * POLL_INTERVAL } else { POLL_INTERVAL };
            sleep(pause).await;
        }
        Ok(())
    }

    /// Returns true if this host holds the Lease. Renews it when that is due, and takes it if it is free or has expired.
    async fn leads(&mut self, api: &Api) -> Result<bool, CallError> {
        let key = lease_key(APPROVER_LEASE);
        let Some(lease) = api.get::<Lease>(&key).await? else { return Ok(false) };
        let version = lease.resource_version().unwrap_or_default();
        if version != self.lease_version {
            self.lease_version.clone_from(&version);
            self.lease_changed = Instant::now();
        }
        let own = self.settings.server.to_string();
        let age = self.lease_changed.elapsed();
        match &lease.spec.and_then(|it| it.holder_identity) {
            Some(holder) if *holder == own && age < LEASE_DURATION / 3 => return Ok(true),
            Some(holder) if *holder != own && age < LEASE_DURATION => return Ok(false),
            _ => {}
        }
        let now = Timestamp::from_nanosecond(clock::now().into()).map(MicroTime).ok();
        let change = json!({
            "metadata": { "resourceVersion": version },
            "spec": { "holderIdentity": own, "leaseDurationSeconds": LEASE_DURATION.as_secs(), "renewTime": now },
        });
        match api.request(Request::Patch(&change), &key).await {
            Err(error) if error.status() == Some(409) => Ok(false),
            taken => taken,
        }
    }

    async fn approve(&mut self, api: &Api) -> Result<(), Box<dyn Error>> {
        let requests = pending(api).await?;
        if !requests.is_empty() {
            let reserved = reserved(api, self.root, self.settings).await?;
            self.approvals.approve(api, &requests, &reserved).await?;
        }
        Ok(())
    }
}

/// Returns the names and addresses of the control plane, which no kubelet may have in its certificate.
async fn reserved(api: &Api, root: &Root, settings: &Approver) -> Result<Reserved, Box<dyn Error>> {
    let certificate = read_pem(root, format!("{}/apiserver.crt", settings.pki).as_bytes())?;
    let api_names =
        names_in(&certificate).ok_or("cannot parse the certificate of the API server")?;
    let slice = api.get(&api_slice()).await?.unwrap_or_default();
    let mut servers: Vec<_> = hosts_in(&slice).collect();
    // With `service_endpoints`, the EndpointSlice has the load balancers instead of the API servers.
    if let Some(service) = &settings.service {
        servers.extend(service.servers.iter().chain(&service.balancers).map(SocketAddr::ip));
    }
    servers.push(settings.server.ip());
    Ok(Reserved { api_names, serving_names: settings.serving_names.clone(), servers })
}
