//! The checks of a changed node. A request to the virtual IP reaches the holder, so a standby is judged by its own monitor.

use std::net::SocketAddr;

use clients::kubernetes::Api;
use formats::balancer::{Capacity, CheckResult, Checks};
use host::{Host, HostError};
use planner::load_balancer::{Facts, Observed, Predecessor, Process, Step, fault};
use planner::name::List;
use planner::trial::{Check, Outcome, Outcomes, Report};

use crate::drivers::health::{reach, retry_until};
use crate::drivers::load_balancer::observe::proxy_status::answer;
use crate::drivers::load_balancer::perform::peers;
use crate::drivers::load_balancer::{Balancer, LOG_LINES};
use crate::drivers::seen;
use crate::drivers::trial::{Tried, ask_api, on_host};
use crate::engine::record::Claim;
use crate::engine::{Fleet, FleetKey};

impl Tried for Balancer<'_> {
    fn changes_service(_: &Observed, step: &Step, _: &FleetKey) -> bool {
        matches!(
            step,
            Step::Write { .. }
                | Step::Reload { .. }
                | Step::Restart { .. }
                | Step::Replace { .. }
                | Step::StartKeepalived { .. }
                | Step::ReloadKeepalived { .. }
        )
    }

    async fn try_service(&self, _: &Observed, key: &FleetKey) -> Report {
        let Some(facts) = self.observations.get(key).map(|it| &it.facts) else {
            return Report::NoAnswer;
        };
        if facts.proxy == Process::Starting && !facts.serves() {
            return Report::NotServing(Outcome::Starting);
        }
        if !facts.serves() {
            return Report::NotServing(Outcome::Slow("the proxy does not run".to_owned()));
        }
        let check = async |host| self.try_node(&host, key, facts).await;
        let (mut report, (front, endpoint)) =
            tokio::join!(on_host(self.fleet, key, check), self.try_endpoint(key));
        if let Report::Checked(outcomes) = &mut report {
            outcomes.entry(Check::Endpoint(front)).or_insert(endpoint);
        }
        report
    }

    fn locked_hosts(&mut self) -> (&mut Fleet, &Claim) {
        (self.fleet, &self.run_config.own.claim)
    }
}

