//! Random sequences with a poisoned setting, which leaves a service ready but useless.
//!
//! Each sequence edits one layer. It combines the poison with valid settings, joins, removals, dead hosts and killed applies, and ends
//! with a revert. The [judge](judge) has two rules. `SEEDS=3,10-19` in the environment selects sequences, and `CHANGES=1` prints what they
//! change on the hosts.

mod judge;
mod layers;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use planner::control_plane::Postponed;
use testkit::Rng;
use testkit::sequences::selected_seeds;
use tokio::runtime::{Builder, Runtime};

use self::judge::{Watch, after_revert, reachable};
use self::layers::{Balancer, ControlPlane, Etcd, Layer, Service};
use super::switch_off;
use crate::tests::fake_engine::Terraform;

const MACHINES: usize = 8;

/// The number of applies before the revert.
const ROUNDS: usize = 3;

/// The time between two checks of the first rule. A poisoned host has its setting for at least 10 s.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

mod ci {
    use super::*;

    #[test]
    fn passes_fixed_seeds() {
        run(0..6);
    }
}

mod soak {
    use super::*;

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "takes minutes to hours")]
    fn passes_even_seeds_below_1000() {
        run((0..1000).step_by(2)).assert_is_varied();
    }

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "takes minutes to hours")]
    fn passes_odd_seeds_below_1000() {
        run((1..1000).step_by(2)).assert_is_varied();
    }
}

fn address(machine: usize) -> String {
    format!("192.0.2.{}", 20 + machine)
}

fn name(machine: usize) -> String {
    format!("h{machine}")
}

#[derive(Clone, Debug, Default)]
struct Config {
    hosts: BTreeSet<usize>,
    lost: BTreeSet<usize>,
    /// The number of changes of a harmless setting.
    valid_edits: usize,
    is_poisoned: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Succeeded,
    Postponed,
    Undone,
    FailedOtherwise,
    Killed,
    FellSilent,
    RevertRepaired,
}

/// The number of times that each kind of event has happened.
#[derive(Debug, Default)]
struct Counts(BTreeMap<Event, usize>);

impl Counts {
    fn add(&mut self, event: Event) {
        *self.0.entry(event).or_default() += 1;
    }

    /// Asserts that every kind of event is common. A provider that changed nothing would break no rule either.
    #[track_caller]
    fn assert_is_varied(&self) {
        assert!(self.0.len() == 7 && self.0.values().all(|count| 10 <= *count), "{self:?}");
    }
}

/// The created layers with which the sequences begin, by their number of hosts.
struct Created<L>(BTreeMap<usize, (Arc<L>, Terraform)>);

fn run(seeds: impl IntoIterator<Item = u64>) -> Counts {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let _clock = runtime.enter();
    let mut etcd = Created::<Etcd>(BTreeMap::new());
    let mut control_plane = Created::<ControlPlane>(BTreeMap::new());
    let mut balancer = Created::<Balancer>(BTreeMap::new());
    let (mut counts, mut failed) = (Counts::default(), Vec::new());
    for seed in selected_seeds().unwrap_or_else(|| seeds.into_iter().collect()) {
        let has_passed = match seed % 3 {
            0 => control_plane.run(&runtime, seed, &mut counts),
            1 => etcd.run(&runtime, seed, &mut counts),
            _ => balancer.run(&runtime, seed, &mut counts),
        };
        failed.extend((!has_passed).then_some(seed));
    }
    eprintln!("{counts:?}");
    assert!(failed.is_empty(), "these seeds failed, as shown above: {failed:?}");
    counts
}

impl<L: Layer> Created<L> {
    /// Runs one sequence, and returns true if it has passed.
    fn run(&mut self, runtime: &Runtime, seed: u64, counts: &mut Counts) -> bool {
        // Small seeds would begin with small numbers.
        let mut rng = Rng((seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let size = if L::HAS_QUORUM { 3 } else { 2 + rng.below(2) };
        let config = Config { hosts: (1..=size).collect(), ..Config::default() };
        let (layer, terraform) = self.0.entry(size).or_insert_with(|| {
            let (layer, mut terraform) = L::create();
            runtime.block_on(terraform.apply(&layer, Some(&L::arguments(&config)))).unwrap();
            (layer, terraform)
        });
        let mut sequence = Sequence {
            runtime,
            layer: layer.copy(),
            terraform: terraform.clone(),
            established: config.hosts.clone(),
            config,
            next_machine: size + 1,
            dead: None,
            rng,
            log: vec![format!("{size} hosts of {}", std::any::type_name::<L>())],
        };
        let result = catch_unwind(AssertUnwindSafe(|| sequence.perform(counts)));
        let result = result.unwrap_or_else(|_| Err("a panic, shown above".to_owned()));
        if result.is_err() || shows_changes() {
            eprintln!("seed {seed}: {result:?}\n  {}", sequence.log.join("\n  "));
        }
        result.is_ok()
    }
}

fn shows_changes() -> bool {
    std::env::var_os("CHANGES").is_some()
}

struct Sequence<'a, L> {
    runtime: &'a Runtime,
    layer: Arc<L>,
    terraform: Terraform,
    config: Config,
    /// The hosts of the last successful apply. Only these die or are removed.
    established: BTreeSet<usize>,
    next_machine: usize,
    /// The configured host that is unreachable.
    dead: Option<usize>,
    rng: Rng,
    log: Vec<String>,
}

impl<L: Layer> Sequence<'_, L> {
    fn perform(&mut self, counts: &mut Counts) -> Result<(), String> {
        if self.rng.one_in(3) {
            // The new hosts then pass their trials, and the postponed restarts show the poison.
            self.layer.make_immune(&(self.next_machine..=MACHINES).collect::<Vec<_>>());
            self.log.push("new hosts are immune".to_owned());
        }
        for round in 0..ROUNDS {
            self.suffer_mishap();
            if round == 0 || self.rng.one_in(2) {
                self.edit();
            }
            let kill = self.rng.one_in(3).then(|| self.rng.below(60));
            let may_silence = self.rng.one_in(4);
            self.apply(kill, may_silence, counts)?;
        }
        self.revert(counts)
    }

