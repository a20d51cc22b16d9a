//! Restore drills, which prove that etcd starts from a snapshot and has the expected data.
//!
//! `stored` finds and reads a snapshot at its destination, `scratch` is the private directory of a drill, and `etcd` restores the
//! snapshot there and starts a temporary etcd on it.

mod etcd;
mod scratch;
mod stored;

use std::time::Duration;

use formats::backup::{Manifest, UnixSeconds, drill_due};
use tokio::time::sleep;

use self::scratch::{SNAPSHOT, Scratch};
use super::member::read_cover;
use super::report::Reporter;
use super::take::{keep, request, take};
use super::upload::deliver;
use crate::error::{AgentError, chain};
use crate::host::log::log;
use crate::host::system::clock::{self, MAX_SLEEP};

/// Runs this host's scheduled drills until the service ends. Returns at once if the backup has no drills.
pub(crate) async fn on_schedule(reporter: Reporter<'_>) {
    let Reporter { root, settings, .. } = reporter;
    if let Err(error) = scratch::remove_leftover(root) {
        log(&chain(&error));
    }
    let Ok(Some(schedule)) = settings.drill_schedule() else { return };
    let mut done = reporter.activity().await.drilled_until.unwrap_or_else(clock::seconds);
    while let Some(due) = drill_due(&schedule, done, settings.member.rank) {
        if let Ok(left @ 1..) = u64::try_from(due - clock::seconds()) {
            sleep(Duration::from_secs(left).min(MAX_SLEEP)).await;
            // A clock that was ahead must not suspend the drills.
            done = done.min(clock::seconds());
            continue;
        }
        // A member that is starting or has no quorum says nothing about the snapshots, so the drill waits for it.
        let Ok((status, covered)) = read_cover(root, settings).await else {
            sleep(MAX_SLEEP).await;
            continue;
        };
        let began = clock::now();
        match Box::pin(drill_newest(reporter, &status.version, covered)).await {
            Ok(Some(manifest)) => reporter.drill_passed(&manifest, began).await,
            Ok(None) => log("skipped the restore drill, because this host finds no snapshot"),
            Err(error) => reporter.drill_failed(&chain(&error)).await,
        }
        done = clock::seconds();
        reporter.drills_handled(done).await;
    }
}

/// Takes a new snapshot, runs a drill with it, and records the result.
pub(crate) async fn requested(reporter: Reporter<'_>) -> Result<Manifest, AgentError> {
    if reporter.settings.drill.is_none() {
        return Err(etcd::not_configured());
    }
    let began = clock::now();
    match Box::pin(drill_new(reporter)).await {
        Ok(manifest) => {
            reporter.drill_passed(&manifest, began).await;
            Ok(manifest)
        }
        Err(error) => {
            let reason = chain(&error);
            reporter.drill_failed(&reason).await;
            Err(AgentError::Refused(format!("the restore drill failed: {reason}")))
        }
    }
}

/// Drills the newest snapshot at the destination. Returns the manifest of the snapshot that was restored, or `None` if there is no
/// snapshot. `version` is that of this host's member, and `covered` is the time that etcd records as covered.
async fn drill_newest(
    reporter: Reporter<'_>,
    version: &str,
    covered: Option<UnixSeconds>,
) -> Result<Option<Manifest>, AgentError> {
    let Reporter { root, settings, .. } = reporter;
    let Some(newest) = stored::newest(root, settings, covered).await? else { return Ok(None) };
    if can_restore(&newest, version) {
        drill_stored(reporter, &newest, version).await?;
        return Ok(Some(newest));
    }
    stored::verify(root, settings, &newest, None).await?;
    Box::pin(drill_new(reporter)).await.map(Some)
}

/// Returns true if a host whose member has this version can restore the stored snapshot. A host has no identity to decrypt with, and
/// only the binaries of its member.
fn can_restore(manifest: &Manifest, version: &str) -> bool {
    let is_same_minor = manifest.etcd_version.split('.').take(2).eq(version.split('.').take(2));
    is_same_minor && !manifest.is_encrypted()
}

async fn drill_stored(
    reporter: Reporter<'_>,
    manifest: &Manifest,
    version: &str,
) -> Result<(), AgentError> {
    let Reporter { root, settings, .. } = reporter;
    let scratch = Scratch::acquire(root).await?;
    // The snapshot and the restored data directory exist at the same time.
    scratch.require(manifest.database_size.saturating_mul(2))?;
    stored::verify(root, settings, manifest, Some(scratch.create(SNAPSHOT)?)).await?;
    Box::pin(etcd::restore_and_compare(root, settings, &scratch, manifest, version)).await
}

/// Takes a snapshot, stores it and drills it. An encrypted snapshot is drilled before its encryption, and read back afterwards.
async fn drill_new(reporter: Reporter<'_>) -> Result<Manifest, AgentError> {
    let Reporter { root, settings, schedule } = reporter;
    let began = clock::now();
    let taken = if settings.recipients.is_empty() {
        take(root, settings, schedule, None).await?
    } else {
        let scratch = Scratch::acquire(root).await?;
        let size = read_cover(root, settings).await?.0.db_size;
        scratch.require(size.unsigned_abs().saturating_mul(2))?;
        let into = Some(scratch.path().clone());
        let received = Box::pin(request(root, settings, schedule, None, into)).await?;
        received.raw.replace(SNAPSHOT)?;
        let (manifest, version) = (&received.manifest, &received.manifest.etcd_version);
        Box::pin(etcd::restore_and_compare(root, settings, &scratch, manifest, version)).await?;
        // The snapshot stays readable through its open file.
        drop(scratch);
        Box::pin(keep(root, settings, schedule, received)).await?
    };
    let manifest = deliver(root, settings, schedule, taken).await?;
    reporter.snapshot_stored(&manifest, began).await;
    if manifest.is_encrypted() {
        stored::verify(root, settings, &manifest, None).await?;
    } else {
        drill_stored(reporter, &manifest, &manifest.etcd_version).await?;
    }
    Ok(manifest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restores_only_plain_snapshot_of_own_minor() {
        let manifest = Manifest { etcd_version: "3.6.4".to_owned(), ..Manifest::empty() };
        assert!(can_restore(&manifest, "3.6.16"));
        assert!(!can_restore(&manifest, "3.5.35") && !can_restore(&manifest, "3.7.3"));
        assert!(!can_restore(&manifest.encrypted_to(vec!["age1x".to_owned()]), "3.6.4"));
    }
}
