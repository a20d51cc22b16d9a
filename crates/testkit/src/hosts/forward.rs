//! Connections to the ports and sockets of a fake host.

use agent_api::{
    DialReply, DialRequest, Dialled, ForwardEnded, ForwardOpen, ForwardOpened, ForwardReply,
    ForwardRequest, dialled, forward_open, forward_reply, forward_request,
};
use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, split};
use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::FakeHost;
use super::files::text;

/// Number of replies that are buffered before the sender waits.
const BUFFERED_REPLIES: usize = 4;

type Replies = mpsc::Sender<Result<ForwardReply, Status>>;

/// Connects to the requested target. The returned stream confirms the connection, then carries the service's output.
pub(super) async fn answers(
    host: &FakeHost,
    mut requests: Streaming<ForwardRequest>,
) -> Result<ReceiverStream<Result<ForwardReply, Status>>, Status> {
    let first = requests.message().await?.and_then(|it| it.message);
    let Some(forward_request::Message::Open(ForwardOpen { target: Some(target) })) = first else {
        return Err(Status::invalid_argument("the first message opens the stream"));
    };
    let address = match target {
        forward_open::Target::Tcp(address) => address,
        forward_open::Target::Unix(path) => text(&path),
    };
    host.comes(None);
    let Some(stream) = host.connect(&address) else {
        return Err(Status::internal(format!("cannot connect to {address}: refused")));
    };
    let (replies, answers) = mpsc::channel(BUFFERED_REPLIES);
    let (reader, writer) = split(stream);
    tokio::spawn(receive(requests, writer));
    tokio::spawn(send(reader, replies));
    Ok(ReceiverStream::new(answers))
}

/// Copies the client's data to the service.
async fn receive(mut requests: Streaming<ForwardRequest>, mut writer: WriteHalf<DuplexStream>) {
    while let Ok(Some(ForwardRequest { message })) = requests.message().await {
        let Some(forward_request::Message::Data(data)) = message else { continue };
        if writer.write_all(&data).await.is_err() {
            return;
        }
    }
    let _ = writer.shutdown().await;
}

/// Copies the service's data to the client.
async fn send(mut reader: ReadHalf<DuplexStream>, replies: Replies) {
    let reply = |message| Ok(ForwardReply { message: Some(message) });
    let opened = forward_reply::Message::Opened(ForwardOpened {});
    if replies.send(reply(opened)).await.is_err() {
        return;
    }
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(64 << 10);
        let message = match reader.read_buf(&mut buffer).await {
            Ok(1..) => forward_reply::Message::Data(buffer.split().freeze()),
            _ => forward_reply::Message::Ended(ForwardEnded {}),
        };
        let is_last = matches!(message, forward_reply::Message::Ended(_));
        if replies.send(reply(message)).await.is_err() || is_last {
            return;
        }
    }
}

/// Reports which targets the host can reach.
pub(super) fn dial(host: &FakeHost, request: DialRequest) -> DialReply {
    let state = host.state();
    let dialled = |target: String| {
        if state.walls.contains(&target) {
            return Dialled { target, error: "timed out".to_owned(), ..Dialled::default() };
        }
        let outcome = match state.between.get(&target) {
            Some(_) if !request.ca.is_empty() => dialled::Outcome::Unproven,
            _ => dialled::Outcome::Open,
        };
        let error = state.between.get(&target).cloned().unwrap_or_default();
        Dialled { target, outcome: outcome.into(), error, ..Dialled::default() }
    };
    DialReply { dialled: request.targets.into_iter().map(dialled).collect() }
}
