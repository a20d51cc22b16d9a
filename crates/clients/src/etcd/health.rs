//! Health check of an etcd member, over plain HTTP on its metrics port. It needs no credentials.

use std::time::Duration;

use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use crate::plain::get;

/// Timeout of the check. A member without a quorum takes 7 s to give up, and an observation does not wait that long.
const LIMIT: Duration = Duration::from_secs(3);
/// Maximum response size. Real responses are far smaller.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The answer of a member (`Health` in `server/etcdserver/api/etcdhttp/health.go`).
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Health {
    /// The string `true` or `false`.
    health: String,
    /// Cause of the failure: `ALARM NOSPACE`, `ALARM CORRUPT`, `RAFT NO LEADER` or `QGET ERROR:…`. Empty if there is none.
    #[serde(default)]
    reason: String,
}

impl Health {
    /// Parses the JSON response of a member.
    pub fn parse(text: &[u8]) -> Option<Self> {
        serde_json::from_slice(text).ok()
    }

    /// Returns etcd's reason why the member is unhealthy, or `None` if it is healthy.
    pub fn problem(&self) -> Option<&str> {
        (self.health != "true").then_some(&self.reason)
    }
}

/// Requests the health of the member at the other end of `stream`. Returns `None` if no valid response arrives within 3 s.
pub async fn health(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Option<Health> {
    let answer = timeout(LIMIT, get(stream, "/health", MAX_RESPONSE_BYTES)).await;
    Health::parse(&answer.ok().flatten()?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn reads_health_of_member_alone() {
        let problem = |text: &str| Health::parse(text.as_bytes())?.problem().map(str::to_owned);
        assert!(Health::parse(br#"{"health":"true","reason":""}"#).unwrap().problem().is_none());
        let degraded = r#"{"health":"false","reason":"RAFT NO LEADER"}"#;
        assert_eq!(problem(degraded).as_deref(), Some("RAFT NO LEADER"));
        assert_eq!(problem(r#"{"health":"false"}"#).as_deref(), Some(""));
        assert_eq!(Health::parse(b"<html>"), None);
    }

    async fn answered(reply: &'static str) -> Option<Health> {
        let (near, mut far) = tokio::io::duplex(1024);
        let server = tokio::spawn(async move {
            let mut request = vec![0; 1024];
            let size = far.read(&mut request).await.unwrap();
            assert!(request[..size].starts_with(b"GET /health HTTP/1.1\r\n"));
            far.write_all(reply.as_bytes()).await.unwrap();
            // Keep the connection open, so that a client that waits for it to close would hang.
            std::future::pending::<()>().await;
        });
        let health = health(near).await;
        server.abort();
        health
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_unreachable_member() {
        let degraded = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 43\r\n\r\n\
                   {\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}";
        assert_eq!(answered(degraded).await.unwrap().problem(), Some("ALARM NOSPACE"));
        assert_eq!(answered("HTTP/1.1 200 OK\r\n").await, None);
        assert_eq!(answered("SSH-2.0-x\r\n").await, None);
    }
}
