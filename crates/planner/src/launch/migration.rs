//! The migration of a service without a record. Releases up to febfdc63 stored only a digest of their own rendering.

use super::{KnownProcess, Launch, Launched, Launches};

/// The flags in which a process of those releases may differ from the launch of its settings.
const CHANGED_FLAGS: [&str; 1] = ["--etcd-servers="];

/// The argument that those releases gave every API server, unless the user had set that flag.
pub const DROPPED_ARGUMENT: &str = "--service-account-extend-token-expiration=false";

impl<S: Clone> Launched<S> {
    /// Assumes that a service without a record has the settings of `launch`. The caller has found them in the files or in the record of
    /// the resource. The command and the variables of the process are then compared as usual.
    ///
    /// The assumption is doubtful if the caller says so, or if a file was written after the process started. The unit is exempt from
    /// that, because the process itself shows its command.
    pub fn adopt(&mut self, mut launch: Launch<S>, is_doubtful: bool) {
        if self.record.is_some() {
            return;
        }
        let process = &self.process;
        for flag in CHANGED_FLAGS {
            let actual = process.arguments.iter().find(|it| it.starts_with(flag));
            let assumed = launch.arguments.iter_mut().find(|it| it.starts_with(flag));
            if let Some((assumed, actual)) = assumed.zip(actual) {
                assumed.clone_from(actual);
            }
        }
        launch
            .arguments
            .extend(process.arguments.iter().find(|it| *it == DROPPED_ARGUMENT).cloned());
        let mut settings_files = launch.files.keys().filter(|path| !path.ends_with(".service"));
        let is_doubtful = is_doubtful || settings_files.any(|path| process.is_older_than(path));
        let known =
            KnownProcess { id: process.id.clone(), launch: Some(launch.clone()), is_doubtful };
        self.record = Some(Launches { written: launch, known: Some(known), inherited: None });
    }
}
