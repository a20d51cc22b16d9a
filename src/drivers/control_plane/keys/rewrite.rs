//! The rewrite of all Secrets with the current key. It goes past the Secrets that Kubernetes refuses, and pauses below etcd's quota.
#![expect(clippy::disallowed_methods, reason = "measures its pauses")]

use std::collections::VecDeque;
use std::time::Duration;

use clients::kubernetes::{Api, CallError, SecretList};
use futures_util::future::join_all;
use host::HostError;
use planner::control_plane::Component;
use planner::control_plane::rewrite::{Interruption, LeftSecrets, secrets_that_fit};
use planner::health::{CommonCause, Space};
use planner::name::Name;
use tokio::time::{Instant, sleep};

use crate::drivers::control_plane::{ControlPlane, Probed, probe_endpoint};
use crate::drivers::etcd_client;
use crate::drivers::kubernetes_client::Server;
use crate::engine::{FleetKey, chain};

/// The number of Secrets that are rewritten concurrently.
const BATCH: usize = 20;
/// The maximum number of Secrets between two measurements of etcd, which has other writers too.
const MAX_UNMEASURED: usize = 500;
/// The time after which the rewrite gives up if no write succeeds. A webhook that hangs would otherwise cost 10 s for each batch.
const STALL_LIMIT: Duration = Duration::from_secs(30);
/// The pause before failed writes are repeated on a new connection.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause for room in etcd. API servers compact every five minutes, up to the revision of five minutes before.
const COMPACTION_LIMIT: Duration = Duration::from_mins(11);
/// The interval between two measurements during that pause.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// The duration from which a batch counts as a delay.
const SLOW_BATCH: Duration = Duration::from_secs(5);
/// The sum of delays after which the rewrite checks that it does not keep the apply from bringing back the endpoint.
const DELAY_LIMIT: Duration = Duration::from_secs(30);

/// The progress of one rewrite.
struct Rewrite<'a> {
    control_plane: &'a ControlPlane<'a>,
    /// The node whose API server gets the requests.
    through: FleetKey,
    /// The time at which the rewrite ends, so that the rest of the run still fits into its timeout.
    by: Option<Instant>,
    /// The namespace and name of each Secret that is neither written nor refused, oldest first. That is their order in etcd's file, so a
    /// compaction frees whole pages.
    pending: VecDeque<(String, String)>,
    left: LeftSecrets,
    /// The number of Secrets that may be written before etcd is measured again.
    allowance: usize,
    /// The least data that a measurement has found in etcd. The rest counts as previous versions of Secrets.
    least_in_use: u64,
    has_written: bool,
    /// The time spent on batches since the last write that succeeded.
    stalled: Duration,
    /// The time spent on slow batches and pauses since the endpoint last answered.
    delay: Duration,
    /// The start of the current pause for room in etcd.
    paused_since: Option<Instant>,
}

impl ControlPlane<'_> {
    /// Writes every Secret again through the API server of a node, and returns those that are left.
    ///
    /// # Errors
    /// The API server does not accept a connection.
    pub(super) async fn rewrite_secrets(&self, through: &Name) -> Result<LeftSecrets, HostError> {
        let now = Instant::now();
        let mut rewrite = Rewrite {
            control_plane: self,
            through: FleetKey::current(through),
            by: self.run.as_ref().map(|run| now + run.by.saturating_duration_since(now) * 3 / 4),
            pending: VecDeque::new(),
            left: LeftSecrets::default(),
            allowance: 0,
            least_in_use: u64::MAX,
            has_written: false,
            stalled: Duration::ZERO,
            delay: Duration::ZERO,
            paused_since: None,
        };
        rewrite.left.interruption = match rewrite.list().await? {
            Ok(()) => rewrite.write_all().await?,
            Err(error) => Some(Interruption::NotListed(chain(&error))),
        };
        Ok(rewrite.left)
    }
}

