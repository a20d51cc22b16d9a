//! The settings with which the process of a service really runs (ADR 0039).
//!
//! Before the provider writes the files of a service, it records a [`Launch`] on the host: the settings that need a restart, and the
//! command, variables and files that result from them. A restart is due if the settings of the running process are not the desired ones,
//! or if the process has a [`Deviation`] from its launch. A provider that renders the same settings differently causes neither.

mod migration;
mod process;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha256::{Sha256, hex};

pub use self::migration::DROPPED_ARGUMENT;
pub use self::process::{Deviation, DropIn, FileFacts, Process};

/// Returns the digest that stands for a secret or a large text in a record.
pub fn digest(content: impl AsRef<[u8]>) -> String {
    hex(&Sha256::digest(content))
}

/// Replaces the values of variables, which may be secret, with their digests.
pub fn digests<N: ToString, V: AsRef<[u8]>>(
    values: impl IntoIterator<Item = (N, V)>,
) -> BTreeMap<String, String> {
    values.into_iter().map(|(name, value)| (name.to_string(), digest(value))).collect()
}

/// The settings of a service, and what they were rendered into. This is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch<S> {
    /// The settings that take effect only at a start.
    pub settings: S,
    /// The arguments after the program. Empty for a program that overwrites its own command line.
    pub arguments: Vec<String>,
    /// The digest of each variable that the provider sets.
    pub environment: BTreeMap<String, String>,
    /// The digest of the unit, and of each file that the process reads when it starts.
    pub files: BTreeMap<String, String>,
}

/// The record of a service on its host. This is a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launches<S> {
    /// The launch whose files the provider has written last. Any later process has it, unless those files were edited.
    written: Launch<S>,
    /// The process that the provider has started last, or has found running when it wrote the files.
    known: Option<KnownProcess<S>>,
    /// The further variables of the last unedited process, such as those of systemd. A restart would not remove them.
    inherited: Option<BTreeSet<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KnownProcess<S> {
    id: String,
    /// `None` if the process may have read edited files.
    launch: Option<Launch<S>>,
    /// True if the launch is only assumed.
    is_doubtful: bool,
}

impl<S> Launches<S> {
    /// Lists the files whose facts a [`Process`] needs.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.written.files.keys().map(String::as_str)
    }

    /// Changes a setting that has taken effect without new files or without a restart.
    pub fn amend(&mut self, change: impl Fn(&mut S)) {
        change(&mut self.written.settings);
        if let Some(launch) = self.known.as_mut().and_then(|it| it.launch.as_mut()) {
            change(&mut launch.settings);
        }
    }
}

/// A service as it was observed: its record and its process.
#[derive(Clone, Debug)]
pub struct Launched<S> {
    record: Option<Launches<S>>,
    /// False if the host has no record, even if the migration has supplied one.
    is_stored: bool,
    process: Process,
}

impl<S: Clone> Launched<S> {
    /// Combines the record on a host with the facts about the process.
    pub fn new(record: Option<Launches<S>>, process: Process) -> Self {
        Self { is_stored: record.is_some(), record, process }
    }

    /// Returns the facts about the process.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// Returns the record, which may be one that the migration has supplied.
    pub fn record(&self) -> Option<&Launches<S>> {
        self.record.as_ref()
    }

    /// Returns true if the host has a record of the service.
    pub fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Returns the settings of the running process, or of the next one if none runs. They hold only if there is no
    /// [deviation](Self::deviation).
    pub fn settings(&self) -> Option<&S> {
        Some(&self.launch().or(self.written())?.settings)
    }

    /// Returns the settings in the files on the host. Returns `None` if the files are not those that the provider has recorded.
    pub fn settings_on_disk(&self) -> Option<&S> {
        let written = self.stored()?;
        self.process.has_files(&written.files).then_some(&written.settings)
    }

