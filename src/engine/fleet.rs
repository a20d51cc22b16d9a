//! Parallel connections, locks and calls to the hosts of one resource during one run.
#![expect(clippy::disallowed_methods, reason = "measures how long the locks take")]

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use host::{Host, HostError, Hosts, Lease, Locked, Target, Transport, WaitPolicy};
use planner::health::Unusable;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::converge::log_if_slow;
use super::failures::chain;
use super::fleet_member::Member;
use super::gather::{Ask, gather};
use super::{Answers, Failures, FleetKey, Stopped};

/// Number of retries for an interrupted observation. A broken connection may take a moment to be detected as closed.
const RETRIES: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The hosts of one resource, indexed by their keys.
#[derive(Debug)]
pub struct Fleet {
    hosts: Arc<Hosts>,
    members: BTreeMap<FleetKey, Member>,
    failures: Failures,
    witnesses: Option<Box<Fleet>>,
}

impl Fleet {
    /// Creates a fleet without contacting any host. `lock` names the lock that prevents concurrent runs on the same resource.
    pub fn new(hosts: Arc<Hosts>, targets: BTreeMap<FleetKey, Target>, lock: &str) -> Self {
        let failures = Failures::default();
        let member = |(key, target): (FleetKey, Target)| {
            let lease = Lease::new(Arc::clone(&hosts), target, lock.to_owned());
            let member = Member::new(key.clone(), failures.clone(), lease);
            (key, member)
        };
        let members = targets.into_iter().map(member).collect();
        Self { hosts, members, failures, witnesses: None }
    }

    /// Names other hosts that know which hosts of this fleet are suspended, as those of a control plane do for a node pool.
    #[must_use]
    pub fn witnessed_by(self, witnesses: &Self) -> Self {
        Self { witnesses: Some(Box::new(witnesses.with_lock(""))), ..self }
    }

    /// Returns a new fleet of the same hosts, which locks them under another name.
    #[must_use]
    pub fn with_lock(&self, lock: &str) -> Self {
        let targets = self.keys().cloned().zip(self.targets()).collect();
        Self::new(Arc::clone(&self.hosts), targets, lock)
    }

    /// Returns the hosts from [`Fleet::witnessed_by`].
    pub fn witnesses(&self) -> Option<&Self> {
        self.witnesses.as_deref()
    }

    /// Makes every later call on a host fail as if the host were unreachable, with this reason.
    pub fn set_aside(&mut self, key: &FleetKey, reason: Unusable) {
        let Some(member) = self.members.get_mut(key) else { return };
        member.set_aside = Some(reason);
        member.is_expected = false;
        self.failures.note(key, member.fail_if_recently_unreachable().err().as_ref());
    }

    /// Records this fleet's host failures in `failures` instead of its own list. An etcd restore uses this to name the control plane
    /// hosts that it could not reach.
    #[must_use]
    pub fn reporting_to(mut self, failures: Failures) -> Self {
        for member in self.members.values_mut() {
            member.failures = failures.clone();
        }
        Self { failures, ..self }
    }

    /// Returns the hosts whose latest connection attempt, or whose latest observation with [`Fleet::each`], failed.
    pub fn failures(&self) -> &Failures {
        &self.failures
    }

    /// Returns the keys of the hosts in sorted order.
    pub fn keys(&self) -> impl Iterator<Item = &FleetKey> {
        self.members.keys()
    }

    fn key_set(&self) -> BTreeSet<FleetKey> {
        self.keys().cloned().collect()
    }

    /// Returns the connection settings of the hosts, in the order of their keys.
    pub fn targets(&self) -> impl Iterator<Item = Target> {
        self.members.values().map(|it| it.lease.target().clone())
    }

    /// Returns true if the host is a directory of this machine.
    pub fn is_local(&self, key: &FleetKey) -> bool {
        let transport = self.members.get(key).map(|it| &it.lease.target().transport);
        matches!(transport, Some(Transport::Local { .. }))
    }

    /// Returns the address at which SSH reaches a host, unless that is a DNS name.
    pub fn ssh_address(&self, key: &FleetKey) -> Option<IpAddr> {
        let Transport::Ssh(target) = &self.members.get(key)?.lease.target().transport else {
            return None;
        };
        target.address.parse().ok()
    }

