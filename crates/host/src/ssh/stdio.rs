//! The standard input and output of the agent, as one stream that owns its SSH session.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use russh::client::Msg;
use russh::{ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::error::{Status, printable, printed};
use super::session::Session;

/// Maximum number of bytes that are kept from the end of stderr.
const MAX_OUTPUT: usize = 16 << 10;
/// The type code of extended data that carries stderr (RFC 4254, section 5.2).
const STDERR: u32 = 1;

/// The stderr and the exit status of a remote command.
#[derive(Debug, Default)]
pub(super) struct ShellOutput {
    stderr: Tail,
    status: Status,
}

/// The last `MAX_OUTPUT` bytes of an output.
#[derive(Debug, Default)]
pub(super) struct Tail(Vec<u8>);

/// The agent's stdin and stdout. A read error wraps a [`Finished`].
pub(super) struct Stdio {
    next: Next,
    left: Bytes,
    writer: Pin<Box<dyn AsyncWrite + Send>>,
    printed: ShellOutput,
    is_over: bool,
    session: Session,
}

/// A future that waits for the next message and returns it together with the channel.
type Next = Pin<Box<dyn Future<Output = (ChannelReadHalf, Option<ChannelMsg>)> + Send>>;

/// The error for an agent that exited abnormally, or for a lost session.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Finished {
    status: Status,
    /// The reason why the session was lost. `None` if the agent itself ended.
    cause: Option<String>,
    stderr: String,
}

impl ShellOutput {
    /// Records stderr data and the exit status. Ignores all other messages.
    pub(super) fn note(&mut self, message: &ChannelMsg) {
        match message {
            ChannelMsg::ExtendedData { data, ext: STDERR } => {
                self.stderr.push(data);
            }
            ChannelMsg::ExitStatus { exit_status } => self.status = Status::Exit(*exit_status),
            ChannelMsg::ExitSignal { signal_name, .. } => {
                self.status = Status::Signal(format!("{signal_name:?}"));
            }
            _ => (),
        }
    }

    /// Returns the end of the command's stderr.
    pub(super) fn stderr(&self) -> &Tail {
        &self.stderr
    }

    pub(super) fn status(&self) -> Status {
        self.status.clone()
    }
}

impl Tail {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        let surplus = self.0.len().saturating_sub(MAX_OUTPUT);
        self.0.drain(..surplus);
    }

    pub(super) fn text(&self) -> String {
        printable(&self.0)
    }
}

impl Stdio {
    /// Creates the stream, which takes ownership of the session. `left` is output that was already read, and is returned first.
    pub(super) fn new(
        session: Session,
        read: ChannelReadHalf,
        write: &ChannelWriteHalf<Msg>,
        left: Bytes,
        printed: ShellOutput,
    ) -> Self {
        let writer = Box::pin(write.make_writer());
        Self { next: next(read), left, writer, printed, is_over: false, session }
    }

    /// Ends the stream: cleanly after exit status 0, otherwise with an error that describes the cause. If the channel was not closed and
    /// there is no exit status, the session was lost.
    fn finish(&mut self, is_closed: bool) -> io::Result<()> {
        self.is_over = true;
        let status = self.printed.status();
        if status == Status::Exit(0) {
            return Ok(());
        }
        let is_lost = !is_closed && status == Status::Unreported;
        let cause = is_lost.then(|| self.session.seen.cause());
        let finished = Finished { status, cause, stderr: self.printed.stderr().text() };
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, finished))
    }
}

fn next(mut read: ChannelReadHalf) -> Next {
    Box::pin(async move {
        let message = read.wait().await;
        (read, message)
    })
}

impl AsyncRead for Stdio {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            if !self.left.is_empty() {
                let count = self.left.len().min(buffer.remaining());
                buffer.put_slice(&self.left[..count]);
                self.left.advance(count);
                return Poll::Ready(Ok(()));
            }
            if self.is_over {
                return Poll::Ready(Ok(()));
            }
            let (read, message) = ready!(self.next.as_mut().poll(cx));
            match message {
                None => return Poll::Ready(self.finish(false)),
                Some(ChannelMsg::Close) => return Poll::Ready(self.finish(true)),
                Some(ChannelMsg::Data { data }) => self.left = data,
                Some(message) => self.printed.note(&message),
            }
            self.next = next(read);
        }
    }
}

impl AsyncWrite for Stdio {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // The SSH library treats an empty write as an error.
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        self.writer.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.as_mut().poll_shutdown(cx)
    }
}

impl std::error::Error for Finished {}

impl fmt::Display for Finished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Some(cause) => write!(f, "the SSH session was lost: {cause}")?,
            None => write!(f, "the agent exited{}", self.status)?,
        }
        f.write_str(&printed(&self.stderr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stderr(text: &'static [u8]) -> ChannelMsg {
        ChannelMsg::ExtendedData { data: Bytes::from_static(text), ext: STDERR }
    }

    #[test]
    fn keeps_end_of_stderr() {
        let mut printed = ShellOutput::default();
        printed.note(&ChannelMsg::ExtendedData {
            data: vec![b'x'; 2 * MAX_OUTPUT].into(),
            ext: STDERR,
        });
        printed.note(&stderr(b"the end\n"));
        printed.note(&ChannelMsg::ExtendedData { data: Bytes::from_static(b"other"), ext: 2 });
        assert_eq!(printed.stderr().text().len(), MAX_OUTPUT);
        assert!(printed.stderr().text().ends_with("the end\n"));
        assert_eq!(printed.status(), Status::Unreported);
        printed.note(&ChannelMsg::ExitStatus { exit_status: 3 });
        assert_eq!(printed.status(), Status::Exit(3));
    }

    #[test]
    fn explains_end() {
        let check = |status, cause: Option<&str>, stderr: &str, expected| {
            let finished =
                Finished { status, cause: cause.map(String::from), stderr: stderr.to_owned() };
            assert_eq!(finished.to_string(), expected);
        };
        check(
            Status::Exit(1),
            None,
            "no heartbeat\n",
            "the agent exited with status 1: no heartbeat",
        );
        check(Status::Signal("KILL".to_owned()), None, "", "the agent exited by signal KILL");
        check(Status::Unreported, None, "", "the agent exited");
        check(
            Status::Unreported,
            Some("Keepalive timeout"),
            "",
            "the SSH session was lost: Keepalive timeout",
        );
    }
}
