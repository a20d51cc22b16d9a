//! The steps of a sequence. A step is drawn without looking at the cluster, so any subset of a sequence can be run.

use super::hand_edits::HandEdit;
use super::{Key, Resource};
use crate::Rng;

/// The cluster that a sequence begins with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) members: usize,
    pub(super) nodes: usize,
    /// etcd and the control plane share hosts.
    pub(super) is_stacked: bool,
}

/// A choice among things that exist only at run time, such as hosts or snapshots.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pick(usize);

/// An operation, and how it is applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) operation: Operation,
    pub(super) manner: Manner,
    /// An edit that comes before the operation.
    pub(super) hand_edit: Option<HandEdit>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    /// Changes the number of members or nodes.
    Scale(Resource, Pick),
    /// Moves a healthy host to another machine.
    ReplaceHost { host: Pick, keeps_key: bool },
    /// Raises a rotation number. A careless operator leaves `trust_previous_*` false.
    Rotate { key: Key, is_careless: bool },
    /// Sets `trust_previous_*` to false for one of the open rotations.
    EndRotation(Pick),
    /// Takes a snapshot, and copies it off the hosts.
    Snapshot,
    /// Restores any earlier snapshot over the current data.
    Restore(Pick),
    /// Returns to the configuration before the last edit.
    TakeBack,
    /// Loses the state. Without `imports_first` the operator applies, and imports what the errors name.
    LoseState { imports_first: bool },
    /// Loses hosts, and repairs that as the guide to disaster recovery says.
    LoseHosts { hosts: Loss, replacement: Replacement, loses_state: bool, pick: Pick },
    /// Lets Terraform replace machines in one apply. If the plan is refused, the operator takes the edit back.
    ReplaceMachines { hosts: Loss, keeps_keys: bool, source: Source, has_bundle: bool, pick: Pick },
    /// Corrupts one of three members. Unless etcd's check raises an alarm, the operator then replaces a member without knowing it.
    Corrupt { member: Pick, is_checked: bool, replaced: Option<Pick> },
    /// Takes a snapshot with a wrong clock and a later one with the right clock, and then restores `latest`.
    ClockJump,
}

/// What the operator sets in `restore` when replacing machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Nothing,
    Survivor,
    /// The newest snapshot in the directory on the hosts.
    Directory,
    Copy,
    MissingFile,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Loss {
    OneHost,
    TwoMembers,
    AllMembers,
    AllNodes,
    Everything,
}

/// The machine that takes the place of a lost one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replacement {
    Reinstalled,
    UnderSameKey,
    UnderNewKey,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Manner {
    Plain,
    Target(Resource),
    Interrupted(Interrupt, AfterInterrupt),
    /// A maintenance runs at the same time, and stops this member.
    DuringMaintenance(Pick),
}

/// An interrupt of an apply.
#[derive(Clone, Copy, Debug)]
pub struct Interrupt {
    /// The point at which it happens, from 0 (at once) to 99 (near the end of the longest applies).
    pub progress: usize,
    /// The provider is killed, and cannot save what it has reached. Otherwise the operator presses Ctrl-C.
    pub kills: bool,
}

/// The operator's reaction to an interrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterInterrupt {
    ApplyAgain,
    TakeBack,
    /// Leaves the apply unfinished, and continues with the next step.
    MoveOn,
}

/// A kind of operation, for counting. One step can count for several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Scale,
    ReplaceHost,
    Rotate(Key),
    EndRotation(Key),
    Snapshot,
    Restore,
    LoseHosts,
    LoseState,
    Recover,
    Target,
    Interrupt,
    TakeBack,
    HandEdit,
    ReplaceMachines,
    /// Machines were replaced although their loss needed a restore or a recovery.
    ReplaceMajority,
    Corrupt,
    ClockJump,
    SecondApply,
}

impl Kind {
    /// The kinds that only a system with hazards performs.
    pub const HAZARDS: [Self; 5] = [
        Self::ReplaceMachines,
        Self::ReplaceMajority,
        Self::Corrupt,
        Self::ClockJump,
        Self::SecondApply,
    ];

    /// The kinds that a system without hazards performs.
    pub const ORDINARY: [Self; 19] = [
        Self::Scale,
        Self::ReplaceHost,
        Self::Rotate(Key::EtcdCa),
        Self::Rotate(Key::Ca),
        Self::Rotate(Key::FrontProxyCa),
        Self::Rotate(Key::ServiceAccount),
        Self::Rotate(Key::Encryption),
        Self::EndRotation(Key::EtcdCa),
        Self::EndRotation(Key::Ca),
        Self::EndRotation(Key::ServiceAccount),
        Self::Snapshot,
        Self::Restore,
        Self::LoseHosts,
        Self::LoseState,
        Self::Recover,
        Self::Target,
        Self::Interrupt,
        Self::TakeBack,
        Self::HandEdit,
    ];
}

