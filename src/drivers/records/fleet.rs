//! Reads records from several hosts at once. No conclusion rests on the first answer, because that host may have missed a change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use host::{Host, HostError, messages};
use tokio::time::timeout;

use super::{ResourceRecords, resource_records};
use crate::drivers::{Recorded, Unrecorded, record_name, recorded, seen};
use crate::engine::record::{Claim, Record};
use crate::engine::{Answers, Fleet, FleetKey, chain};

/// The time that the other hosts get after the first usable answer.
const GRACE: Duration = Duration::from_secs(2);

/// Reads the records of all resources on the hosts in `keys`. A host that does not answer is left out.
pub async fn read_all(fleet: &Fleet, keys: &BTreeSet<FleetKey>) -> BTreeMap<FleetKey, Vec<Record>> {
    let read = async |_, host: Host| Ok(resource_records(&host.records(&[]).await?));
    seen(fleet.observe_some(keys, read).await)
}

/// Reads all records and journals of each host that answers, without parsing them.
pub async fn read_stored(fleet: &Fleet) -> Vec<messages::Record> {
    let answers = fleet.observe(async |_, host| host.records(&[]).await).await;
    seen(answers).into_values().flatten().collect()
}

/// Returns true if any host answers. A host in `with_record` counts only if it has the resource's record: another machine may have taken
/// over its address.
pub async fn is_any_left(fleet: &Fleet, claim: &Claim, with_record: &BTreeSet<String>) -> bool {
    let unchanged = fleet.first(async |key, host| {
        let records = host.records(&[&record_name(claim)]).await?;
        if with_record.contains(key.as_str()) && Recorded::of(&records, claim).record().is_none() {
            let source = "another machine has its address".into();
            return Err(HostError::Unreachable { host: host.name().clone(), source });
        }
        Ok(())
    });
    unchanged.await.is_ok()
}

/// Reads the current record of the resource with this kind and name from its hosts.
///
/// # Errors
/// Returns the error of each host if none has a complete record.
pub async fn read_current(
    fleet: &Fleet,
    kind: &str,
    name: &str,
) -> Result<Record, BTreeMap<FleetKey, HostError>> {
    let answers = ask_with_grace(fleet, async |host| read_complete(&host, kind, name).await).await;
    let found = answers.values().flatten().enumerate();
    if let Some(current) = ResourceRecords::new(found).current() {
        return Ok(current.clone());
    }
    Err(answers.into_iter().filter_map(|(key, answer)| Some((key, answer.err()?))).collect())
}

/// Reads the record of a resource from one host.
///
/// # Errors
/// The host does not answer, or the record is missing, unreadable or unfinished.
pub async fn read_complete(host: &Host, kind: &str, name: &str) -> Result<Record, HostError> {
    match recorded(host, kind, name).await {
        Ok(record) => Ok(record),
        Err(Unrecorded::Unasked(error)) => Err(error),
        Err(error) => Err(HostError::Failed {
            host: host.name().clone(),
            call: format!("read the record of the {kind} {name:?}"),
            reason: chain(&error),
        }),
    }
}

/// Calls `ask` on all hosts concurrently. A host that has not answered soon after the first usable answer is left out, so that a dead
/// host does not delay the caller by a connect timeout.
pub async fn ask_with_grace<T: Send, F, A>(fleet: &Fleet, ask: F) -> Answers<T>
where
    F: Fn(Host) -> A + Sync,
    A: Future<Output = Result<T, HostError>> + Send,
{
    let mut pending = FuturesUnordered::new();
    for key in fleet.keys() {
        pending.push(ask_one(fleet, key.clone(), &ask));
    }
    let mut answers = Answers::new();
    while let Some(answer) = pending.next().await {
        answers.extend(answer);
        if answers.values().any(Result::is_ok) {
            break;
        }
    }
    let others = async {
        while let Some(answer) = pending.next().await {
            answers.extend(answer);
        }
    };
    let _ = timeout(GRACE, others).await;
    answers
}

async fn ask_one<T: Send, F, A>(fleet: &Fleet, key: FleetKey, ask: &F) -> Answers<T>
where
    F: Fn(Host) -> A + Sync,
    A: Future<Output = Result<T, HostError>> + Send,
{
    fleet.observe_some(&BTreeSet::from([key]), |_, host| ask(host)).await
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test measures a wait")]
mod tests {
    use std::sync::Arc;

    use host::{Hosts, Target, Transport};
    use serde_json::json;
    use testkit::hosts::FakeHost;
    use tokio::time::Instant;

    use super::*;
    use crate::drivers::records::testing::record;
    use crate::engine::record::FORMAT;

    const KIND: &str = "control_plane";

    /// Returns a host whose record has this revision, and which answers each call after this many milliseconds.
    fn host(revision: u64, delay: u64) -> FakeHost {
        let host = FakeHost::new(&format!("revision-{revision}-delay-{delay}"));
        let text = record(KIND, revision, &json!({"port": revision})).print().unwrap();
        host.remember("control_plane-prod", FORMAT, &text);
        host.set_delay(Duration::from_millis(delay));
        host
    }

    fn fleet(hosts: [FakeHost; 2]) -> Fleet {
        let target = |(name, host): (&str, FakeHost)| {
            let transport = Transport::Custom(Arc::new(host));
            (name.into(), Target { name: name.parse().unwrap(), transport })
        };
        let targets = ["a", "b"].into_iter().zip(hosts).map(target).collect();
        Fleet::new(Arc::new(Hosts::new("anna".to_owned(), None)), targets, "")
    }

    #[tokio::test(start_paused = true)]
    async fn prefers_newer_record_to_faster_host() {
        let fleet = fleet([host(1, 0), host(2, 100)]);
        assert_eq!(read_current(&fleet, KIND, "prod").await.unwrap().revision, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_only_briefly_for_silent_host() {
        let fleet = fleet([host(1, 0), host(2, 60_000)]);
        let began = Instant::now();
        assert_eq!(read_current(&fleet, KIND, "prod").await.unwrap().revision, 1);
        assert!(began.elapsed() < 2 * GRACE);
    }

    #[tokio::test(start_paused = true)]
    async fn reports_each_host_without_record() {
        let fleet = fleet([host(1, 0), host(2, 0)]);
        let errors = read_current(&fleet, KIND, "other").await.unwrap_err();
        assert_eq!(errors.len(), 2);
        assert!(errors.values().all(|error| chain(error).contains("no record with that name")));
    }
}
