//! Reader for the Prometheus metrics of an etcd member.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use crate::plain::get;

const LIMIT: Duration = Duration::from_secs(10);
/// Maximum response size. A member sends about 200 KB.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// Counter of the Raft snapshots written to disk (server/etcdserver/api/snap/metrics.go).
const SAVED: &str = "etcd_debugging_snap_save_total_duration_seconds_count";

/// Returns the number of Raft snapshots that the member has saved since it started, or `None` if it does not report one within 10 s.
pub async fn snapshots_saved(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Option<u64> {
    let answer =
        timeout(LIMIT, get(stream, "/metrics", MAX_RESPONSE_BYTES)).await.ok().flatten()?;
    count(&String::from_utf8(answer).ok()?, SAVED)
}

/// Returns the value of a counter without labels.
fn count(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_counter_by_whole_name() {
        let text = "# TYPE x histogram\nx_bucket{le=\"1\"} 7\nx_sum 0.5\nx_counted 9\nx_count 3\n";
        assert_eq!(count(text, "x_count"), Some(3));
        assert_eq!(count(text, "y_count"), None);
        assert_eq!(count("x_count three", "x_count"), None);
    }
}