fn one_of<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len())]
}

impl Layout {
    pub(super) fn random(rng: &mut Rng, max_nodes: usize) -> Self {
        let nodes = one_of(rng, &[1, 1, 2, 2, 3]).min(max_nodes);
        Self { members: one_of(rng, &[1, 3]), nodes, is_stacked: rng.one_in(2) }
    }
}

impl Pick {
    pub(super) fn random(rng: &mut Rng) -> Self {
        Self(rng.below(60))
    }

    /// Returns one of the items, or None if there are none.
    pub(super) fn among<T>(self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items: Vec<_> = items.into_iter().collect();
        let index = self.0.checked_rem(items.len())?;
        items.into_iter().nth(index)
    }
}

impl Step {
    pub(super) fn random(rng: &mut Rng) -> Self {
        use {AfterInterrupt as After, Resource::ControlPlane, Resource::Etcd};

        let pick = Pick::random(rng);
        let operation = match rng.below(27) {
            0..2 => Operation::Scale(one_of(rng, &[Etcd, ControlPlane]), pick),
            2..4 => Operation::ReplaceHost { host: pick, keeps_key: rng.one_in(2) },
            4..12 => Operation::Rotate { key: one_of(rng, &Key::ALL), is_careless: rng.one_in(4) },
            12..18 => Operation::EndRotation(pick),
            18 => Operation::Snapshot,
            19..21 => Operation::Restore(pick),
            21..23 => Operation::TakeBack,
            23 => Operation::LoseState { imports_first: !rng.one_in(3) },
            _ => Operation::LoseHosts {
                hosts: one_of(rng, &Loss::ALL),
                replacement: one_of(rng, &Replacement::ALL),
                loses_state: rng.one_in(3),
                pick,
            },
        };
        let manner = match rng.below(8) {
            0 => Manner::Target(one_of(rng, &[Etcd, Etcd, ControlPlane])),
            1..3 => Manner::Interrupted(
                Interrupt { progress: rng.below(100), kills: rng.one_in(2) },
                one_of(rng, &[After::ApplyAgain, After::TakeBack, After::MoveOn]),
            ),
            _ => Manner::Plain,
        };
        Self { operation, manner, hand_edit: None }
    }

    /// Draws a step for a system with hazards.
    pub(super) fn hazardous(rng: &mut Rng) -> Self {
        let pick = Pick::random(rng);
        let operation = match rng.below(16) {
            0..6 => Operation::ReplaceMachines {
                hosts: one_of(rng, &Loss::ALL),
                keeps_keys: rng.one_in(2),
                source: one_of(rng, &Source::ALL),
                has_bundle: !rng.one_in(4),
                pick,
            },
            6..9 => {
                let is_checked = rng.one_in(2);
                let replaced = (!is_checked || rng.one_in(3)).then(|| Pick::random(rng));
                Operation::Corrupt { member: pick, is_checked, replaced }
            }
            9 => Operation::ClockJump,
            10 => Operation::Scale(one_of(rng, &[Resource::Etcd, Resource::ControlPlane]), pick),
            11 => Operation::Snapshot,
            12 => Operation::Restore(pick),
            13 => Operation::EndRotation(pick),
            _ => Operation::Rotate { key: one_of(rng, &Key::ALL), is_careless: false },
        };
        let manner = match operation {
            // No lock can keep Terraform from destroying a machine during a maintenance.
            Operation::Rotate { .. } | Operation::EndRotation(_) | Operation::Restore(_)
                if !rng.one_in(3) =>
            {
                Manner::DuringMaintenance(pick)
            }
            Operation::ReplaceMachines { .. } | Operation::Corrupt { .. } if rng.one_in(4) => {
                let interrupt = Interrupt { progress: rng.below(100), kills: rng.one_in(2) };
                Manner::Interrupted(interrupt, AfterInterrupt::ApplyAgain)
            }
            _ => Manner::Plain,
        };
        Self { operation, manner, hand_edit: None }
    }

    /// Lists the step in the plain manner and the step without its edit by hand, if they differ from it.
    pub(super) fn simpler(self) -> impl Iterator<Item = Self> {
        let is_plain = matches!(self.manner, Manner::Plain);
        let plain = (!is_plain).then_some(Self { manner: Manner::Plain, ..self });
        plain.into_iter().chain(self.hand_edit.map(|_| Self { hand_edit: None, ..self }))
    }
}

impl Loss {
    const ALL: [Self; 5] =
        [Self::OneHost, Self::TwoMembers, Self::AllMembers, Self::AllNodes, Self::Everything];
}

impl Replacement {
    const ALL: [Self; 3] = [Self::Reinstalled, Self::UnderSameKey, Self::UnderNewKey];
}

impl Source {
    const ALL: [Self; 6] =
        [Self::Nothing, Self::Survivor, Self::Directory, Self::Copy, Self::Copy, Self::MissingFile];
}