    /// Returns the IP addresses of the hosts that currently do not answer, including those of other resources.
    pub fn silent_addresses(&self) -> BTreeSet<IpAddr> {
        self.hosts.silent_addresses()
    }

    /// Returns the IP addresses of the hosts that are in `lost_hosts` and currently do not answer.
    pub fn lost_addresses(&self) -> BTreeSet<IpAddr> {
        self.hosts.lost_addresses()
    }

    /// Locks all reachable hosts. Waits until `by` for the hosts in `awaited`, which may still be booting; the others get one attempt.
    /// An unreachable host is logged and then counts as unobserved.
    ///
    /// # Errors
    /// Returns [`Stopped::Locked`] if another run holds the lock on any host. All locks of this run are then released.
    #[boxed]
    pub async fn lock(&mut self, awaited: &BTreeSet<FleetKey>, by: Instant) -> Result<(), Stopped> {
        let locks = self.members.iter_mut().map(async |(key, member)| {
            let wait_policy =
                if awaited.contains(key) { WaitPolicy::Boot(by) } else { WaitPolicy::Once };
            member.locked(wait_policy).await.err()
        });
        let (began, mut taken) = (Instant::now(), None);
        let errors = join_all(locks).await;
        log_if_slow("connected to the hosts and locked them", began);
        for error in errors.into_iter().flatten() {
            match error {
                HostError::Failed { .. } | HostError::Damaged { .. } => taken = Some(error),
                HostError::Interrupted { .. } => {
                    warn!(host = %error.host(), error = %chain(&error), "could not lock the host");
                }
                // `Member::remember` has logged it.
                HostError::Unreachable { .. } => {}
            }
        }
        let Some(taken) = taken else { return Ok(()) };
        self.release().await;
        Err(Stopped::Locked(taken))
    }

    /// Calls `ask` on all hosts concurrently, under this run's lock. Interrupted calls are retried, so `ask` must only observe. A host
    /// that was reachable before may be rebooting, so it is waited for, up to the boot timeout of its connection.
    pub async fn each<T: Send, F, A>(&mut self, ask: F) -> Answers<T>
    where
        F: Fn(FleetKey, Locked) -> A + Sync,
        A: Future<Output = Result<T, HostError>> + Send,
    {
        self.each_boxed(&|key, host| Box::pin(ask(key, host))).await
    }

    async fn each_boxed<T: Send>(&mut self, ask: &Ask<'_, Locked, T>) -> Answers<T> {
        let mut asked: Vec<BoxFuture<'_, _>> = Vec::new();
        for (key, member) in &mut self.members {
            asked.push(Box::pin(async move {
                let mut answer = member.ask(ask).await;
                for _ in 0..RETRIES {
                    if !member.is_expected || !answer.as_ref().is_err_and(HostError::is_transient) {
                        break;
                    }
                    sleep(RETRY_DELAY).await;
                    answer = member.ask(ask).await;
                }
                member.note_observation(answer.as_ref().err());
                (key.clone(), answer)
            }));
        }
        gather(asked).await
    }

    /// Calls `ask` concurrently on the hosts in `keys`, under this run's lock. Calls are not retried, so `ask` may make changes. Unknown
    /// keys are ignored.
    pub async fn some<T: Send, F, A>(&mut self, keys: &BTreeSet<FleetKey>, ask: F) -> Answers<T>
    where
        F: Fn(FleetKey, Locked) -> A + Sync,
        A: Future<Output = Result<T, HostError>> + Send,
    {
        self.some_boxed(keys, &|key, host| Box::pin(ask(key, host))).await
    }

    async fn some_boxed<T: Send>(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        ask: &Ask<'_, Locked, T>,
    ) -> Answers<T> {
        let mut asked: Vec<BoxFuture<'_, _>> = Vec::new();
        for (key, member) in &mut self.members {
            if keys.contains(key) {
                asked.push(Box::pin(async move { (key.clone(), member.ask(ask).await) }));
            }
        }
        gather(asked).await
    }

