//! Leader election Leases of controller managers and schedulers.

use std::net::SocketAddr;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;
use time::{Date, Month, OffsetDateTime, Time, UtcOffset};
use tokio::time::timeout;

use super::{Answer, Api, CallError, MAX_RESPONSE_BYTES, PROBE_TIMEOUT, Request};
use crate::body::Lines;

/// API path of the Leases in `kube-system`.
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/";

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

#[derive(Deserialize)]
struct Object {
    #[serde(default)]
    metadata: Metadata,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    #[serde(default)]
    holder_identity: String,
    #[serde(default)]
    lease_duration_seconds: i64,
    acquire_time: Option<String>,
    renew_time: Option<String>,
}

#[derive(Deserialize)]
struct Event {
    object: Object,
}

/// A watch of one Lease.
#[derive(Debug)]
pub struct LeaseWatch(Lines);

impl LeaseWatch {
    /// Returns the Lease's holder, and in later calls its holder after each renewal or other change. The holder of a free Lease is empty.
    /// Returns `None` once the watch has ended.
    pub async fn next_holder(&mut self) -> Option<String> {
        // The last event of a watch that fails has no Lease.
        let event: Event = serde_json::from_slice(&self.0.next().await?).ok()?;
        Some(event.object.spec.holder_identity)
    }
}

impl Api {
    /// Begins to watch the component's Lease. Unlike repeated reads, a watch does not fill the audit log.
    ///
    /// # Errors
    /// The request fails.
    #[boxed]
    pub async fn watch_lease(&self, component: &str) -> Result<LeaseWatch, CallError> {
        let call = format!("watch the Lease of {component}");
        let leases = LEASES.trim_end_matches('/');
        let path = format!("{leases}?watch=true&fieldSelector=metadata.name%3D{component}");
        let begun = timeout(PROBE_TIMEOUT, self.begin(&call, Method::GET, &path, None)).await;
        let response = begun.map_err(|_| CallError::Late(call.clone()))??;
        if response.status() != StatusCode::OK {
            return Err(Answer::read(&call, response).await?.into_error(call));
        }
        Ok(LeaseWatch(Lines::new(response.into_body(), MAX_RESPONSE_BYTES)))
    }

    /// Returns the component's Lease, or `None` if it was never acquired, was released, or has expired.
    ///
    /// # Errors
    /// The request fails, or the response is not a Lease.
    #[boxed]
    pub async fn lease(&self, component: &str) -> Result<Option<Lease>, CallError> {
        let call = || format!("read the Lease of {component}");
        let answer = self.send(Method::GET, &format!("{LEASES}{component}"), None).await?;
        match answer.status {
            StatusCode::OK => {
                let lease = read(&answer).map_err(|it| CallError::Broken(call(), it.into()))?;
                Ok(lease.filter(|it| !it.holder.is_empty()))
            }
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(answer.into_error(call())),
        }
    }

