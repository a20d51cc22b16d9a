//! Connections to a host's TCP and Unix sockets, tunnelled through its agent.

use async_recursion::async_recursion as boxed;
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, split};
use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Streaming};

use super::messages::forward_open::Target;
use super::messages::{ForwardOpen, ForwardReply, ForwardRequest, forward_reply, forward_request};
use super::{Host, HostError, Stream};

/// Number of bytes buffered in each direction before the writer has to wait.
const PIPE: usize = 256 << 10;
const CHUNK: usize = 64 << 10;
const MAX_QUEUED_CHUNKS: usize = 4;

impl Host {
    /// Connects to a TCP port on the host. `address` is one of the host's own IP addresses with the port.
    ///
    /// # Errors
    /// Returns [`HostError::Failed`] if no process listens there, or if the address does not belong to the host.
    pub async fn forward(&self, address: &str) -> Result<impl Stream + use<>, HostError> {
        self.open_to(Target::Tcp(address.to_owned()), address).await
    }

    /// Connects to a Unix socket on the host.
    ///
    /// # Errors
    /// Returns [`HostError::Failed`] if no process listens on the socket.
    pub async fn forward_socket(&self, path: &str) -> Result<impl Stream + use<>, HostError> {
        self.open_to(Target::Unix(path.to_owned().into()), path).await
    }

    #[boxed]
    async fn open_to(&self, target: Target, called: &str) -> Result<DuplexStream, HostError> {
        let call = format!("connect to {called}");
        let (sender, requests) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let open = ForwardOpen { target: Some(target) };
        let open = forward_request::Message::Open(open);
        // The channel is empty, so the first message always fits.
        let _ = sender.send(ForwardRequest { message: Some(open) }).await;
        let requests = ReceiverStream::new(requests);
        let answers = self.call(call.clone(), async |mut it| {
            let mut answers = it.forward(requests).await?.into_inner();
            // The first reply confirms that the socket is open; otherwise the call fails with the reason.
            answers.message().await?;
            Ok(Response::new(answers))
        });
        let answers = answers.await?;
        let (near, far) = tokio::io::duplex(PIPE);
        let (reader, writer) = split(far);
        tokio::spawn(send(reader, sender));
        tokio::spawn(receive(answers, writer));
        Ok(near)
    }
}

/// Copies local writes to the host. Returning closes that direction of the tunnel.
async fn send(mut reader: ReadHalf<DuplexStream>, sender: mpsc::Sender<ForwardRequest>) {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(CHUNK);
        if !matches!(reader.read_buf(&mut buffer).await, Ok(1..)) {
            return;
        }
        let data: Bytes = buffer.split().freeze();
        let message = Some(forward_request::Message::Data(data));
        if sender.send(ForwardRequest { message }).await.is_err() {
            return;
        }
    }
}

/// Copies data from the host to the local stream.
async fn receive(mut answers: Streaming<ForwardReply>, mut writer: WriteHalf<DuplexStream>) {
    // A write fails once the local end has been dropped, which ends this task.
    while let Ok(Some(ForwardReply { message: Some(message) })) = answers.message().await {
        let written = match message {
            forward_reply::Message::Data(data) => writer.write_all(&data).await,
            forward_reply::Message::Ended(_) => writer.shutdown().await,
            forward_reply::Message::Opened(_) => Ok(()),
        };
        if written.is_err() {
            return;
        }
    }
    let _ = writer.shutdown().await;
}
