//! The lines with which a run tells a person what it is doing.

use std::fmt;
use std::sync::Arc;

type Receiver = Arc<dyn Fn(&str) + Send + Sync>;

/// The receiver of a run's steps and waits. The default discards them: Terraform gives an apply no way to show them.
#[derive(Clone, Default)]
pub struct Progress(Option<Receiver>);

impl Progress {
    /// Creates a receiver that passes each line to `receive`, which must not block.
    pub fn to(receive: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(receive)))
    }

    /// Shows a line.
    pub fn report(&self, line: impl fmt::Display) {
        if let Some(receive) = &self.0 {
            receive(&line.to_string());
        }
    }

    /// Logs and shows that the run is waiting. `reason` completes "waiting for".
    pub fn waiting_for(&self, reason: &str) {
        tracing::info!("waiting for {reason}");
        self.report(format_args!("waiting for {reason}"));
    }
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Progress")
    }
}