    fn suffer_mishap(&mut self) {
        if !self.rng.one_in(4) {
            return;
        }
        if let Some(machine) = self.dead.take() {
            self.layer.machine(machine).set_unreachable(false);
            self.log.push(format!("{} returns", name(machine)));
        } else if let Some(machine) = self.any_established().filter(|_| self.may_lose_host()) {
            self.layer.machine(machine).set_unreachable(true);
            self.dead = Some(machine);
            self.log.push(format!("{} dies", name(machine)));
        }
    }

    /// Returns true if the layer survives the death of an established host, and keeps another one.
    fn may_lose_host(&self) -> bool {
        let survivors = (&self.established & &self.config.hosts).len();
        self.dead.is_none() && survivors >= if L::HAS_QUORUM { 3 } else { 2 }
    }

    fn any_established(&mut self) -> Option<usize> {
        let hosts = Vec::from_iter(&self.established & &self.config.hosts);
        (!hosts.is_empty()).then(|| hosts[self.rng.below(hosts.len())])
    }

    fn edit(&mut self) {
        self.config.is_poisoned = !self.rng.one_in(4);
        self.config.valid_edits += usize::from(self.rng.one_in(3));
        match self.rng.below(8) {
            0 | 1 => self.add_host(),
            2 | 3 => {
                self.remove_host();
                self.add_host();
            }
            4 => self.remove_host(),
            5 => {
                self.remove_host();
                self.remove_host();
            }
            _ => {}
        }
    }

    fn add_host(&mut self) {
        if self.next_machine <= MACHINES && self.config.hosts.len() < 5 {
            self.config.hosts.insert(self.next_machine);
            self.next_machine += 1;
        }
    }

    /// Removes the dead host, or else an established one. One of those stays.
    fn remove_host(&mut self) {
        if let Some(machine) = self.dead.take() {
            self.config.hosts.remove(&machine);
            self.config.lost.insert(machine);
            switch_off(self.layer.machine(machine));
        } else if 2 <= (&self.established & &self.config.hosts).len()
            && let Some(machine) = self.any_established()
        {
            self.config.hosts.remove(&machine);
        }
    }

    fn revert(&mut self, counts: &mut Counts) -> Result<(), String> {
        self.config.is_poisoned = false;
        if L::HAS_QUORUM && self.dead.is_some() {
            self.remove_host();
        }
        let poisoned = reachable(&*self.layer, Service::Poisoned);
        let ran = &poisoned | &reachable(&*self.layer, Service::Working);
        self.apply(None, false, counts)?;
        after_revert(&*self.layer, &self.config.hosts, &ran)?;
        if !poisoned.is_empty() {
            counts.add(Event::RevertRepaired);
        }
        Ok(())
    }

    /// Runs `terraform apply` under the first rule. The provider is killed after `kill` changes. With `may_silence`, an established host
    /// stops answering when it has the poison.
    fn apply(
        &mut self,
        kill: Option<usize>,
        may_silence: bool,
        counts: &mut Counts,
    ) -> Result<(), String> {
        self.log.push(format!("apply {:?}", self.config));
        let (layer, arguments) = (Arc::clone(&self.layer), L::arguments(&self.config));
        let earlier_changes = layer.history().len();
        let killed = layer.interrupt_after(kill.unwrap_or(usize::MAX / 2));
        let mut watch = Watch::begin(&*layer, &self.config.hosts);
        let mut endangered = BTreeSet::new();
        if may_silence && self.may_lose_host() {
            endangered = &self.established & &self.config.hosts;
        }
        let (mut terraform, mut victim) = (self.terraform.clone(), None);
        let ended = self.runtime.block_on(async {
            let mut apply =
                Box::pin(killed.run_until_cancelled(terraform.apply(&layer, Some(&arguments))));
            loop {
                let ended = tokio::time::timeout(WATCH_INTERVAL, &mut apply).await;
                if let Some(machine) =
                    (&reachable(&*layer, Service::Poisoned) & &endangered).first()
                {
                    layer.machine(*machine).set_unreachable(true);
                    victim = Some(*machine);
                    endangered.clear();
                }
                watch.check(&*layer)?;
                if let Ok(ended) = ended {
                    return Ok::<_, String>(ended);
                }
            }
        });
        if shows_changes() {
            self.log
                .extend(layer.history()[earlier_changes..].iter().map(|it| format!("      {it}")));
        }
        if let Some(machine) = victim {
            self.dead = victim;
            self.log.push(format!("    {} has fallen silent", name(machine)));
            counts.add(Event::FellSilent);
        }
        let Some(outcome) = ended?.filter(|_| !killed.is_cancelled()) else {
            self.log.push(format!("    killed after {} changes", kill.unwrap_or_default()));
            counts.add(Event::Killed);
            return Ok(());
        };
        self.log.push(format!("    {outcome:?}"));
        self.terraform = terraform;
        counts.add(match outcome {
            Ok(()) if self.terraform.warnings.contains(Postponed::TITLE) => Event::Postponed,
            Ok(()) => {
                self.established.clone_from(&self.config.hosts);
                Event::Succeeded
            }
            Err(error) if error.contains("timed out waiting") => return Err(error),
            Err(error) if error.contains("was undone") => Event::Undone,
            Err(_) => Event::FailedOtherwise,
        });
        Ok(())
    }
}
