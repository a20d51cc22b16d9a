//! Reading of HTTP bodies.

use std::pin::Pin;

use bytes::Bytes;
use hyper::body::Body;

/// Reads the whole body. Returns `None` if the transfer fails or the body exceeds `most` bytes.
pub(super) async fn whole(
    mut body: impl Body<Data = Bytes> + Unpin,
    most: usize,
) -> Option<Vec<u8>> {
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
