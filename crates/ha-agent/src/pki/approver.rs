//! Approves the serving certificates of kubelets, which no controller of Kubernetes does (ADR 0024).
#![expect(clippy::disallowed_methods, reason = "measures for how long a Lease has not changed")]

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use clients::kubernetes::{Api, CallError, Request};
use formats::node::APPROVER_LEASE;
use formats::renewal::Approver;
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

use super::serving_request::{Reserved, check, items, names_in};
use crate::daemon::log;
use crate::error::chain;
use crate::path_handle::{HostPath, Root};
use crate::snapshot::read_pem;
use crate::{clock, forward};

const PAUSE: Duration = Duration::from_secs(2);
const LEASE: Duration = Duration::from_secs(15);
/// Of a connection: less than its certificate is valid.
const SESSION: Duration = Duration::from_mins(4);
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

struct State<'a> {
    root: &'a Root,
    settings: &'a Approver,
    /// The Lease as it was seen last, and since when. Clocks of other hosts do not matter so.
    lease: (Value, Instant),
    /// Why requests are pending, as it was logged.
    pending: BTreeSet<String>,
}

/// Never ends.
pub(super) async fn run(root: &Root, settings: &Approver) {
    let mut state =
        State { root, settings, lease: (Value::Null, Instant::now()), pending: BTreeSet::new() };
    let mut logged = String::new();
    loop {
        let error = state
            .session()
            .await
            .err()
            .map(|it| format!("certificates of kubelets are not checked: {}", chain(&*it)));
        if let Some(error) = error.filter(|it| *it != logged) {
            log(&error);
            logged = error;
        }
        sleep(PAUSE).await;
    }
}

impl State<'_> {
    async fn session(&mut self) -> Result<(), Box<dyn Error>> {
        let Approver { server, pki, group, .. } = self.settings;
        let (stream, _) = forward::connect(&server.to_string()).await?;
        let ca = super::find(self.root, &HostPath::parse(format!("{pki}/ca").as_bytes())?)?;
        let trusted = read_pem(self.root, format!("{pki}/ca.crt").as_bytes())?;
        let credentials = super::credentials(&ca, &trusted, group, clock::now())?;
        let (api, began) = (Api::open(stream, server.ip(), &credentials).await?, Instant::now());
        while began.elapsed() < SESSION {
            if self.leads(&api).await? {
                self.approve(&api).await?;
            }
            // Each request is a line in the audit log, also of a cluster without nodes.
            sleep(if self.lease.0.is_null() { 5 * PAUSE } else { PAUSE }).await;
        }
        Ok(())
    }

    async fn leads(&mut self, api: &Api) -> Result<bool, CallError> {
        let path =
            format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{APPROVER_LEASE}");
        let Some(lease) = api.request(Request::Get, &path).await? else { return Ok(false) };
        let (version, own) =
            (&lease["metadata"]["resourceVersion"], self.settings.server.to_string());
        if *version != self.lease.0 {
            self.lease = (version.clone(), Instant::now());
        }
        match (lease["spec"]["holderIdentity"].as_str(), self.lease.1.elapsed()) {
            (Some(holder), age) if holder == own && age < LEASE / 3 => return Ok(true),
            (Some(holder), age) if holder != own && age < LEASE => return Ok(false),
            _ => {}
        }
        let now = OffsetDateTime::UNIX_EPOCH + time::Duration::nanoseconds(clock::now());
        let now = format!(
            "{}T{:02}:{:02}:{:02}.000000Z",
            now.date(),
            now.hour(),
            now.minute(),
            now.second()
        );
        let change = json!({
            "metadata": { "resourceVersion": version },
            "spec": { "holderIdentity": own, "leaseDurationSeconds": LEASE.as_secs(), "renewTime": now },
        });
        match api.request(Request::Patch(&change), &path).await {
            Err(error) if error.status() == Some(409) => Ok(false),
            taken => taken.map(|it| it.is_some()),
        }
    }

    /// What is not approved stays pending: its node may report the address later, or an administrator may approve it.
    async fn approve(&mut self, api: &Api) -> Result<(), Box<dyn Error>> {
        let mut requests =
            api.list(REQUESTS, "spec.signerName=kubernetes.io/kubelet-serving").await?;
        requests.retain(|it| it["status"]["conditions"].is_null());
        if requests.is_empty() {
            return Ok(());
        }
        let nodes = api.list("/api/v1/nodes", "").await?;
        let own = read_pem(self.root, format!("{}/apiserver.crt", self.settings.pki).as_bytes())?;
        let api_names = names_in(&own).ok_or("the certificate of the API server cannot be read")?;
        let servers = api
            .request(
                Request::Get,
                "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes",
            )
            .await?
            .unwrap_or_default();
        let servers = items(&servers["endpoints"]).flat_map(|it| items(&it["addresses"]));
        let servers = servers.filter_map(|it| it.as_str()?.parse().ok());
        let reserved = Reserved {
            api_names,
            serving_names: self.settings.serving_names.clone(),
            servers: servers.chain([self.settings.server.ip()]).collect(),
        };

        let logged = std::mem::take(&mut self.pending);
        for request in requests {
            let (name, user) = (
                request["metadata"]["name"].as_str().unwrap_or_default(),
                &request["spec"]["username"],
            );
            if let Err(why) = check(&request, &nodes, &reserved) {
                let line = format!("{name:?} of {user} is not approved: {why}");
                if !logged.contains(&line) {
                    log(&line);
                }
                self.pending.insert(line);
                continue;
            }
            let change = json!({
                "metadata": { "resourceVersion": request["metadata"]["resourceVersion"] },
                "status": { "conditions": [{ "type": "Approved", "status": "True", "reason": "NodeVerified" }] },
            });
            api.request(Request::Patch(&change), &format!("{REQUESTS}/{name}/approval")).await?;
            log(&format!("approved {name} of {user}"));
        }
        Ok(())
    }
}
