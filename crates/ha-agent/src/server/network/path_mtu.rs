//! Detection of a path that silently drops large packets. Connections over such a path open normally, and then hang.
//!
//! A probe sends exactly one full TCP segment. A longer write would be one oversized packet until the network card splits it, and virtual
//! links carry those whatever their MTU is.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use nix::sys::socket::sockopt::TcpMaxSeg;
use nix::sys::socket::{getsockopt, setsockopt};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// The packet size that every IPv4 path has to carry (RFC 791).
const SMALLEST: u32 = 576;
/// The largest MTU of common switches.
const LARGEST: u32 = 9216;
/// The number of sizes that one round of the search tries at once.
const SIZES_PER_ROUND: u32 = 8;
/// Timeout of a round of the search. It covers two retransmissions.
const ROUND_LIMIT: Duration = Duration::from_millis(1500);

/// Returns the size of the largest packet that passes between this host and `target`, if full packets do not pass within `limit`.
/// Returns `None` if they pass, or if the target does not react to small packets either.
pub(super) async fn find(target: SocketAddr, limit: Duration) -> Option<u32> {
    if passes(target, LARGEST, limit).await || !passes(target, SMALLEST, ROUND_LIMIT).await {
        return None;
    }
    search(async |size| passes(target, size, ROUND_LIMIT).await).await
}

/// Searches for the largest size that passes. Returns `None` if that is [`LARGEST`], because the first loss then had another cause.
async fn search<A: Future<Output = bool>>(passes: impl Fn(u32) -> A) -> Option<u32> {
    let (mut good, mut bad) = (SMALLEST, LARGEST + 1);
    while good + 1 < bad {
        let step = (bad - good).div_ceil(SIZES_PER_ROUND + 1);
        let sizes: Vec<_> = (good + step..bad).step_by(step as usize).collect();
        let results = join_all(sizes.iter().map(|it| passes(*it))).await;
        // A packet that fits can be lost too, so the largest size that has passed decides.
        good = sizes.iter().zip(results).filter(|it| it.1).map(|it| *it.0).max().unwrap_or(good);
        bad = bad.min(good + step);
    }
    (good < LARGEST).then_some(good)
}

/// Returns false if a packet of at most `size` bytes gets no answer. The kernel reduces the size to what both interfaces allow, and to
/// the MTU that a router reports. A server other than [`echo`] answers by closing the connection.
async fn passes(target: SocketAddr, size: u32, limit: Duration) -> bool {
    let exchange = async {
        let (socket, headers) =
            if target.is_ipv4() { (TcpSocket::new_v4()?, 40) } else { (TcpSocket::new_v6()?, 60) };
        setsockopt(&socket, TcpMaxSeg, &(size - headers))?;
        let mut stream = socket.connect(target).await?;
        let mut segment = vec![0; getsockopt(&stream, TcpMaxSeg)? as usize];
        stream.write_all(&segment).await?;
        stream.read_exact(&mut segment).await.map(drop)
    };
    timeout(limit, exchange).await.is_ok()
}

/// Sends back the first data that arrives on a connection, which is the segment of a probe.
pub(super) async fn echo(mut stream: TcpStream) -> io::Result<()> {
    let mut segment = vec![0; LARGEST as usize];
    let length = stream.read(&mut segment).await?;
    stream.write_all(&segment[..length]).await
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test serves on a loopback port")]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn finds_exact_size() {
        for mtu in [SMALLEST, 1280, 1399, 1400, 1450, 1500, 8950, LARGEST - 1] {
            assert_eq!(search(async |size| size <= mtu).await, Some(mtu));
        }
        assert_eq!(search(async |_| true).await, None);
    }

    #[tokio::test]
    async fn blames_path_only_if_small_packets_pass() {
        for (answers_up_to, is_blamed) in [(usize::MAX, false), (1000, true), (0, false)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(async move {
                        if answers_up_to < stream.peek(&mut vec![0; 1 << 14]).await.unwrap() {
                            std::future::pending::<()>().await;
                        }
                        echo(stream).await
                    });
                }
            });
            let found = find(address, Duration::from_secs(1)).await;
            // The headers take 40 bytes, and 12 more with timestamps.
            assert_eq!(matches!(found, Some(1040 | 1052)), is_blamed, "{found:?}");
            assert_eq!(found.is_some(), is_blamed);
        }
    }
}
