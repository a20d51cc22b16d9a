//! Comparison of the members' data by their hashes.
#![expect(clippy::disallowed_methods, reason = "remembers when the members last agreed")]

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use planner::etcd::{Hashes, MemberId};
use tokio::time::Instant;

use super::members::Answer;

/// The time for which a run relies on equal hashes. The steps that add one member then need one comparison, which reads all data.
const VALIDITY: Duration = Duration::from_mins(1);

/// Compares the data of these members at the newest revision that all of them have. It needs no quorum.
pub(super) async fn compare(members: &[&Answer]) -> Hashes {
    let revision = members.iter().map(|it| it.status.revision).min().unwrap_or_default();
    let hash = async |it: &&Answer| it.api.hash(revision).await.map(|hash| (MemberId(it.id), hash));
    let answers: Result<Vec<_>, _> = join_all(members.iter().map(hash)).await.into_iter().collect();
    answers.map_or(Hashes::Unknown, Hashes::of)
}

/// The last comparison of a run that found equal data.
#[derive(Debug, Default)]
pub(super) struct Agreement(Option<(BTreeSet<(u64, u32)>, Instant)>);

impl Agreement {
    /// Compares the data of these members, unless the same processes have just agreed and have no alarm.
    pub(super) async fn compare(&mut self, members: &[&Answer]) -> Hashes {
        let processes = members.iter().map(|it| (it.id, it.process)).collect();
        let is_valid =
            self.0.as_ref().is_some_and(|it| it.0 == processes && it.1.elapsed() < VALIDITY);
        if is_valid && members.iter().all(|it| it.alarms.is_empty()) {
            return Hashes::Equal;
        }
        let hashes = compare(members).await;
        self.0 = (hashes == Hashes::Equal).then(|| (processes, Instant::now()));
        hashes
    }
}
