//! Isolation of calls: a panic or a disconnected client affects nothing outside the call.

use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};

use tracing::Instrument as _;

tokio::task_local! {
    /// The slot in which the panic hook stores its report for the caller of [`isolate`].
    static REPORT: Arc<Mutex<Option<String>>>;
}

/// The report of a panic in a call, which is a bug. It has the message, the location and, if symbols are available, a backtrace.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Panicked(String);

/// Runs `work` in its own task, within the caller's tracing span.
///
/// # Guarantees
/// `work` runs to completion even if the caller is dropped, as happens to a handler when the client cancels its call.
///
/// # Errors
/// `work` panicked. The panic is not written to stderr, because Terraform would conclude that the process has crashed.
pub async fn isolate<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Panicked> {
    let report = Arc::default();
    let task = tokio::spawn(REPORT.scope(Arc::clone(&report), work.in_current_span()));
    task.await.map_err(|error| {
        let report = report.lock().unwrap_or_else(PoisonError::into_inner).take();
        Panicked(report.unwrap_or_else(|| error.to_string()))
    })
}

/// Stores a panic report for the caller of [`isolate`]. Returns false if the current task is not isolated, in which case the panic must
/// be reported another way.
pub(super) fn keep(report: &str) -> bool {
    REPORT
        .try_with(|slot| {
            *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(report.to_owned());
        })
        .is_ok()
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn reports_panic_with_location() {
        crate::log::catch_panics();
        let panicked = isolate::<()>(async { panic!("no {}", "way") }).await.unwrap_err();
        let text = panicked.to_string();
        assert!(text.starts_with("no way\nat crates/tfplugin/src/isolate.rs:"), "{text}");
    }

    #[tokio::test]
    async fn finishes_without_caller() {
        let (go, gate) = oneshot::channel::<()>();
        let (sender, reported) = oneshot::channel();
        let caller = isolate(async move {
            gate.await.unwrap();
            sender.send("done").unwrap();
        });
        let mut caller = Box::pin(caller);
        let pending = std::future::poll_fn(|context| {
            std::task::Poll::Ready(caller.as_mut().poll(context).is_pending())
        });
        assert!(pending.await);
        drop(caller);
        go.send(()).unwrap();
        assert_eq!(reported.await, Ok("done"));
    }
}
