//! The streams that carry SSH sessions: low-latency TCP, and a wrapper that closes a stream when its guard is dropped.
#![expect(clippy::disallowed_methods, reason = "connects to hosts")]

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Number of reads that are acknowledged immediately. Delayed ACKs only slow down the start of a session; later ACKs travel with
/// outgoing data.
const PROMPT_READS: u32 = 64;

/// A TCP stream without Nagle's algorithm, and without delayed ACKs at the start of a session.
///
/// sshd leaves Nagle's algorithm on for sessions without a terminal, so its small messages after the login wait for the client's ACK,
/// which the kernel would delay by 40 ms. Linux resets `TCP_QUICKACK`, so the option is set again after each read.
pub(super) struct Prompt {
    tcp: TcpStream,
    reads: u32,
}

impl Prompt {
    /// Connects to the first address of the host that answers. `limit` applies to each address, and not to the name lookup.
    pub(super) async fn dial(host: &str, port: u16, limit: Option<Duration>) -> io::Result<Self> {
        let addresses: Vec<_> = lookup_host((host, port)).await?.collect();
        let mut last = io::Error::other("its name has no address");
        for address in addresses {
            match within(limit, TcpStream::connect(address)).await {
                Ok(Ok(tcp)) => {
                    tcp.set_nodelay(true)?;
                    return Ok(Self { tcp, reads: 0 });
                }
                Ok(Err(error)) | Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn acknowledge(&mut self) {
        if self.reads < PROMPT_READS {
            self.reads += 1;
            // Ignore errors: the option only reduces latency.
            #[cfg(target_os = "linux")]
            let _ = rustix::net::sockopt::set_tcp_quickack(&self.tcp, true);
        }
    }
}

/// Waits for a TCP connection, for at most `limit` if that is set.
pub(super) async fn within<T>(
    limit: Option<Duration>,
    connecting: impl Future<Output = T>,
) -> io::Result<T> {
    let Some(limit) = limit else { return Ok(connecting.await) };
    timeout(limit, connecting).await.map_err(|_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the TCP connection timed out after {limit:?}"),
        )
    })
}

impl AsyncRead for Prompt {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.tcp).poll_read(cx, buffer))?;
        self.acknowledge();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Prompt {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}

/// A stream that fails as soon as its [`ConnectionGuard`] is dropped, even while a task is waiting on it.
///
/// The SSH library runs each session in its own task, which keeps running while it has data to send. Without this wrapper, that task
/// would never end if the peer stopped reading.
pub(super) struct GuardedStream<S, B> {
    stream: S,
    /// `None` once the guard has been dropped.
    connection_guard: Option<oneshot::Receiver<()>>,
    greeting: Arc<OnceLock<Vec<u8>>>,
    /// The underlying transport, which is kept alive until this stream is dropped.
    _below: B,
}

/// A guard that keeps a [`GuardedStream`] open until the guard is dropped.
#[derive(Debug)]
pub(super) struct ConnectionGuard {
    _owner: oneshot::Sender<()>,
    greeting: Arc<OnceLock<Vec<u8>>>,
}

/// Maximum number of the peer's first bytes that are kept for error messages.
const MAX_GREETING_BYTES: usize = 200;

impl ConnectionGuard {
    /// Returns the first bytes that the peer sent. sshd explains there why it disconnects, but the SSH library discards anything that is
    /// not an SSH version string.
    pub(super) fn greeting(&self) -> &[u8] {
        self.greeting.get().map_or(&[], Vec::as_slice)
    }
}

impl<S, B> GuardedStream<S, B> {
    pub(super) fn new(stream: S, below: B) -> (Self, ConnectionGuard) {
        let (owner, connection_guard) = oneshot::channel();
        let greeting = Arc::default();
        let guard = ConnectionGuard { _owner: owner, greeting: Arc::clone(&greeting) };
        (Self { stream, connection_guard: Some(connection_guard), greeting, _below: below }, guard)
    }

    fn is_free(&mut self, cx: &mut Context<'_>) -> bool {
        if self.connection_guard.as_mut().is_none_or(|it| Pin::new(it).poll(cx).is_ready()) {
            self.connection_guard = None;
        }
        self.connection_guard.is_none()
    }
}

fn let_go() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the SSH session was abandoned")
}

impl<S: AsyncRead + Unpin, B: Unpin> AsyncRead for GuardedStream<S, B> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_free(cx) {
            return Poll::Ready(Err(let_go()));
        }
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        let new = &buffer.filled()[before..];
        self.greeting.get_or_init(|| new[..new.len().min(MAX_GREETING_BYTES)].to_vec());
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin, B: Unpin> AsyncWrite for GuardedStream<S, B> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_free(cx) {
            return Poll::Ready(Err(let_go()));
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_free(cx) {
            // A graceful shutdown could block, and dropping the stream closes it anyway.
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn limits_wait_for_connection() {
        let slow = || tokio::time::sleep(Duration::from_secs(5));
        within(None, slow()).await.unwrap();
        let error = within(Some(Duration::from_millis(3_500)), slow()).await.unwrap_err();
        assert_eq!(error.to_string(), "the TCP connection timed out after 3.5s");
    }

    #[tokio::test]
    async fn closes_stream_with_connection() {
        let (near, mut far) = duplex(64);
        let (mut stream, connection_guard) = GuardedStream::new(near, ());
        far.write_all(b"a").await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'a');
        stream.write_all(b"b").await.unwrap();
        let waiting = tokio::spawn(async move {
            let read = stream.read_u8().await;
            (read.map_err(|it| it.kind()), stream.write_all(b"c").await.map_err(|it| it.kind()))
        });
        tokio::task::yield_now().await;
        drop(connection_guard);
        let gone = io::ErrorKind::BrokenPipe;
        assert_eq!(waiting.await.unwrap(), (Err(gone), Err(gone)));
    }
}
