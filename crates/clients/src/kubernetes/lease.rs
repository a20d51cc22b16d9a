//! Leader election Leases of controller managers and schedulers.

use std::net::SocketAddr;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use formats::kubernetes::{Collection, ObjectKey, SYSTEM};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use k8s_openapi::api::coordination::v1 as api;
use k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube_client::api::{Patch, PatchParams, WatchEvent};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::time::timeout;

use super::exchange::get;
use super::{Api, CallError, PROBE_TIMEOUT, Request};

/// Returns the key of a Lease in `kube-system`.
pub fn lease_key(name: &str) -> ObjectKey {
    Collection::within::<api::Lease>(SYSTEM).object(name)
}

/// Returns the hostname in the identity of a lease holder.
pub fn holder_host(holder: &str) -> &str {
    holder.rsplit_once('_').map_or(holder, |(host, _)| host)
}

/// Returns the port of a controller manager or a scheduler that has these arguments.
pub fn controller_port(component: &str, arguments: &[String]) -> u16 {
    let port = |it: &String| it.replace('_', "-").strip_prefix("--secure-port=")?.parse().ok();
    let usual = if component == "kube-scheduler" { 10259 } else { 10257 };
    arguments.iter().filter_map(port).next_back().unwrap_or(usual)
}

/// Returns the address on which such a component serves its metrics.
pub fn controller_address(component: &str, arguments: &[String]) -> Option<SocketAddr> {
    let address = arguments.iter().find_map(|it| it.strip_prefix("--bind-address="));
    let address = address.unwrap_or("127.0.0.1").parse().ok()?;
    Some(SocketAddr::new(address, controller_port(component, arguments)))
}

/// A lease that a component holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Identity of the holder: the host name, `_`, and an ID of the process.
    pub holder: String,
    /// The time for which the holder has been renewing the lease.
    pub tenure: Duration,
}

impl Lease {
    /// Returns `None` if the Lease was never acquired, was released, or has expired.
    fn held(lease: api::Lease, now: Timestamp) -> Option<Self> {
        let holder = holder_of(&lease).to_owned();
        let spec = lease.spec?;
        let renewed = spec.renew_time?.0;
        let duration = SignedDuration::from_secs(spec.lease_duration_seconds.unwrap_or(0).into());
        if holder.is_empty() || duration < now.duration_since(renewed) {
            return None;
        }
        let acquired = spec.acquire_time.map_or(renewed, |it| it.0);
        Some(Self { holder, tenure: renewed.duration_since(acquired).unsigned_abs() })
    }
}

/// Returns the identity of a Lease's holder. It is empty if the Lease is free.
fn holder_of(lease: &api::Lease) -> &str {
    lease.spec.as_ref().and_then(|it| it.holder_identity.as_deref()).unwrap_or_default()
}

