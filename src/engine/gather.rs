//! Concurrent calls whose answers are collected by key.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use futures_util::future::{BoxFuture, join_all};
use host::HostError;

use super::FleetKey;

/// A call to one host, over the connection `H`. The type hides the caller's closure, so the code that makes the calls is compiled once for
/// each type of answer, and not for each of the hundreds of callers.
pub(super) type Ask<'a, H, T> =
    dyn Fn(FleetKey, H) -> BoxFuture<'a, Result<T, HostError>> + Sync + 'a;

/// Runs the calls concurrently, and returns their answers.
///
/// The calls are boxed, and the answers inserted one by one, to keep the build short: `join_all` and `collect` would otherwise be
/// compiled anew for each type of answer, with a queue and a sort.
pub(super) async fn gather<T: Send>(
    calls: Vec<BoxFuture<'_, (FleetKey, T)>>,
) -> BTreeMap<FleetKey, T> {
    let answers = Mutex::new(BTreeMap::new());
    let mut all: Vec<BoxFuture<'_, ()>> = Vec::new();
    for call in calls {
        all.push(Box::pin(async {
            let (key, answer) = call.await;
            answers.lock().unwrap_or_else(PoisonError::into_inner).insert(key, answer);
        }));
    }
    join_all(all).await;
    answers.into_inner().unwrap_or_else(PoisonError::into_inner)
}