    /// Returns true if each file is one that the provider has written, for the running process or for the next one.
    pub fn has_only_own_files(&self) -> bool {
        let Some(written) = self.stored() else { return false };
        let has_file_of = |path: &String, launch: &Launch<S>| {
            self.process.files.get(path).map(|it| &it.digest) == launch.files.get(path)
        };
        written.files.keys().all(|path| {
            has_file_of(path, written) || self.launch().is_some_and(|it| has_file_of(path, it))
        })
    }

    /// Returns the differences between the process and its launch that a restart removes.
    pub fn deviation(&self) -> Option<Deviation> {
        if !self.process.runs() || self.process.command_drop_in().is_some() {
            return None;
        }
        let Some(launch) = self.launch() else {
            return Some(self.process.describe_edit(self.record.as_ref()?));
        };
        let mut names = self.process.other_flags(launch);
        if self.process.environment_drop_in().is_none() {
            names.extend(self.process.other_variables(launch));
        }
        (!names.is_empty()).then_some(Deviation(names))
    }

    /// Returns the path of a drop-in that replaces the command of the service, or a variable that the provider sets.
    pub fn overriding_drop_in(&self) -> Option<&str> {
        let lacks_variable = |launch| !self.process.other_variables(launch).is_empty();
        let of_variable = self.process.environment_drop_in();
        self.process
            .command_drop_in()
            .or(of_variable.filter(|_| self.launch().is_some_and(lacks_variable)))
    }

    /// Returns true if the launch of the running process is only assumed.
    pub fn is_doubtful(&self) -> bool {
        self.known().is_some_and(|it| it.is_doubtful)
    }

    /// Returns the record to store before the files of `next` are written. The new files hide what the running process has read, so
    /// the record keeps that.
    pub fn before_write(&self, next: Launch<S>) -> Launches<S> {
        let known = self.process.runs().then(|| KnownProcess {
            id: self.process.id.clone(),
            launch: self.launch().cloned(),
            is_doubtful: self.is_doubtful(),
        });
        Launches { written: next, known, inherited: self.inherited(self.launch()) }
    }

    /// Returns the record to store after the provider has started the service. A later edit of its files then needs no restart. Returns
    /// `None` if there is no new process, or if it has read edited files.
    pub fn after_start(&self) -> Option<Launches<S>> {
        let written = self.written().filter(|it| self.process.has_files(&it.files))?;
        let is_new = self.process.runs() && self.known().is_none();
        let id = self.process.id.clone();
        let known = KnownProcess { id, launch: Some(written.clone()), is_doubtful: false };
        let inherited = self.inherited(Some(written));
        is_new.then(|| Launches { written: written.clone(), known: Some(known), inherited })
    }

    /// Stops vouching for the running process, so that it restarts.
    pub fn distrust(&mut self) {
        if let Some(record) = &mut self.record {
            let id = self.process.id.clone();
            record.known = Some(KnownProcess { id, launch: None, is_doubtful: false });
        }
    }

    fn inherited(&self, launch: Option<&Launch<S>>) -> Option<BTreeSet<String>> {
        let found = launch.and_then(|it| self.process.inherited_variables(it));
        found.or_else(|| self.record.as_ref()?.inherited.clone())
    }

    fn written(&self) -> Option<&Launch<S>> {
        Some(&self.record.as_ref()?.written)
    }

    /// Returns the written launch, unless only the migration has supplied it.
    fn stored(&self) -> Option<&Launch<S>> {
        if self.is_stored { self.written() } else { None }
    }

    fn known(&self) -> Option<&KnownProcess<S>> {
        let known = self.record.as_ref()?.known.as_ref()?;
        (self.process.runs() && known.id == self.process.id).then_some(known)
    }

    /// Returns the launch from which the process has started, or `None` if it may have read edited files.
    fn launch(&self) -> Option<&Launch<S>> {
        if let Some(known) = self.known() {
            return known.launch.as_ref();
        }
        let written = self.written()?;
        let is_unedited = self.process.suspect_files(&written.files).is_empty();
        (is_unedited || !self.process.runs()).then_some(written)
    }
}