impl Rewrite<'_> {
    async fn connect(&self) -> Result<Api, HostError> {
        let ControlPlane { fleet, layouts, run_config, credentials, .. } = self.control_plane;
        let (layout, desired) = (&layouts[&self.through], &run_config.desired);
        let server = Server::new(desired, layout.socket(desired, Component::ApiServer));
        let failed = |reason: String| HostError::Failed {
            host: layout.host.clone(),
            call: "re-encrypt the Secrets".to_owned(),
            reason,
        };
        let away = || failed("its API server does not answer".to_owned());
        let credentials = credentials.as_ref().ok_or_else(away)?;
        let keys = [self.through.clone()].into();
        let opened = fleet.observe_some(&keys, async |_, host| {
            let api = server.open(&host, credentials).await.ok_or_else(away)?;
            api.map_err(|error| failed(chain(&error)))
        });
        opened.await.into_values().next().unwrap_or_else(|| Err(away()))
    }

    /// Lists the Secrets. The outer error is a failure to connect.
    async fn list(&mut self) -> Result<Result<(), CallError>, HostError> {
        let mut list = SecretList::default();
        let mut api = self.connect().await?;
        let mut progressed = Instant::now();
        loop {
            match list.read_page(&api).await {
                Ok(true) => break,
                Ok(false) => progressed = Instant::now(),
                // The API server may be restarting.
                Err(CallError::Broken(..)) if progressed.elapsed() < STALL_LIMIT => {
                    sleep(RETRY_PAUSE).await;
                    api = self.connect().await?;
                }
                Err(error) => return Ok(Err(error)),
            }
        }
        self.pending = list.into_names().into();
        Ok(Ok(()))
    }

    /// Tries every pending Secret, and returns the reason if it has to end before.
    async fn write_all(&mut self) -> Result<Option<Interruption>, HostError> {
        let mut api = self.connect().await?;
        while !self.pending.is_empty() {
            if let Some(interruption) = self.must_yield().await {
                return Ok(Some(interruption));
            }
            if self.allowance == 0 {
                if let Err(interruption) = self.look_for_room().await {
                    return Ok(Some(interruption));
                }
                continue;
            }
            let error = self.write_batch(&api).await;
            if STALL_LIMIT <= self.stalled && !self.pending.is_empty() {
                return Ok(Some(Interruption::NoProgress(error.map(|it| chain(&it)))));
            }
            if error.is_some() {
                sleep(RETRY_PAUSE).await;
                self.stalled += RETRY_PAUSE;
                api = self.connect().await?;
            }
        }
        Ok(None)
    }

    /// Returns the reason if the rest of the apply has to go first.
    async fn must_yield(&mut self) -> Option<Interruption> {
        let ControlPlane { fleet, run_config, run, .. } = self.control_plane;
        let is_cancelled = run.as_ref().is_some_and(|it| it.cancelled.is_cancelled());
        if is_cancelled || self.by.is_some_and(|it| it <= Instant::now()) {
            return Some(Interruption::NoTime);
        }
        if self.delay < DELAY_LIMIT {
            return None;
        }
        self.delay = Duration::ZERO;
        match probe_endpoint(fleet, &run_config.desired.endpoint).await {
            Probed::Fails(_) => Some(Interruption::EndpointDown),
            Probed::Answers | Probed::OnlyFromHosts(_) => None,
        }
    }

    /// Measures etcd, and sets the allowance. If there is no room, waits a moment for a compaction.
    async fn look_for_room(&mut self) -> Result<(), Interruption> {
        let ControlPlane { etcd, run_config, .. } = self.control_plane;
        let (spaces, errors) = etcd_client::spaces(etcd, &run_config.etcd).await;
        let in_use = spaces.values().map(|it| it.in_use).max();
        self.least_in_use = self.least_in_use.min(in_use.unwrap_or(u64::MAX));
        let fitting_in = |space: &Space| secrets_that_fit(*space, self.least_in_use);
        let fullest = spaces.into_values().min_by_key(fitting_in);
        let space =
            fullest.ok_or_else(|| Interruption::SpaceUnknown(CommonCause::clauses(&errors)))?;
        let fitting = usize::try_from(fitting_in(&space)).unwrap_or(usize::MAX);
        self.allowance = fitting.min(MAX_UNMEASURED);
        if 0 < self.allowance {
            self.paused_since = None;
            return Ok(());
        }
        // A compaction is only known to make room if this rewrite has used the room up.
        let is_overdue = self.paused_since.is_some_and(|it| COMPACTION_LIMIT <= it.elapsed());
        if !self.has_written || is_overdue {
            return Err(Interruption::NoRoom(space));
        }
        if self.paused_since.is_none() {
            self.paused_since = Some(Instant::now());
            self.report_pause();
        }
        sleep(MEASURE_INTERVAL).await;
        self.delay += MEASURE_INTERVAL;
        Ok(())
    }

    fn report_pause(&self) {
        if let Some(run) = &self.control_plane.run {
            run.progress.waiting_for(&format!(
                "the API servers to compact etcd, which is close to its quota; {} Secrets remain",
                self.pending.len()
            ));
        }
    }

    /// Writes the next Secrets. Those that fail without a refusal stay pending, and the last such error is returned.
    async fn write_batch(&mut self, api: &Api) -> Option<CallError> {
        let size = BATCH.min(self.allowance).min(self.pending.len());
        self.allowance -= size;
        let batch: Vec<_> = self.pending.drain(..size).collect();
        let began = Instant::now();
        let results =
            join_all(batch.iter().map(|(namespace, name)| api.rewrite_secret(namespace, name)))
                .await;
        let took = began.elapsed();
        if SLOW_BATCH <= took {
            self.delay += took;
        }
        self.stalled += took;
        if results.iter().any(Result::is_ok) {
            self.has_written = true;
            self.stalled = Duration::ZERO;
        }
        let mut last_error = None;
        for ((namespace, name), result) in batch.into_iter().zip(results) {
            let Err(error) = result else { continue };
            if let Some(message) = error.refusal() {
                tracing::warn!(
                    namespace,
                    name,
                    cause = message,
                    "Kubernetes refused to write a Secret"
                );
                self.left.refuse(&namespace, &name, message);
            } else {
                self.pending.push_back((namespace, name));
                last_error = Some(error);
            }
        }
        if self.pending.len() % (50 * BATCH) < size {
            tracing::info!("{} Secrets remain to be re-encrypted", self.pending.len());
        }
        last_error
    }
}