    /// Calls `ask` once on the host `key`, under this run's lock; `ask` may make changes. Returns `None` if the key is unknown.
    ///
    /// # Errors
    /// Fails if the host cannot be reached or locked, or if `ask` fails.
    pub async fn one<T, F, A>(
        &mut self,
        key: impl Into<FleetKey>,
        ask: F,
    ) -> Result<Option<T>, HostError>
    where
        F: Fn(FleetKey, Locked) -> A + Sync,
        A: Future<Output = Result<T, HostError>> + Send,
    {
        let key = key.into();
        match self.members.get_mut(&key) {
            Some(member) => member.ask(&|key, host| Box::pin(ask(key, host))).await.map(Some),
            None => Ok(None),
        }
    }

    /// Calls `ask` on all hosts concurrently without locking them, for read-only observations.
    pub async fn observe<T: Send, F, A>(&self, ask: F) -> Answers<T>
    where
        F: Fn(FleetKey, Host) -> A + Sync,
        A: Future<Output = Result<T, HostError>> + Send,
    {
        self.observe_some(&self.key_set(), ask).await
    }

    /// Calls `ask` concurrently on the hosts in `keys` without locking them, for read-only observations.
    pub async fn observe_some<T: Send, F, A>(&self, keys: &BTreeSet<FleetKey>, ask: F) -> Answers<T>
    where
        F: Fn(FleetKey, Host) -> A + Sync,
        A: Future<Output = Result<T, HostError>> + Send,
    {
        self.observe_some_boxed(keys, &|key, host| Box::pin(ask(key, host))).await
    }

    async fn observe_some_boxed<T: Send>(
        &self,
        keys: &BTreeSet<FleetKey>,
        ask: &Ask<'_, Host, T>,
    ) -> Answers<T> {
        let mut asked: Vec<BoxFuture<'_, _>> = Vec::new();
        for (key, member) in keys.iter().filter_map(|it| self.members.get_key_value(it)) {
            asked.push(Box::pin(async move {
                (key.clone(), member.ask_unlocked(&self.hosts, ask).await)
            }));
        }
        gather(asked).await
    }

    /// Calls `ask` on all hosts concurrently without locking them, and returns the first successful result.
    ///
    /// # Errors
    /// If the call fails on every host, returns each host's error under that host's key.
    pub async fn first<T, F, A>(&self, ask: F) -> Result<T, BTreeMap<FleetKey, HostError>>
    where
        F: Fn(FleetKey, Host) -> A + Sync,
        A: Future<Output = Result<T, HostError>> + Send,
    {
        self.first_boxed(&|key, host| Box::pin(ask(key, host))).await
    }

    async fn first_boxed<T>(
        &self,
        ask: &Ask<'_, Host, T>,
    ) -> Result<T, BTreeMap<FleetKey, HostError>> {
        let asked = self
            .members
            .iter()
            .map(async |(key, member)| (key.clone(), member.ask_unlocked(&self.hosts, ask).await));
        let mut asked: FuturesUnordered<_> = asked.collect();
        let mut why = BTreeMap::new();
        while let Some((key, answer)) = asked.next().await {
            match answer {
                Ok(answer) => return Ok(answer),
                Err(error) => drop(why.insert(key, error)),
            }
        }
        Err(why)
    }

    /// Returns the verified SSH public key of each host ("ssh-ed25519 AAAA…"), for pinning.
    pub fn host_keys(&self) -> BTreeMap<FleetKey, String> {
        let key = |(key, member): (&FleetKey, &Member)| {
            Some((key.clone(), member.lease.host_key().or_else(|| member.host_key.get().cloned())?))
        };
        self.members.iter().filter_map(key).collect()
    }

