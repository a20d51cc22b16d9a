//! The checks that all services share: the process stays up, answers its probe, has its settings, and starts at boot.
#![expect(clippy::disallowed_methods, reason = "watches units for a limited time")]

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use host::messages::{self, FactsRequest};
use host::{Facts, Host, HostError};
use planner::health::{Activity, Fault, Problem, Service, Verdict};
use planner::launch::Launched;
use tokio::time::{Instant, sleep, timeout};

use crate::drivers::launches::{self, AnySettings};
use crate::drivers::services::RUNTIME;
use crate::engine::poll;

/// The interval between two polls of a unit, and between two attempts of a probe.
const PAUSE: Duration = Duration::from_millis(250);
/// A failing probe is repeated for this long. That covers an election in etcd and two health checks of a proxy.
const PATIENCE: Duration = Duration::from_secs(3);
/// A probe waits this long for an answer, so that a busy host is not mistaken for a broken one. A process that may still be starting is
/// also probed for this long.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// Enough lines for the stack traces of a Go program. The agent sends 64 KiB at most.
const LOG_LINES: u32 = 1000;

/// The size up to which a file of a launch gets a digest, even if the request limits the digests of its other files.
const MAX_SETTINGS_BYTES: u64 = 1 << 20;

/// The units of one host, with the other facts that were requested together with them.
pub(in crate::drivers) struct Services<'a> {
    key: &'a str,
    host: &'a Host,
    pub(in crate::drivers) facts: Facts,
    launched: BTreeMap<String, Launched<AnySettings>>,
}

/// The result of checking one service.
pub(in crate::drivers) struct Checked<T> {
    /// The result of the probe, if the service runs and the probe succeeded.
    pub(in crate::drivers) answer: Option<T>,
    pub(in crate::drivers) problems: Vec<Problem>,
}

/// Converts the systemd properties of a unit to the planner's [`Service`].
pub(in crate::drivers) fn service(unit: &messages::Unit) -> Service {
    let activity = match unit.active.as_str() {
        // Since version 254, systemd passes through `failed-before-auto-restart` and `auto-restart-queued` too.
        _ if unit.sub.contains("auto-restart") => Activity::AwaitsRestart,
        "active" | "reloading" => Activity::Running,
        "activating" | "deactivating" => Activity::Changing,
        "failed" => Activity::Failed,
        _ => Activity::Stopped,
    };
    Service {
        activity,
        // The unit of the kubelet starts containerd at boot.
        is_enabled: unit.enabled == "enabled" || unit.name == RUNTIME,
        is_frozen: unit.frozen,
        restarts: unit.restarts,
        age: Duration::from_secs(unit.age),
        earlier_life: Service::earlier_life(&unit.restart_times),
    }
}

impl<'a> Services<'a> {
    /// Reads the units that `request` names.
    pub(in crate::drivers) async fn read(
        key: &'a str,
        host: &'a Host,
        mut request: FactsRequest,
    ) -> Result<Self, HostError> {
        let units = request.units.clone();
        let records = try_join_all(units.iter().map(|unit| launches::read(host, unit))).await?;
        for record in &records {
            launches::add_files(&mut request, record.as_ref());
        }
        if request.digest_limit != 0 {
            request.digest_limit = request.digest_limit.max(MAX_SETTINGS_BYTES);
        }
        let facts = host.facts(request).await?;
        let launched = units.into_iter().zip(records).map(|(unit, record)| {
            let launched = launches::launched(record, &facts, &unit);
            (unit, launched)
        });
        let launched = launched.collect();
        Ok(Self { key, host, facts, launched })
    }

    /// Returns the state of a unit when it was read.
    pub(in crate::drivers) fn state(&self, unit: &str) -> Service {
        state(&self.facts, unit)
    }

    /// Returns the end of the log of a unit. A log that cannot be read counts as empty: the problem is reported without it.
    pub(in crate::drivers) async fn log(host: &Host, unit: &str) -> String {
        host.logs(unit, LOG_LINES).await.unwrap_or_default()
    }

    /// Returns true if the host has a unit.
    pub(in crate::drivers) fn is_installed(&self, unit: &str) -> bool {
        self.facts.units.iter().any(|it| it.name == unit && it.load == "loaded")
    }

    /// Checks a service that has no probe.
    pub(in crate::drivers) async fn check_process(
        &self,
        unit: &str,
    ) -> Result<Checked<()>, HostError> {
        self.check(unit, async || Ok(())).await
    }

