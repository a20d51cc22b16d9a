//! Byte streams forwarded between the client and a TCP or Unix socket on this host.
#![expect(clippy::disallowed_methods, reason = "opens sockets")]

use std::ffi::OsString;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;

use agent_api::forward_open::Target;
use agent_api::forward_reply::Message as Out;
use agent_api::forward_request::Message as In;
use agent_api::{ForwardEnded, ForwardOpened, ForwardReply, ForwardRequest};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::error::AgentError;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::local_port::{connect, in_time};

type Reader = Box<dyn AsyncRead + Send + Unpin>;
type Writer = Box<dyn AsyncWrite + Send + Unpin>;
type Answers = mpsc::Sender<Result<ForwardReply, Status>>;

const CHUNK: usize = 64 << 10;

/// Forwards bytes in both directions until both have ended or the connection breaks.
pub(crate) async fn forward(
    root: &Root,
    mut requests: Streaming<ForwardRequest>,
    answers: Answers,
) {
    let (reader, writer) = match open(root, &mut requests).await {
        Ok(opened) => opened,
        Err(status) => {
            // Sending fails only if the client has disconnected.
            let _ = answers.send(Err(status)).await;
            return;
        }
    };
    let opened = ForwardReply { message: Some(Out::Opened(ForwardOpened {})) };
    if answers.send(Ok(opened)).await.is_err() {
        return;
    }
    tokio::select! {
        // The client may close its sending side and keep reading, so stop early only when it disconnects.
        () = answers.closed() => {}
        ((), ()) = async { tokio::join!(send(writer, requests), receive(reader, &answers)) } => {}
    }
}

async fn open(
    root: &Root,
    requests: &mut Streaming<ForwardRequest>,
) -> Result<(Reader, Writer), Status> {
    let first = requests.message().await?;
    let Some(In::Open(open)) = first.and_then(|it| it.message) else {
        return Err(
            AgentError::Invalid("the first message of a stream must be `open`".to_owned()).into()
        );
    };
    let opened = match open.target {
        None => return Err(AgentError::Invalid("the stream has no target".to_owned()).into()),
        Some(Target::Tcp(address)) => tcp(&address).await,
        Some(Target::Unix(path)) => unix(root, &path).await,
    };
    Ok(opened?)
}

async fn tcp(address: &str) -> Result<(Reader, Writer), AgentError> {
    let (reader, writer) = connect(address).await?.0.into_split();
    Ok((Box::new(reader), Box::new(writer)))
}

async fn unix(root: &Root, path: &[u8]) -> Result<(Reader, Writer), AgentError> {
    let path = HostPath::parse(path)?;
    let Some((above, name)) = path.split() else {
        return Err(AgentError::Invalid("the root directory is not a socket".to_owned()));
    };
    let above = root.directory(&above).map_err(AgentError::failed(format!("open {above}")))?;
    // A path through the open directory stays inside the root, and fits into a socket address however long the root's path is.
    let mut short = OsString::from(format!("/proc/self/fd/{}/", above.as_raw_fd()));
    short.push(name);
    let stat = rustix::fs::statat(&above, name, rustix::fs::AtFlags::SYMLINK_NOFOLLOW);
    let stat = stat.map_err(AgentError::failed(format!("inspect {path}")))?;
    if rustix::fs::FileType::from_raw_mode(stat.st_mode) != rustix::fs::FileType::Socket {
        return Err(AgentError::Refused(format!("{path} is not a socket")));
    }
    let connected = UnixStream::connect(PathBuf::from(short));
    let (reader, writer) = in_time(&path.to_string(), connected).await?.into_split();
    Ok((Box::new(reader), Box::new(writer)))
}

/// Copies data from the client to the socket, and shuts down the socket's write side when the client stops sending.
async fn send(mut writer: Writer, mut requests: Streaming<ForwardRequest>) {
    while let Ok(Some(ForwardRequest { message: Some(In::Data(data)) })) = requests.message().await
    {
        if writer.write_all(&data).await.is_err() {
            return;
        }
    }
    // The peer may have closed the socket already.
    let _ = writer.shutdown().await;
}

/// Copies data from the socket to the client, no faster than the client reads it.
async fn receive(mut reader: Reader, answers: &Answers) {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(CHUNK);
        let data: Result<Bytes, Status> = match reader.read_buf(&mut buffer).await {
            Ok(0) => {
                let ended = ForwardReply { message: Some(Out::Ended(ForwardEnded {})) };
                // Sending fails only if the client has disconnected.
                let _ = answers.send(Ok(ended)).await;
                return;
            }
            Ok(_) => Ok(buffer.split().freeze()),
            Err(error) => Err(AgentError::failed("read from the socket")(error).into()),
        };
        let is_broken = data.is_err();
        let answer = data.map(|it| ForwardReply { message: Some(Out::Data(it)) });
        if answers.send(answer).await.is_err() || is_broken {
            return;
        }
    }
}
