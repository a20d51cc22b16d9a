//! An operation on hosts in memory, and everything that may happen to it: whatever change fails, and however, the next run
//! comes to the same end, nothing is tainted, and nothing that was not asked for leaves.
//!
//! The provider is killed before each change, which is after the one before it too: the next run continues from a copy of
//! everything as it was at that moment. In most of those runs one of the first changes fails as well. And each change
//! fails once in a run that no test kills. A change fails in three ways, in turn: the connection is lost before it, or
//! after it, or it is refused.
//!
//! Where one run leaves everything as another has left it, the next comes to the same end: that is tried once.
//!
//! That takes minutes. So only some of the changes are tried at each run of the tests, and all with `SWEEP=every`. Which
//! failure comes first is another one in each scenario. Operations that begin alike share a test, which makes that once.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use serde_json::Value as Json;
use sha256::Sha256;
use testkit::hosts::{Failure, FakeHost};

use super::{SimulatedHosts, Terraform, same_end, some, without_chance};
use crate::actions::machines::{Checkpoint, Machines, SimulatedPrograms};

/// A test for each group of operations.
macro_rules! scenarios {
    ($( $group:ident { $( $name:ident = $scenario:expr; )* } )*) => { $(
        #[tokio::test(start_paused = true)]
        async fn $group() {
            let all = vec![$( (stringify!($name), $scenario) ),*];
            $crate::resources::fake_engine::inject_faults(all).await;
        }
    )* };
}
pub(in crate::resources) use scenarios;

/// How many kills and failures are tried in a scenario.
const KILLS: usize = 2;
const FAILURES: usize = 1;

/// Who is in a scenario.
pub(in crate::resources) struct Fixture<P> {
    /// With nothing in its state.
    pub(in crate::resources) engine: fn() -> Terraform,
    /// Hosts as they are before anything was applied.
    pub(in crate::resources) machines: fn() -> Arc<Machines<P>>,
    /// `ha_etcd_cluster`
    pub(in crate::resources) resource: &'static str,
    /// By which it is imported.
    pub(in crate::resources) id: &'static str,
    /// A line of what is on a host, as far as it is the same in each run.
    pub(in crate::resources) plain: fn(&str) -> String,
    /// What there is next to what is on hosts, in words.
    pub(in crate::resources) outside_hosts: fn(&Machines<P>) -> Vec<String>,
    /// Whether something that must never happen may happen at the end of it all.
    pub(in crate::resources) may_end_so: fn(&str) -> bool,
}

/// What happens in the end, and to what.
pub(in crate::resources) struct Scenario<P: 'static> {
    pub(in crate::resources) fixture: &'static Fixture<P>,
    /// Specs that were fulfilled before.
    pub(in crate::resources) before: Vec<Json>,
    /// What happened to the hosts since then, behind the back of the provider.
    pub(in crate::resources) event: fn(&Machines<P>),
    /// The state was lost since then, and was brought back by one of the hosts.
    pub(in crate::resources) is_imported: bool,
    /// None: the end of it.
    pub(in crate::resources) last: Option<Json>,
}

/// What operations begin with, by the specs that were fulfilled before.
type Beginnings<P> = BTreeMap<String, (Checkpoint<P>, Terraform)>;

