//! The facts about the process of a service, and their comparison with a [`Launch`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Launch, Launches};
use crate::name::List;

/// The settings of a drop-in that can change or remove a variable of its unit.
const ENVIRONMENT_SETTINGS: [&str; 3] = ["Environment", "EnvironmentFile", "UnsetEnvironment"];

/// The main process of a service, with the present state of its files.
#[derive(Clone, Debug, Default)]
pub struct Process {
    /// An identifier that no other process of the host ever has. Empty if no process runs.
    pub id: String,
    /// The arguments after the program. Empty if they are unknown, and then so is `environment`.
    pub arguments: Vec<String>,
    /// The digest of each variable.
    pub environment: BTreeMap<String, String>,
    /// The files that exist, by path.
    pub files: BTreeMap<String, FileFacts>,
    /// The drop-ins of the unit.
    pub drop_ins: Vec<DropIn>,
}

/// The state of a file that a process reads when it starts.
#[derive(Clone, Debug)]
pub struct FileFacts {
    /// The digest of the content.
    pub digest: String,
    /// True if the file was written after the process started.
    pub is_newer: bool,
}

/// A file that overrides settings of a unit.
#[derive(Clone, Debug)]
pub struct DropIn {
    /// The path of the file.
    pub path: String,
    /// The names of its settings.
    pub settings: Vec<String>,
}

/// The flags, variables or files in which a process differs from its launch. It has their names, and never a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deviation(pub BTreeSet<String>);

impl Deviation {
    /// Completes a sentence about the service.
    pub const HEADLINE: &'static str = "runs with settings that the provider has not given it";

    /// Describes the deviation of a unit as a line of `drift`.
    pub fn finding(&self, unit: &str) -> String {
        format!("{unit} {} ({self})", Self::HEADLINE)
    }
}

impl fmt::Display for Deviation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("it may have read a file that was edited");
        }
        write!(f, "a restart resets {}", List(&Vec::from_iter(&self.0)))
    }
}

impl Process {
    /// Returns true if the service has a process.
    pub fn runs(&self) -> bool {
        !self.id.is_empty()
    }

    /// Returns true if the file exists, and was written after the process started.
    pub fn is_older_than(&self, path: &str) -> bool {
        self.files.get(path).is_some_and(|it| it.is_newer)
    }

    fn has_file(&self, path: &str, digest: &str) -> bool {
        self.files.get(path).is_some_and(|it| it.digest == digest)
    }

    pub(super) fn has_files(&self, files: &BTreeMap<String, String>) -> bool {
        files.iter().all(|(path, digest)| self.has_file(path, digest))
    }

    /// Lists the files that may have had another content when the process started.
    pub(super) fn suspect_files(&self, files: &BTreeMap<String, String>) -> BTreeSet<String> {
        let suspects = files
            .iter()
            .filter(|(path, digest)| !self.has_file(path, digest) || self.is_older_than(path));
        suspects.map(|(path, _)| path.clone()).collect()
    }

    /// Names the flags that only the process or only the launch has.
    pub(super) fn other_flags<S>(&self, launch: &Launch<S>) -> BTreeSet<String> {
        if self.arguments.is_empty() || launch.arguments.is_empty() {
            return BTreeSet::new();
        }
        // The words before the first flag belong to a launcher, such as `env`.
        let words = |arguments: &[String]| -> BTreeSet<String> {
            arguments.iter().skip_while(|it| !it.starts_with('-')).cloned().collect()
        };
        let name = |word: &String| match word.split('=').next() {
            Some(flag) if flag.starts_with('-') => flag.to_owned(),
            _ => "an argument".to_owned(),
        };
        words(&self.arguments).symmetric_difference(&words(&launch.arguments)).map(name).collect()
    }

    /// Names the variables of the launch that the process lacks, or has with another value.
    pub(super) fn other_variables<S>(&self, launch: &Launch<S>) -> BTreeSet<String> {
        let is_known = !self.arguments.is_empty();
        let others = launch
            .environment
            .iter()
            .filter(|(name, digest)| is_known && self.environment.get(*name) != Some(digest));
        others.map(|(name, _)| name.clone()).collect()
    }

    /// Names the variables that the process has beyond those of its launch. Returns `None` if it does not run that launch's command.
    pub(super) fn inherited_variables<S>(&self, launch: &Launch<S>) -> Option<BTreeSet<String>> {
        let has_command = !self.arguments.is_empty() && self.other_flags(launch).is_empty();
        has_command.then(|| self.added_variables(launch))
    }

    fn added_variables<S>(&self, launch: &Launch<S>) -> BTreeSet<String> {
        let names = self.environment.keys();
        names.filter(|name| !launch.environment.contains_key(*name)).cloned().collect()
    }

    /// Names what a process may have got from edited files: its other flags and variables, or else the files.
    pub(super) fn describe_edit<S>(&self, record: &Launches<S>) -> Deviation {
        let written = &record.written;
        let mut names = self.other_flags(written);
        names.extend(self.other_variables(written));
        if let Some(inherited) = &record.inherited {
            names.extend(&self.added_variables(written) - inherited);
        }
        if names.is_empty() {
            let files = self.suspect_files(&written.files).into_iter();
            names.extend(files.map(|path| format!("what it has read from {path}")));
        }
        Deviation(names)
    }

    pub(super) fn command_drop_in(&self) -> Option<&str> {
        self.last_drop_in_with(&["ExecStart"])
    }

    pub(super) fn environment_drop_in(&self) -> Option<&str> {
        self.last_drop_in_with(&ENVIRONMENT_SETTINGS)
    }

    fn last_drop_in_with(&self, names: &[&str]) -> Option<&str> {
        let has_one = |it: &&DropIn| it.settings.iter().any(|name| names.contains(&name.as_str()));
        Some(&self.drop_ins.iter().rfind(has_one)?.path)
    }
}
