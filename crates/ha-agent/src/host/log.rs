//! The log of a service.

use std::io::{self, Write as _};

/// Writes a line to the service's log (standard error), unless `text` is blank.
pub(crate) fn log(text: &str) {
    if !text.trim().is_empty() {
        // If standard error is closed, the line is lost.
        let _ = writeln!(io::stderr(), "{}", text.trim());
    }
}