/// Injects faults into each of these operations. One that fails leaves the others their turn.
pub(in crate::resources) async fn inject_faults<P: SimulatedPrograms>(
    scenarios: Vec<(&'static str, Scenario<P>)>,
) {
    let (mut beginnings, mut failed) = (Beginnings::new(), Vec::new());
    for (offset, (name, scenario)) in scenarios.into_iter().enumerate() {
        let done = AssertUnwindSafe(scenario.inject_faults(offset, &mut beginnings)).catch_unwind();
        if Box::pin(done).await.is_err() {
            failed.push(name);
        }
    }
    assert_eq!(failed, [""; 0], "the reasons are above, in this order");
}

impl<P: SimulatedPrograms> SimulatedHosts for Machines<P> {
    fn fakes(&self) -> HashMap<String, FakeHost> {
        Self::fakes(self)
    }
}

impl<P: SimulatedPrograms> Scenario<P> {
    pub(in crate::resources) fn new(
        fixture: &'static Fixture<P>,
        before: &[Json],
        last: Json,
    ) -> Self {
        let (before, last) = (before.to_vec(), Some(last));
        Self { fixture, before, event: |_| (), is_imported: false, last }
    }

    async fn begin(&self, beginnings: &mut Beginnings<P>) -> (Checkpoint<P>, Terraform) {
        let before = format!("{:?}", self.before);
        let (start, mut terraform) = if let Some(it) = beginnings.get(&before) {
            it.clone()
        } else {
            let made = self.fulfil_before().await;
            beginnings.insert(before, made.clone());
            made
        };
        let machines = start.resume();
        (self.event)(&machines);
        machines.forgive();
        if self.is_imported {
            terraform = (self.fixture.engine)();
            terraform.import(&machines, self.fixture.id).await.unwrap();
        }
        (machines.checkpoints().remove(0), terraform)
    }

    async fn fulfil_before(&self) -> (Checkpoint<P>, Terraform) {
        let (machines, mut terraform) = ((self.fixture.machines)(), (self.fixture.engine)());
        for spec in &self.before {
            let done = terraform.apply(&machines, Some(spec)).await;
            done.unwrap_or_else(|why| panic!("before: {why}\n{}", history(&machines)));
        }
        assert_eq!(machines.violations(), [""; 0]);
        (machines.checkpoints().remove(0), terraform)
    }

    async fn inject_faults(self, offset: usize, beginnings: &mut Beginnings<P>) {
        let (start, terraform) = self.begin(beginnings).await;
        let (machines, mut engine) = (start.resume(), terraform.clone());
        machines.keep_checkpoints();
        let done = engine.apply(&machines, self.last.as_ref()).await;
        done.unwrap_or_else(|why| panic!("undisturbed: {why}\n{}", history(&machines)));
        let mut checkpoints = machines.checkpoints();
        let expected = self.end("undisturbed", &machines, &mut engine).await;
        let mut seen = BTreeSet::new();

        let mut before = None;
        checkpoints.retain(|it| {
            let picture = it.picture();
            before.replace(picture) != Some(picture)
        });
        for (number, checkpoint) in (offset..).zip(some(&checkpoints, KILLS)) {
            let mut reported = format!("killed before {:?}", checkpoint.next);
            let (machines, mut engine) = (checkpoint.resume(), terraform.clone());
            if let Some(failure) = failure(number) {
                machines.fails_after(number % 3, failure.clone());
                let done = engine
                    .resume(&machines, self.last.as_ref(), (self.fixture.resource, self.fixture.id))
                    .await;
                reported =
                    format!("{reported}, then {failure:?} at change {}, then {done:?}", number % 3);
            }
            if self.is_new(&reported, &mut seen, &machines, &engine) {
                self.again(&reported, &machines, &mut engine, &expected).await;
            }
        }
        let changes: Vec<_> = (0..machines.changes().len()).collect();
        for (number, change) in (offset..).zip(some(&changes, FAILURES)) {
            let Some(failure) = failure(1 + number % 3) else { continue };
            let (machines, mut engine) = (start.resume(), terraform.clone());
            machines.fails_after(*change, failure.clone());
            let done = engine
                .resume(&machines, self.last.as_ref(), (self.fixture.resource, self.fixture.id))
                .await;
            let what = machines.changes().get(*change).cloned();
            let reported = format!("{failure:?} at {what:?}, then {done:?}");
            if self.is_new(&reported, &mut seen, &machines, &engine) {
                self.again(&reported, &machines, &mut engine, &expected).await;
            }
        }
    }

    /// Whether no run before has left everything as it is now.
    fn is_new(
        &self,
        reported: &str,
        seen: &mut BTreeSet<[u8; 32]>,
        machines: &Machines<P>,
        engine: &Terraform,
    ) -> bool {
        self.breaks_nothing(reported, machines);
        machines
            .picture()
            .is_none_or(|it| seen.insert(Sha256::digest(format!("{it:?} {:?}", engine.stored))))
    }

    fn breaks_nothing(&self, reported: &str, machines: &Machines<P>) {
        let mut violations = machines.violations();
        violations.retain(|it| self.last.is_some() || !(self.fixture.may_end_so)(it));
        assert_eq!(violations, [""; 0], "{reported}\n{}", history(machines));
    }

    /// The next run brings it to its end.
    async fn again(
        &self,
        reported: &str,
        machines: &Arc<Machines<P>>,
        engine: &mut Terraform,
        expected: &[String],
    ) {
        let done = engine
            .resume(machines, self.last.as_ref(), (self.fixture.resource, self.fixture.id))
            .await;
        done.unwrap_or_else(|why| panic!("{reported}, then {why}\n{}", history(machines)));
        let found = self.end(reported, machines, engine).await;
        same_end(reported, &found, expected, &history(machines));
    }

    /// All that there is, without what chance has chosen.
    async fn end(
        &self,
        reported: &str,
        machines: &Arc<Machines<P>>,
        engine: &mut Terraform,
    ) -> Vec<String> {
        self.breaks_nothing(reported, machines);
        let is_content = engine.is_content(machines, self.last.as_ref()).await;
        assert!(is_content, "{reported}: the plan is not empty\n{}", history(machines));
        let plain = |it: &str| without_chance(&(self.fixture.plain)(it));
        let on_hosts = machines.hosts.iter();
        let mut end: Vec<String> = on_hosts
            .flat_map(|(at, host)| {
                host.contents().into_iter().map(move |it| plain(&format!("{at} {it}")))
            })
            .collect();
        end.sort();
        end.dedup();
        end.extend((self.fixture.outside_hosts)(machines));
        end.extend(engine.in_words());
        end
    }
}

/// One way after the other, and then none.
fn failure(number: usize) -> Option<Failure> {
    match number % 4 {
        0 => None,
        1 => Some(Failure::LostBefore),
        2 => Some(Failure::LostAfter),
        _ => Some(Failure::Refused("no".to_owned())),
    }
}

fn history<P: SimulatedPrograms>(machines: &Machines<P>) -> String {
    let changes = machines.changes().join("\n  ");
    format!("changes:\n  {changes}\nends: {:#?}", machines.ends())
}