    /// Releases all locks, so that the next run can acquire them while this process is still alive.
    #[boxed]
    pub async fn release(&mut self) {
        join_all(self.members.values_mut().map(|it| it.lease.release())).await;
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test chooses a time limit")]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use host::{Cause, ConnectError, Connector, Stream};
    use testkit::hosts::FakeHost;
    use tokio::io::{DuplexStream, duplex};

    use super::*;
    use crate::engine::fleet_member::RECONNECT_DELAY;
    use crate::engine::most_severe;

    fn fleet(caller: &str, fakes: &[FakeHost]) -> Fleet {
        let hosts = Arc::new(Hosts::new(caller.to_owned(), None));
        let target = |(key, fake): (&str, &FakeHost)| {
            let transport = Transport::Custom(Arc::new(fake.clone()));
            (key.into(), Target { name: key.parse().unwrap(), transport })
        };
        let targets = ["a", "b", "c"].into_iter().zip(fakes).map(target).collect();
        Fleet::new(hosts, targets, "service-x")
    }

    fn three() -> [FakeHost; 3] {
        ["m1", "m2", "m3"].map(FakeHost::new)
    }

    #[tokio::test(start_paused = true)]
    async fn waits_only_for_booting_hosts() {
        let fakes = three();
        fakes[1].set_unreachable(true);
        let mut fleet = fleet("anna", &fakes);
        let by = Instant::now() + Duration::from_mins(5);
        let began = Instant::now();
        fleet.lock(&BTreeSet::new(), by).await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(1));
        let answers = fleet.each(async |_, host| Ok(host.generation())).await;
        let seen: Vec<_> = answers.values().map(|it| it.as_ref().ok().copied()).collect();
        assert_eq!(seen, [Some(1), None, Some(1)]);

        fleet.lock(&BTreeSet::from(["b".into()]), by).await.unwrap();
        assert!(began.elapsed() > Duration::from_mins(4));
        let late = fakes[1].clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(20)).await;
            late.set_unreachable(false);
        });
        fleet.lock(&BTreeSet::from(["b".into()]), by + Duration::from_mins(5)).await.unwrap();
        assert_eq!(most_severe(fleet.each(async |_, _| Ok(())).await).unwrap().len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn keeps_failures_until_hosts_answer() {
        let fakes = three();
        fakes[1].set_unreachable(true);
        let mut own = fleet("anna", &fakes);
        let other = fleet("anna", &fakes).reporting_to(own.failures().of("the other"));
        let failed = |it: &Fleet| it.failures().all().into_keys().collect::<Vec<_>>();
        let observe = async |key: FleetKey, host: Locked| {
            let (host, call) = (host.name().clone(), "report".to_owned());
            if key.as_str() == "c" {
                Err(HostError::Failed { host, call, reason: "no".to_owned() })
            } else {
                Ok(())
            }
        };
        own.each(observe).await;
        other.observe(async |_, _| Ok(())).await;
        assert_eq!(failed(&own), ["b", "b of the other", "c"]);
        assert_eq!(own.failures().all()["c"].to_string(), "cannot report: no");

        fakes[1].set_unreachable(false);
        tokio::time::advance(RECONNECT_DELAY).await;
        own.each(async |_, _| Ok(())).await;
        assert_eq!(failed(&own), ["b of the other"]);
    }

    /// Each attempt can take the whole connection timeout, and a run makes many observations.
    #[tokio::test(start_paused = true)]
    async fn pauses_between_tries_of_unreachable_host() {
        let fakes = three();
        fakes[1].set_unreachable(true);
        let fleet = fleet("anna", &fakes);
        let answers = async || {
            let answers = fleet.observe(async |_, _| Ok(())).await;
            answers.values().filter(|it| it.is_ok()).count()
        };
        let reason =
            async || chain(fleet.observe(async |_, _| Ok(())).await["b"].as_ref().unwrap_err());
        assert_eq!(reason().await, reason().await);
        assert_eq!(answers().await, 2);
        fakes[1].set_unreachable(false);
        assert_eq!(answers().await, 2);
        tokio::time::advance(RECONNECT_DELAY).await;
        assert_eq!(answers().await, 3);
    }

    /// A connector to a host that accepts connections, but answers only after `is_thawed` is set.
    #[derive(Debug)]
    struct Frozen {
        host: FakeHost,
        is_thawed: AtomicBool,
        unanswered: Mutex<Vec<DuplexStream>>,
    }

    impl Connector for Frozen {
        fn key(&self) -> String {
            "frozen".to_owned()
        }

        fn connect(&self) -> Result<Box<dyn Stream>, ConnectError> {
            if self.is_thawed.load(Ordering::Relaxed) {
                return Connector::connect(&self.host);
            }
            let (ours, theirs) = duplex(1 << 16);
            self.unanswered.lock().unwrap().push(theirs);
            Ok(Box::new(ours))
        }

        fn host_key(&self) -> Option<String> {
            None
        }
    }

    #[tokio::test(start_paused = true)]
    async fn notices_lost_host_that_answers_again() {
        let frozen = Arc::new(Frozen {
            host: FakeHost::new("m1"),
            is_thawed: AtomicBool::new(false),
            unanswered: Mutex::default(),
        });
        let target =
            Target { name: "a".parse().unwrap(), transport: Transport::Custom(frozen.clone()) };
        let hosts = Arc::new(Hosts::new("anna".to_owned(), None));
        hosts.expect_lost(&target);
        let mut fleet = Fleet::new(hosts, BTreeMap::from([("a".into(), target)]), "service-x");
        fleet.lock(&BTreeSet::new(), Instant::now()).await.unwrap();
        for _ in 0..3 {
            sleep(Duration::from_secs(30)).await;
            let began = Instant::now();
            assert!(fleet.each(async |_, _| Ok(())).await["a"].is_err());
            assert_eq!(began.elapsed(), Duration::ZERO);
        }
        frozen.is_thawed.store(true, Ordering::Relaxed);
        sleep(Duration::from_secs(30)).await;
        assert!(fleet.each(async |_, _| Ok(())).await["a"].is_ok());
    }

    #[tokio::test]
    async fn refuses_second_run() {
        let fakes = three();
        let mut first = fleet("anna", &fakes[..1]);
        first.lock(&BTreeSet::new(), Instant::now()).await.unwrap();
        fakes[0].hold("service-x", "anna");
        let mut second = fleet("bob", &fakes);
        let stopped = second.lock(&BTreeSet::new(), Instant::now()).await.unwrap_err();
        assert_eq!(
            chain(&stopped),
            "another run holds the lock: a: cannot lock service-x: the lock is held by anna (run 1, agent process 1)"
        );
        let mut third = fleet("carl", &fakes[1..]);
        third.lock(&BTreeSet::new(), Instant::now()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_last_step_of_killed_run() {
        let fakes = three();
        fakes[2].hold_to_the_end_of_a_step("service-x", "anna", 9);
        let mut next = fleet("anna", &fakes);
        next.lock(&BTreeSet::new(), Instant::now()).await.unwrap();
        // The wait for the lock is bounded.
        fakes[2].hold_to_the_end_of_a_step("service-x", "anna", u32::MAX);
        let stopped = fleet("anna", &fakes[2..]).lock(&BTreeSet::new(), Instant::now()).await;
        assert!(matches!(stopped, Err(Stopped::Locked(_))), "{stopped:?}");
    }

    #[tokio::test]
    async fn falls_back_to_next_host() {
        let fakes = three();
        fakes[0].set_unreachable(true);
        let fleet = fleet("anna", &fakes);
        let reported = fleet.first(async |key, host| {
            if key.as_str() == "b" {
                // Simulate a host that hangs.
                std::future::pending::<()>().await;
            }
            Ok(host.name().to_string())
        });
        assert_eq!(reported.await.unwrap(), "c");
        let refused = fleet.first(async |_, host| {
            let (host, call) = (host.name().clone(), "report".to_owned());
            Err::<(), _>(HostError::Failed { host, call, reason: "no".to_owned() })
        });
        let why = refused.await.unwrap_err();
        let why: Vec<_> = why.values().map(ToString::to_string).collect();
        assert_eq!(why.len(), 3);
        assert_eq!(why[1..], ["b: cannot report: no", "c: cannot report: no"]);
    }

    #[test]
    fn reports_most_severe_failure() {
        let host = || "b".parse().unwrap();
        let cause = || -> Cause { "x".into() };
        let errors = [
            HostError::Unreachable { host: host(), source: cause() },
            HostError::Interrupted { host: host(), call: "y".to_owned(), source: cause() },
            HostError::Failed { host: host(), call: "y".to_owned(), reason: "z".to_owned() },
        ];
        let keys = ["a", "b", "c"].map(FleetKey::from);
        let answers: Answers<()> = keys.into_iter().zip(errors.into_iter().map(Err)).collect();
        assert!(matches!(most_severe(answers), Err(HostError::Interrupted { .. })));
    }
}