impl Balancer<'_> {
    async fn try_node(
        &self,
        host: &Host,
        key: &FleetKey,
        facts: &Facts,
    ) -> Result<Outcomes, HostError> {
        let layout = &self.layouts[key];
        let engine = if facts.predecessor == Predecessor::Serving {
            layout.engine().other()
        } else {
            layout.engine()
        };
        let config = host.read(&layout.files().proxy(engine), 0).await?.content;
        let config = String::from_utf8_lossy(&config);
        let checks = Checks::of(&config);
        let try_backends = async || {
            let (report, status) = tokio::join!(
                peers::report(host, layout.files()),
                answer(host, engine, layout.files())
            );
            let servers = status.into_iter().flat_map(|(status, _)| status.servers.into_values());
            let up: Vec<_> =
                servers.filter(|it| it.is_up && !it.is_drained).map(|it| it.endpoint).collect();
            Ok(report?.map(|report| {
                if report.checks == checks { judge_backends(&report, &up) } else { no_results() }
            }))
        };
        // API servers that this apply has restarted need a moment to pass the checks again.
        let is_settled =
            |found: &Result<_, HostError>| !matches!(found, Ok(Some(Outcome::Slow(_))));
        let backends = retry_until(try_backends, is_settled).await?.unwrap_or_else(no_results);
        let mut outcomes = Outcomes::from([(Check::Backend, backends)]);
        if let Some(Capacity { limit, .. }) = Capacity::of(&config) {
            let clients = self.count_clients(key).await;
            let full = || {
                Outcome::Error(format!(
                    "the limit is {limit} connections, and clients have {clients}"
                ))
            };
            outcomes
                .insert(Check::Capacity, if clients < limit { Outcome::Passed } else { full() });
        }
        if let Some(front) = self.virtual_front().filter(|_| facts.runs_keepalived()) {
            let log = host.logs(&layout.keepalived_unit(), LOG_LINES).await?;
            outcomes.insert(Check::Takeover, fault(&log).map_or(Outcome::Passed, Outcome::Slow));
            // The holder reaches the address even if it has put it on the wrong network.
            if self.holder().is_some()
                && let Some(failure) = connect(host, key, front).await?
            {
                outcomes.insert(Check::Endpoint(front), failure);
            }
        }
        Ok(outcomes)
    }

    /// Sends a request through the proxy of the virtual IP's holder or, without a virtual IP, through that of this node. Returns the
    /// address and the result.
    async fn try_endpoint(&self, key: &FleetKey) -> (SocketAddr, Outcome) {
        let own = || self.run_config.desired.binds(&self.layouts[key].placement)[0];
        let (key, front, is_local) = match (self.virtual_front(), self.holder()) {
            (None, _) => (key, own(), true),
            (Some(front), Some(holder)) => (holder, front, true),
            // The holder may be a host that does not answer the provider.
            (Some(front), None) if self.observations.len() < self.layouts.len() => {
                (key, front, false)
            }
            (Some(front), None) => {
                return (front, Outcome::Slow("no node holds the virtual IP".to_owned()));
            }
        };
        let request = move |stream| async move {
            let is_ready =
                Api::open_anonymous(stream, front.ip()).await?.is_ready_or_refuses().await?;
            Ok(if is_ready {
                Outcome::Passed
            } else {
                Outcome::Slow("the API server is not ready".to_owned())
            })
        };
        let ask = async |_, host: Host| {
            if is_local {
                return Ok(ask_api(&host, front, request).await);
            }
            Ok(connect(&host, key, front).await?.unwrap_or(Outcome::Passed))
        };
        let outcome = seen(self.fleet.observe_some(&[key.clone()].into(), ask).await).remove(key);
        (front, outcome.unwrap_or_else(|| Outcome::Slow(format!("{key} does not answer"))))
    }

    /// Counts the clients that the node would have to serve: with a virtual IP, those of its holder.
    async fn count_clients(&self, key: &FleetKey) -> usize {
        let key = self.holder().unwrap_or(key);
        let layout = &self.layouts[key];
        let read = async |_, host| peers::report(&host, layout.files()).await;
        let reports = seen(self.fleet.observe_some(&[key.clone()].into(), read).await);
        reports.into_values().flatten().map(|report| report.clients).sum()
    }

    fn virtual_front(&self) -> Option<SocketAddr> {
        let desired = &self.run_config.desired;
        Some(SocketAddr::new(desired.virtual_ip.as_ref()?.address.address(), desired.port))
    }

    fn holder(&self) -> Option<&FleetKey> {
        self.observations.iter().find(|(_, node)| node.holds()).map(|(key, _)| key)
    }
}

/// Connects from a host to the virtual IP. Returns the failure, if there is one.
async fn connect(
    host: &Host,
    key: &FleetKey,
    front: SocketAddr,
) -> Result<Option<Outcome>, HostError> {
    let fault = reach(host, "the virtual IP", (&front.ip().to_string(), front.port())).await?;
    Ok(fault.map(|fault| Outcome::Slow(format!("{key} {}", fault.headline()))))
}

fn no_results() -> Outcome {
    Outcome::Slow("no backend has answered its health check".to_owned())
}

/// Judges the backends by the monitor's own checks. A reloaded proxy shows backends as `up` that it has not checked yet.
fn judge_backends(report: &formats::balancer::Report, up: &[SocketAddr]) -> Outcome {
    if up.iter().any(|backend| report.results.get(backend) == Some(&CheckResult::Passed)) {
        return Outcome::Passed;
    }
    let error = |(backend, result): (&SocketAddr, &CheckResult)| match result {
        CheckResult::Failed(error) => Some((*backend, error.clone())),
        CheckResult::Passed | CheckResult::Late => None,
    };
    let errors: Vec<_> = report.results.iter().filter_map(error).collect();
    let Some((first, error)) = errors.first() else { return no_results() };
    let failed: Vec<_> = errors.iter().map(|(backend, _)| backend).collect();
    let cause = format!("the health check fails for {}. For {first}: {error}", List(&failed));
    if failed.len() < report.results.len() { Outcome::Slow(cause) } else { Outcome::Error(cause) }
}