    /// Checks a service that has no probe, if the host has its unit.
    pub(in crate::drivers) async fn check_if_installed(
        &self,
        unit: &str,
    ) -> Result<Checked<()>, HostError> {
        if self.is_installed(unit) {
            return self.check_process(unit).await;
        }
        Ok(Checked { answer: None, problems: Vec::new() })
    }

    /// Checks that the process stays up and starts at boot, and that `probe` succeeds.
    pub(in crate::drivers) async fn check<T, F, A>(
        &self,
        unit: &str,
        probe: F,
    ) -> Result<Checked<T>, HostError>
    where
        F: Fn() -> A,
        A: Future<Output = Result<T, Fault>>,
    {
        let (first, began) = (self.state(unit), Instant::now());
        let mut now = first;
        let result = loop {
            match now.verdict(&first, began.elapsed()) {
                Verdict::Open => sleep(PAUSE).await,
                Verdict::Faulty(fault) => break Err(fault),
                Verdict::Runs => {
                    let patience = if now.is_young() { ANSWER_LIMIT } else { PATIENCE };
                    break match repeat(patience, probe).await {
                        Err(_) if self.read_again(unit).await?.keeps_exiting(&first) => {
                            Err(Fault::RestartLoop)
                        }
                        probed => probed,
                    };
                }
            }
            now = self.read_again(unit).await?;
        };
        let mut problems = Vec::new();
        if let Err(fault) = &result {
            let problem = Problem::new(self.key, unit, fault.clone());
            // The log of a service that was stopped or frozen on request explains nothing.
            let is_explained = now.activity != Activity::Stopped && *fault != Fault::Frozen;
            problems.push(if is_explained {
                problem.explained_by(&Self::log(self.host, unit).await)
            } else {
                problem
            });
        }
        if result.is_ok() && now.is_unstable() {
            let problem = Problem::new(self.key, unit, Fault::Unstable(now.restarts));
            problems.push(problem.explained_by(&Self::log(self.host, unit).await));
        }
        let of_settings = self.fault_of_settings(unit, result.is_ok());
        problems.extend(of_settings.map(|fault| Problem::new(self.key, unit, fault)));
        if !first.is_enabled && result.as_ref().err() != Some(&Fault::Stopped) {
            problems.push(Problem::new(self.key, unit, Fault::Disabled));
        }
        Ok(Checked { answer: result.ok(), problems })
    }

    /// Returns a drop-in that overrides a unit, or else a difference between its working process and the recorded launch.
    fn fault_of_settings(&self, unit: &str, works: bool) -> Option<Fault> {
        let launched = self.launched.get(unit)?;
        if let Some(path) = launched.overriding_drop_in() {
            return Some(Fault::Overridden(path.to_owned()));
        }
        let doubt = launched.is_doubtful().then_some(Fault::DoubtfulSettings);
        launched.deviation().map(Fault::Deviates).or(doubt).filter(|_| works)
    }

    async fn read_again(&self, unit: &str) -> Result<Service, HostError> {
        let request = FactsRequest { units: vec![unit.to_owned()], ..FactsRequest::default() };
        Ok(state(&self.host.facts(request).await?, unit))
    }
}

fn state(facts: &Facts, unit: &str) -> Service {
    let absent = messages::Unit::default();
    service(facts.units.iter().find(|it| it.name == unit).unwrap_or(&absent))
}

/// Repeats `observe` for a few seconds until its result is good, and returns the last result.
pub(in crate::drivers) async fn retry_until<T, F, A>(observe: F, is_good: impl Fn(&T) -> bool) -> T
where
    F: Fn() -> A,
    A: Future<Output = T>,
{
    poll(PATIENCE, PAUSE, observe, is_good).await
}

/// Repeats a probe until it succeeds. It ends after `ANSWER_LIMIT` at the latest, with the last fault that the probe returned.
async fn repeat<T, F, A>(patience: Duration, probe: F) -> Result<T, Fault>
where
    F: Fn() -> A,
    A: Future<Output = Result<T, Fault>>,
{
    let (began, mut last) = (Instant::now(), Fault::NoAnswer);
    while let Ok(result) = timeout(ANSWER_LIMIT.saturating_sub(began.elapsed()), probe()).await {
        match result {
            Err(fault) if began.elapsed() < patience => last = fault,
            result => return result,
        }
        sleep(PAUSE).await;
    }
    Err(last)
}
