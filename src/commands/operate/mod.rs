//! The subcommands `snapshot`, `defragment`, `restart`, `maintain`, `suspend` and `resume`: confirmation, progress and result.

mod arguments;
mod selection;

use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;

use serde::Serialize;
use tfplugin::api::Context;
use tfplugin::diagnostics::Diagnostic;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

pub(super) use self::arguments::Command;
use self::arguments::Common;
use crate::actions::operation::{Cluster, Operation, Outcome, Snapshot, perform};
use crate::engine::{ApprovedChanges, Progress, Run, Stopped};
use crate::lifecycle::operation::{check, failure, steps};
use crate::provider::inventory;
use crate::reports::explain::run as new_run;

/// The way in which a command has ended. The value is its exit code.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Ending {
    Done = 0,
    Failed = 1,
    /// The request was wrong or was not confirmed.
    NotStarted = 2,
    Refused = 3,
    Interrupted = 130,
}

/// The result of a command. `--json` prints its fields.
#[derive(Serialize)]
struct Report {
    result: Ending,
    /// The steps that were performed.
    steps: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot: Option<Snapshot>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Runs a command, and returns its exit code.
pub(super) fn run(command: &Command) -> ExitCode {
    let report = operate(command).unwrap_or_else(|error| Report {
        result: Ending::NotStarted,
        steps: Vec::new(),
        snapshot: None,
        error: Some(error.trim_end().to_owned()),
    });
    if let Some(error) = &report.error {
        say(&format!("Error: {error}"));
    }
    let text = if command.common().json {
        serde_json::to_string_pretty(&report).ok()
    } else {
        report.text()
    };
    if let Some(text) = text {
        // If the output is closed, the exit code still has the result.
        let _ = writeln!(io::stdout(), "{text}");
    }
    ExitCode::from(report.result as u8)
}

fn operate(command: &Command) -> Result<Report, String> {
    let common = command.common();
    let known = inventory::known().map_err(|error| error.to_string())?;
    let cluster = selection::open(known, common.cluster.as_deref())?;
    let operation = command.operation(&cluster).map_err(|error| shown(&error))?;
    check(&cluster, &operation).map_err(|error| shown(&error))?;
    say("Steps:");
    for step in steps(&cluster, &operation) {
        say(&format!("  - {step}"));
    }
    if !common.yes {
        confirm()?;
    }
    let performed = super::block_on(Box::pin(perform_until_signal(&cluster, &operation, common)));
    let outcome = performed.flatten().map_err(|error| error.to_string())?;
    let result = match &outcome.stopped {
        None => Ending::Done,
        Some(Stopped::Refused(_)) => Ending::Refused,
        Some(Stopped::Cancelled { .. }) => Ending::Interrupted,
        Some(_) => Ending::Failed,
    };
    let error = failure("The operation did not finish", &operation, &outcome).as_ref().map(shown);
    Ok(Report { result, steps: outcome.steps, snapshot: outcome.snapshot, error })
}

fn confirm() -> Result<(), String> {
    if !io::stdin().is_terminal() {
        return Err(
            "There is no terminal to ask for confirmation. Add --yes to perform these steps."
                .to_owned(),
        );
    }
    let mut answer = String::new();
    let asked = write!(io::stderr(), "Perform these steps? Only 'yes' is accepted: ");
    asked.and_then(|()| io::stdin().read_line(&mut answer)).map_err(|error| error.to_string())?;
    if answer.trim().eq_ignore_ascii_case("yes") {
        Ok(())
    } else {
        Err("Not confirmed. Nothing was changed.".to_owned())
    }
}

/// Performs the operation. Ctrl-C, SIGTERM and a closed terminal stop it after the current step, so that no service stays stopped.
async fn perform_until_signal(
    cluster: &Cluster,
    operation: &Operation,
    common: &Common,
) -> io::Result<Outcome> {
    let cancelled = CancellationToken::new();
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let mut signals = signal(kind)?;
        let cancelled = cancelled.clone();
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                say("Interrupted. Stopping after the current step.");
                cancelled.cancel();
            }
        });
    }
    let context = Context::new(cancelled, common.timeout);
    let run = Run { progress: Progress::to(say), ..new_run(&context, ApprovedChanges::default()) };
    Ok(perform(cluster, operation, run).await)
}

impl Report {
    /// Returns the result for a person. A snapshot is named even if its copy has failed.
    fn text(&self) -> Option<String> {
        let Some(snapshot) = &self.snapshot else {
            let text = if self.steps.is_empty() { "Nothing had to be done." } else { "Done." };
            return self.error.is_none().then(|| text.to_owned());
        };
        let encryption = if snapshot.encrypted { ", encrypted" } else { "" };
        let copy = snapshot.file.as_ref().map(|file| format!("\nCopy:     {}", file.display()));
        Some(format!(
            "Snapshot: {} (revision {}, {} bytes{encryption})\nPlace:    {}{}",
            snapshot.name,
            snapshot.revision,
            snapshot.size,
            snapshot.place,
            copy.unwrap_or_default()
        ))
    }
}

fn shown(error: &Diagnostic) -> String {
    format!("{}\n\n{}", error.summary(), error.capitalised_detail())
}

/// Writes a line to standard error. A closed terminal is no reason to stop in the middle of a step.
fn say(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
