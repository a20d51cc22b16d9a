//! The panic hook, which reports panics in a format that Terraform shows to the user.

use std::backtrace::Backtrace;
use std::io::{self, Write as _};
use std::panic::{self, PanicHookInfo};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::isolate;

/// The maximum number of backtrace lines. go-plugin keeps only 100 lines of a crash report.
const BACKTRACE_LINES: usize = 60;
/// The timeout for writing a report, so that a panic does not hang when stderr is full.
const LIMIT: Duration = Duration::from_millis(500);

/// Replaces the panic hook.
///
/// A panic inside [`isolate::isolate`] becomes an error of that call. Any other panic is written to stderr with the prefix `panic: `,
/// which makes Terraform show it as a crash even when logging is off. Terraform would not show Rust's default message.
pub(crate) fn catch_panics() {
    panic::set_hook(Box::new(|info| {
        let report = report(info, &Backtrace::force_capture());
        if !isolate::keep(&report) {
            write(format!("panic: {report}\n"));
        }
    }));
}

fn report(info: &PanicHookInfo<'_>, backtrace: &Backtrace) -> String {
    let message = info.payload_as_str().unwrap_or("no message");
    let location = info.location().map(|at| format!("\nat {at}")).unwrap_or_default();
    let mut report = format!("{message}{location}");
    for line in frames(&backtrace.to_string()) {
        report += "\n";
        report += line;
    }
    report
}

/// Returns the frames between the panic and the runtime. A stripped binary yields none, because its frames have no names.
fn frames(backtrace: &str) -> impl Iterator<Item = &str> {
    backtrace
        .lines()
        .skip_while(|it| !it.contains("panicking::panic"))
        .take_while(|it| !it.contains("__rust_begin_short_backtrace"))
        .filter(|it| !it.contains("<unknown>"))
        .take(BACKTRACE_LINES)
}

/// Writes `text` to stderr from a separate thread, and waits at most [`LIMIT`] for the write.
fn write(text: String) {
    let (done, wait) = mpsc::channel();
    let writer = thread::Builder::new().spawn(move || {
        // If stderr cannot be written, there is nowhere to report the failure.
        let _ = io::stderr().write_all(text.as_bytes());
        let _ = done.send(());
    });
    if writer.is_ok() {
        let _ = wait.recv_timeout(LIMIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_only_frames_of_panic() {
        let all = "   0: std::backtrace::create\n   1: core::panicking::panic_fmt\n   2: <unknown>\n\
                   \x20  3: plan::next\n             at ./plan.rs:7\n   4: __rust_begin_short_backtrace\n   5: main";
        let reported: Vec<_> = frames(all).collect();
        assert_eq!(
            reported,
            ["   1: core::panicking::panic_fmt", "   3: plan::next", "             at ./plan.rs:7"]
        );
    }
}