/// A watch of one Lease.
pub struct LeaseWatch(BoxStream<'static, kube_client::Result<WatchEvent<api::Lease>>>);

impl LeaseWatch {
    /// Returns the Lease's holder, and in later calls its holder after each renewal or other change. The holder of a free Lease is empty.
    /// Returns `None` once the watch has ended.
    pub async fn next_holder(&mut self) -> Option<String> {
        match self.0.next().await?.ok()? {
            WatchEvent::Added(it) | WatchEvent::Modified(it) | WatchEvent::Deleted(it) => {
                Some(holder_of(&it).to_owned())
            }
            WatchEvent::Bookmark(_) | WatchEvent::Error(_) => None,
        }
    }
}

impl Api {
    /// Begins to watch the component's Lease. Unlike repeated reads, a watch does not fill the audit log.
    ///
    /// # Errors
    /// The request fails.
    #[boxed]
    pub async fn watch_lease(&self, component: &str) -> Result<LeaseWatch, CallError> {
        let begun = timeout(PROBE_TIMEOUT, self.watch(&lease_key(component), "")).await;
        begun
            .map_err(|_| CallError::Late(format!("watch the Lease of {component}")))?
            .map(LeaseWatch)
    }

    /// Returns the component's Lease, or `None` if it was never acquired, was released, or has expired.
    ///
    /// # Errors
    /// The request fails, or the response is not a Lease.
    #[boxed]
    pub async fn lease(&self, component: &str) -> Result<Option<Lease>, CallError> {
        let call = format!("read the Lease of {component}");
        let request = Request::Get.build(&lease_key(component));
        let answer = self.send(request).await?.called(&call);
        // The server's own clock decides on the expiry, because other clocks may be wrong.
        let now =
            answer.date.as_ref().and_then(|it| DateTimeParser::new().parse_timestamp(it).ok());
        let Some(lease) = answer.parse_found()? else { return Ok(None) };
        let undated = || CallError::Broken(call, "the response has no valid `Date` header".into());
        Ok(Lease::held(lease, now.ok_or_else(undated)?))
    }

    /// Clears the component's Lease if `holder` still has it, so that a standby need not wait for it to expire. The holder's process
    /// must have exited.
    ///
    /// # Errors
    /// A request fails, or the Lease changed after it was read.
    #[boxed]
    pub async fn release_lease(&self, component: &str, holder: &str) -> Result<(), CallError> {
        let found = self.get::<api::Lease>(&lease_key(component)).await?;
        match found.filter(|it| holder_of(it) == holder) {
            Some(found) => self.clear(component, &found).await,
            None => Ok(()),
        }
    }

    /// Clears the component's Lease if it has expired. A candidate that has just started ignores the time in a Lease, and would wait for
    /// its whole duration.
    ///
    /// # Errors
    /// A request fails, or the Lease changed after it was read.
    #[boxed]
    pub async fn release_expired_lease(&self, component: &str) -> Result<(), CallError> {
        let found = self.get::<api::Lease>(&lease_key(component)).await?;
        match found.filter(|it| !holder_of(it).is_empty()) {
            Some(found) if self.lease(component).await?.is_none() => {
                self.clear(component, &found).await
            }
            _ => Ok(()),
        }
    }

    /// Sends a write to the component's Lease through admission, without storing it.
    ///
    /// # Errors
    /// The request fails or is refused.
    #[boxed]
    pub async fn try_lease_write(&self, component: &str) -> Result<(), CallError> {
        let requests = lease_key(component).collection.requests();
        let dry_run = PatchParams::default().dry_run();
        let answer =
            self.send(requests.patch(component, &dry_run, &Patch::Merge(json!({})))).await?;
        answer.parse_found::<IgnoredAny>().map(drop)
    }

    async fn clear(&self, component: &str, found: &api::Lease) -> Result<(), CallError> {
        // With the resource version, the patch is a compare-and-swap. The other values are those that client-go writes for a release.
        let release = json!({
            "metadata": { "resourceVersion": found.metadata.resource_version },
            "spec": { "holderIdentity": "", "leaseDurationSeconds": 1 },
        });
        self.request(Request::Patch(&release), &lease_key(component)).await.map(drop)
    }

    /// Asks a controller manager or a scheduler whether it holds its Lease. The client needs the permission to read `/metrics`.
    ///
    /// # Errors
    /// The component does not answer, or rejects the request.
    #[boxed]
    pub async fn is_leader(&self, component: &str) -> Result<bool, CallError> {
        let answer = self.probe(get("/metrics")).await?;
        let answer = answer.called(format!("read the metrics of {component}")).accepted()?;
        let leads = format!("leader_election_master_status{{name=\"{component}\"}} 1");
        Ok(String::from_utf8_lossy(&answer.text).lines().any(|it| it == leads))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_expired_lease() {
        let holder = |renewed: Option<&str>| {
            let spec = json!({ "holderIdentity": "a_1", "leaseDurationSeconds": 15, "renewTime": renewed });
            let lease = serde_json::from_value(json!({ "spec": spec })).unwrap();
            Lease::held(lease, "2026-11-29T14:58:02Z".parse().unwrap()).map(|it| it.holder)
        };
        assert_eq!(holder(Some("2026-11-29T14:57:58.1Z")).unwrap(), "a_1");
        assert_eq!(holder(Some("2026-11-29T14:57:47.9Z")).unwrap(), "a_1");
        assert_eq!(holder(Some("2026-11-29T14:57:46.9Z")), None);
        assert_eq!(holder(None), None);
    }
}
