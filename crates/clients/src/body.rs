//! Reading of HTTP response bodies, as a whole or line by line.

use std::pin::Pin;

use hyper::body::Incoming;
use tonic::codegen::Body as _;

/// Reads the whole body. Returns `None` if the transfer fails or the body exceeds `most` bytes.
pub(super) async fn whole(mut body: Incoming, most: usize) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    loop {
        let frame = std::future::poll_fn(|it| Pin::new(&mut body).poll_frame(it)).await;
        let Some(frame) = frame else { return Some(text) };
        text.extend_from_slice(frame.ok()?.data_ref().map_or(&[][..], |it| it));
        if most < text.len() {
            return None;
        }
    }
}

/// The lines of a body that is still arriving.
#[derive(Debug)]
pub(super) struct Lines {
    body: Incoming,
    most: usize,
    unread: Vec<u8>,
}

impl Lines {
    /// Prepares to read lines of up to `most` bytes.
    pub(super) fn new(body: Incoming, most: usize) -> Self {
        Self { body, most, unread: Vec::new() }
    }

    /// Waits for the next line. Returns `None` if the body ends, the transfer fails or the line is too long.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        while self.unread.len() <= self.most {
            if let Some(end) = self.unread.iter().position(|it| *it == b'\n') {
                return Some(self.unread.drain(..=end).collect());
            }
            let frame = std::future::poll_fn(|it| Pin::new(&mut self.body).poll_frame(it)).await;
            self.unread.extend_from_slice(frame?.ok()?.data_ref().map_or(&[][..], |it| it));
        }
        None
    }
}
