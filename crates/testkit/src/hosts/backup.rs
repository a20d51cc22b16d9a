//! Requested snapshots, restore drills and downloads of other tools' objects. The fake host stores no snapshot, and every drill passes.

use agent_api::{BackUpReply, BackUpRequest, FetchBackupReply};
use formats::backup::{Activity, Settings, activity_path};
use tonic::{Response, Status};

use super::change::Calls;
use super::files::text;
use super::restore::STORE;
use super::state::State;

impl Calls {
    /// Handles a `BackUp` call.
    pub(super) async fn take_snapshot(
        &self,
        request: BackUpRequest,
    ) -> Result<Response<BackUpReply>, Status> {
        let BackUpRequest { claim, settings, drill, upgraded_from, .. } = request;
        let path = text(&settings);
        let suffix = match upgraded_from {
            0 if drill => " and drill it".to_owned(),
            0 => String::new(),
            minor => format!(" before leaving 1.{minor}"),
        };
        let line = format!("take a snapshot with {path}{suffix}");
        self.change(claim, line, |state| {
            if drill {
                state.pass_drill(&path).ok_or_else(|| {
                    Status::failed_precondition(format!("{path} configures no restore drills"))
                })?;
            }
            Ok(BackUpReply::default())
        })
        .await
    }
}

impl State {
    /// Copies another tool's object from the object store to the file `snapshot` in `directory`.
    pub(super) fn fetch_foreign(
        &mut self,
        name: &str,
        directory: &str,
    ) -> Result<FetchBackupReply, Status> {
        let content = self.files.get(&format!("{STORE}/{name}")).map(|it| it.content.clone());
        let content = content
            .ok_or_else(|| Status::failed_precondition(format!("{name} is not in the store")))?;
        let changed = self.put(format!("{directory}/snapshot"), &content, 0o600);
        Ok(FetchBackupReply { changed, ..FetchBackupReply::default() })
    }

    /// Writes an activity file without failures. Returns `None` if the settings file at `path` configures no drills.
    fn pass_drill(&mut self, path: &str) -> Option<()> {
        let (settings, _) = Settings::parse(&self.files.get(path)?.content).ok()?;
        settings.drill.as_ref()?;
        let path = activity_path(&settings.cluster.name, &settings.name);
        let activity =
            Activity { cluster_resource: settings.cluster.resource, ..Activity::default() };
        self.put(path, &serde_json::to_vec(&activity).ok()?, 0o600);
        Some(())
    }
}
