//! The checks of a node whose components were changed.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clients::kubernetes::{Api, CallError};
use host::messages::service_request::Action;
use host::{Host, HostError};
use planner::control_plane::{ClusterWork, Component, Observed, Step, postponed};
use planner::trial::{Check, Outcome, Outcomes, Report};
use tokio::time::timeout;

use super::leaders::{Evidence, lasting_leader};
use crate::drivers::control_plane::{CONTROLLERS, ControlPlane};
use crate::drivers::kubernetes_client::Server;
use crate::drivers::trial::{Tried, ask_api, on_host};
use crate::engine::record::Claim;
use crate::engine::{Fleet, FleetKey};

/// The time in which the cluster's webhooks must have admitted a write.
const ADMISSION_LIMIT: Duration = Duration::from_secs(5);

impl Tried for ControlPlane<'_> {
    fn changes_service(_: &Observed, step: &Step, _: &FleetKey) -> bool {
        matches!(step, Step::Reconfigure { .. } | Step::Join { .. })
    }

    async fn try_service(&self, _: &Observed, key: &FleetKey) -> Report {
        let Some(observation) = self.observations.get(key) else { return Report::NoAnswer };
        let mut facts = observation.facts.clone();
        self.round.judge(key, &mut facts);
        // The planner rolls back an API server that does not become ready.
        let Some(credentials) = self.credentials.as_ref().filter(|_| facts.serves()) else {
            return Report::NotServing(Outcome::Starting);
        };
        let desired = &self.run_config.desired;
        let server = Server::new(
            desired,
            observation.socket(&self.layouts[key], desired, Component::ApiServer),
        );
        let ca = &observation.ca().unwrap_or_default();
        let managers = &self.managers().await;
        let check = async |host: Host| {
            let open = |stream| server.open_over(stream, &host, credentials);
            let write =
                |stream| async { open(stream).await?.try_write().await.map(|()| Outcome::Passed) };
            let admit = |stream| async { try_admission(&open(stream).await?).await };
            let lead = |stream| async {
                if self.round.is_report_overdue {
                    let cause = "the API servers throttle the requests for the leases";
                    return Ok(Outcome::Slow(cause.to_owned()));
                }
                await_leaders(&open(stream).await?, managers).await
            };
            let (write, admission, leaders) = tokio::join!(
                ask_api(&host, server.at, write),
                self.compare_admission(ask_api(&host, server.at, admit)),
                ask_api(&host, server.at, lead),
            );
            let mut outcomes = Outcomes::from([(Check::ApiWrite, write)]);
            outcomes.extend(admission.map(|outcome| (Check::Admission, outcome)));
            // The apply reports an election that a webhook or a policy prevents.
            if !self.postponed.contains_key(&ClusterWork::Election) {
                outcomes.insert(Check::Leaders, leaders);
            }
            for check in &self.run_config.health_checks {
                let (name, path) = (&check.server_name, &check.path);
                let request = |stream| async {
                    Api::check_health(stream, ca, name, path).await.map(|()| Outcome::Passed)
                };
                let balanced =
                    Check::Balanced { server: server.at, path: path.clone(), name: name.clone() };
                outcomes.insert(balanced, ask_api(&host, server.at, request).await);
            }
            Ok(outcomes)
        };
        on_host(self.fleet, key, check).await
    }

    fn locked_hosts(&mut self) -> (&mut Fleet, &Claim) {
        (self.fleet, &self.run_config.own.claim)
    }

    fn has_postponed_work(&self, observed: &Observed) -> bool {
        // The rotation of a CA goes on only while etcd has the bundle with the new CA.
        let lacks_bundle = self.postponed.contains_key(&ClusterWork::EtcdBundle)
            && !self.run_config.desired.recipients.is_empty();
        lacks_bundle || postponed(&self.run_config.desired, observed).is_some()
    }

    /// Pods find a running API server through the Service `kubernetes`.
    async fn withdraw(&mut self, key: &FleetKey) -> Result<(), HostError> {
        let layout = &self.layouts[key];
        let stop = async |_, host: host::Locked| {
            for component in Component::ALL.iter().rev() {
                host.service(Action::Stop, &layout.unit(*component)).await?;
            }
            Ok(())
        };
        self.fleet.one(key, stop).await.map(drop)
    }
}

impl ControlPlane<'_> {
    /// Returns the host and the address of each controller manager whose host has answered.
    async fn managers(&self) -> Vec<(Host, SocketAddr)> {
        let keys = self.observations.keys().cloned().collect();
        let found = self.fleet.observe_some(&keys, async |key, host| {
            let (layout, desired) = (&self.layouts[&key], &self.run_config.desired);
            Ok((
                host,
                self.observations[&key].socket(layout, desired, Component::ControllerManager),
            ))
        });
        found.await.into_values().flatten().collect()
    }

    /// Returns the result of [`try_admission`] on one API server. Returns `None` if no API server admits the write, because the cause is
    /// then a webhook or a policy. The run does not try that write again, since a webhook that hangs would delay every check.
    async fn compare_admission(&self, own: impl Future<Output = Outcome>) -> Option<Outcome> {
        if self.refuses_test_write.load(Ordering::Relaxed) {
            return None;
        }
        let outcome = own.await;
        let admits = |api: Api| async move {
            (try_admission(&api).await.ok()? == Outcome::Passed).then_some(())
        };
        if outcome == Outcome::Passed || self.ask_any_server(admits).await.is_some() {
            return Some(outcome);
        }
        self.refuses_test_write.store(true, Ordering::Relaxed);
        None
    }
}

/// Sends a write through the cluster's webhooks and policies, without storing it.
async fn try_admission(api: &Api) -> Result<Outcome, CallError> {
    match timeout(ADMISSION_LIMIT, api.try_admission()).await {
        Ok(answer) => answer.map(|()| Outcome::Passed),
        Err(_) => Ok(Outcome::Slow("a test write of a ConfigMap got no answer".to_owned())),
    }
}

/// Checks that both leases have a holder that works.
async fn await_leaders(api: &Api, managers: &[(Host, SocketAddr)]) -> Result<Outcome, CallError> {
    for component in CONTROLLERS {
        if lasting_leader(api, component, Evidence::Work, managers).await?.is_none() {
            let cause =
                format!("no {} keeps its lease; their logs have the cause", component.program());
            return Ok(Outcome::Slow(cause));
        }
    }
    Ok(Outcome::Passed)
}
