//! Reader for the Prometheus metrics of an etcd member.

use std::collections::BTreeMap;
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
    count(&read(stream).await?, SAVED)
}

/// The whole databases that one process of a member has exchanged with its peers. A leader sends its database to a follower that needs
/// entries which the leader no longer has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transfers {
    /// The start time of the process, as it reports it.
    pub since: String,
    /// The number of databases that it has sent, by the ID of the receiving member.
    pub sent: BTreeMap<u64, u64>,
    /// The number of databases that it has received, by the ID of the sending member.
    pub received: BTreeMap<u64, u64>,
}

impl Transfers {
    /// Reads the counters of server/etcdserver/api/rafthttp/metrics.go.
    fn parse(text: &str) -> Self {
        let by_peer = |prefix: &str| {
            let sample = |line: &str| {
                let (peer, count) = line.strip_prefix(prefix)?.split_once("\"} ")?;
                Some((u64::from_str_radix(peer, 16).ok()?, count.trim().parse().ok()?))
            };
            text.lines().filter_map(sample).collect()
        };
        let since = text.lines().find_map(|it| it.strip_prefix("process_start_time_seconds "));
        Self {
            since: since.unwrap_or_default().to_owned(),
            sent: by_peer("etcd_network_snapshot_send_success{To=\""),
            received: by_peer("etcd_network_snapshot_receive_success{From=\""),
        }
    }
}

/// Returns the transfers of the member, or `None` if it does not answer within 10 s.
pub async fn transfers(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Option<Transfers> {
    Some(Transfers::parse(&read(stream).await?))
}

async fn read(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Option<String> {
    let answer = timeout(LIMIT, get(stream, "/metrics", MAX_RESPONSE_BYTES)).await.ok()??;
    String::from_utf8(answer).ok()
}

/// Returns the value of a counter without labels.
fn count(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_transfers_by_peer() {
        let text = "etcd_network_snapshot_receive_success{From=\"a1\"} 2\n\
            etcd_network_snapshot_send_failures{To=\"b2\"} 5\n\
            etcd_network_snapshot_send_success{To=\"b2\"} 1\n\
            process_start_time_seconds 1.79868371e+09\n";
        let expected = Transfers {
            since: "1.79868371e+09".to_owned(),
            sent: [(0xb2, 1)].into(),
            received: [(0xa1, 2)].into(),
        };
        assert_eq!(Transfers::parse(text), expected);
    }

    #[test]
    fn finds_counter_by_whole_name() {
        let text = "# TYPE x histogram\nx_bucket{le=\"1\"} 7\nx_sum 0.5\nx_counted 9\nx_count 3\n";
        assert_eq!(count(text, "x_count"), Some(3));
        assert_eq!(count(text, "y_count"), None);
        assert_eq!(count("x_count three", "x_count"), None);
    }
}