    /// Clears the component's Lease if `holder` still has it, so that a standby need not wait for it to expire. The holder's process
    /// must have exited.
    ///
    /// # Errors
    /// A request fails, or the Lease changed after it was read.
    #[boxed]
    pub async fn release_lease(&self, component: &str, holder: &str) -> Result<(), CallError> {
        let found = self.get::<Object>(&format!("{LEASES}{component}")).await?;
        match found.filter(|it| it.spec.holder_identity == holder) {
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
        let found = self.get::<Object>(&format!("{LEASES}{component}")).await?;
        match found.filter(|it| !it.spec.holder_identity.is_empty()) {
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
        let path = format!("{LEASES}{component}?dryRun=All");
        self.request(Request::Patch(&json!({})), &path).await.map(drop)
    }

    async fn clear(&self, component: &str, found: &Object) -> Result<(), CallError> {
        let path = format!("{LEASES}{component}");
        // With the resource version, the patch is a compare-and-swap. The other values are those that client-go writes for a release.
        let release = json!({
            "metadata": { "resourceVersion": found.metadata.resource_version },
            "spec": { "holderIdentity": "", "leaseDurationSeconds": 1 },
        });
        self.request(Request::Patch(&release), &path).await.map(drop)
    }

    /// Asks a controller manager or a scheduler whether it holds its Lease. The client needs the permission to read `/metrics`.
    ///
    /// # Errors
    /// The component does not answer, or rejects the request.
    #[boxed]
    pub async fn is_leader(&self, component: &str) -> Result<bool, CallError> {
        let answer = self.probe("/metrics").await?;
        if answer.status != StatusCode::OK {
            return Err(answer.into_error(format!("read the metrics of {component}")));
        }
        let leads = format!("leader_election_master_status{{name=\"{component}\"}} 1");
        Ok(String::from_utf8_lossy(&answer.text).lines().any(|it| it == leads))
    }
}

/// Parses a Lease, and checks its expiry against the response's `Date` header, because other clocks may be wrong.
fn read(answer: &Answer) -> Result<Option<Lease>, &'static str> {
    let Object { spec, .. } =
        serde_json::from_slice(&answer.text).map_err(|_| "the response is not a Lease")?;
    let Some(renewed) = spec.renew_time else { return Ok(None) };
    let renewed = micro_time(&renewed).ok_or("the Lease has an invalid `renewTime`")?;
    let now = answer
        .date
        .as_deref()
        .and_then(http_date)
        .ok_or("the response has no valid `Date` header")?;
    let is_over = renewed + time::Duration::seconds(spec.lease_duration_seconds) < now;
    let acquired = spec.acquire_time.as_deref().and_then(micro_time).unwrap_or(renewed);
    let tenure = (renewed - acquired).unsigned_abs();
    Ok((!is_over).then_some(Lease { holder: spec.holder_identity, tenure }))
}

/// Parses a Kubernetes timestamp such as `2026-11-29T14:58:02.123456Z`, and drops the fraction of a second.
fn micro_time(text: &str) -> Option<OffsetDateTime> {
    let (date, rest) = text.strip_suffix('Z')?.split_once('T')?;
    let time = rest.split('.').next()?;
    let mut parts = date.split('-');
    let year: i32 = parts.next()?.parse().ok()?;
    let month: u8 = parts.next()?.parse().ok()?;
    let day: u8 = parts.next()?.parse().ok()?;
    utc((year, Month::try_from(month).ok()?, day), time)
}

/// Parses a date such as `Sun, 29 Nov 2026 14:58:02 GMT`, the only format that a server may send (RFC 9110, 5.6.7).
fn http_date(text: &str) -> Option<OffsetDateTime> {
    let mut parts = text.strip_suffix(" GMT")?.split(' ').skip(1);
    let day: u8 = parts.next()?.parse().ok()?;
    let name = parts.next()?;
    let year: i32 = parts.next()?.parse().ok()?;
    let names =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let month = names.iter().zip(1..).find(|(it, _)| **it == name)?.1;
    utc((year, Month::try_from(month).ok()?, day), parts.next()?)
}

fn utc((year, month, day): (i32, Month, u8), time: &str) -> Option<OffsetDateTime> {
    let mut parts = time.split(':').map(|it| it.parse::<u8>().ok());
    let (hour, minute, second) = (parts.next()??, parts.next()??, parts.next()??);
    let date = Date::from_calendar_date(year, month, day).ok()?;
    let time = Time::from_hms(hour, minute, second).ok()?;
    Some(OffsetDateTime::new_in_offset(date, time, UtcOffset::UTC))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_both_time_formats() {
        let utc = http_date("Sun, 29 Nov 2026 14:58:02 GMT");
        assert!(utc.is_some());
        assert_eq!(micro_time("2026-11-29T14:58:02.123456Z"), utc);
        assert_eq!(micro_time("2026-11-29T14:58:02Z"), utc);
        for text in ["", "2026-11-29", "2026-13-29T14:58:02Z", "2026-11-29T25:58:02Z"] {
            assert_eq!(micro_time(text), None, "{text}");
        }
        for text in ["", "Sun, 29 Nov 2026", "Sun, 29 Non 2026 14:58:02 GMT"] {
            assert_eq!(http_date(text), None, "{text}");
        }
    }

    #[test]
    fn detects_expired_lease() {
        let check = |renewed: &str, expected: &str| {
            let text = format!(
                r#"{{"kind":"Lease","spec":{{"holderIdentity":"a_1","leaseDurationSeconds":15,"renewTime":{renewed}}}}}"#
            );
            let date = Some("Sun, 29 Nov 2026 14:58:02 GMT".to_owned());
            let answer =
                Answer { status: StatusCode::OK, date, retry_after: None, text: text.into_bytes() };
            let found = match read(&answer) {
                Ok(lease) => lease.map_or("nobody".to_owned(), |it| it.holder),
                Err(error) => error.to_owned(),
            };
            assert_eq!(found, expected, "{renewed}");
        };
        check("\"2026-11-29T14:57:58.1Z\"", "a_1");
        check("\"2026-11-29T14:57:47.9Z\"", "a_1");
        check("\"2026-11-29T14:57:46.9Z\"", "nobody");
        check("null", "nobody");
        check("\"yesterday\"", "the Lease has an invalid `renewTime`");
    }
}
