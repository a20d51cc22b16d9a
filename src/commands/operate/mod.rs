//! The subcommands `snapshot`, `defragment`, `restart`, `maintain`, `suspend` and `resume`: confirmation, progress and result.

mod arguments;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::Arc;

use planner::name::List;
use serde::Serialize;
use tfplugin::api::Context;
use tfplugin::diagnostics::Diagnostic;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

pub(super) use self::arguments::Command;
use super::knowledge::{Knowledge, selection};
use super::terminal::{ask, say};
use crate::drivers::operation::{Cluster, Operation, Outcome, Snapshot, Turn};
use crate::drivers::records::HostObject;
use crate::engine::{ApprovedChanges, Progress, Run, Stopped};
use crate::lifecycle::operation::{check, failure, steps};
use crate::provider::inventory::{Known, explained};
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
    /// The services that `resume` has left to the next apply.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    held_back: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Runs a command, and returns its exit code.
pub(super) fn run(command: &Command) -> ExitCode {
    let report =
        super::block_on(Box::pin(operate(command))).flatten().unwrap_or_else(|error| Report {
            result: Ending::NotStarted,
            steps: Vec::new(),
            snapshot: None,
            held_back: Vec::new(),
            error: Some(error.to_string().trim_end().to_owned()),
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

async fn operate(command: &Command) -> io::Result<Report> {
    let (common, knowledge) = (command.common(), Knowledge::of_user()?);
    let name = common.cluster.name();
    let mut entries = knowledge.cluster(name).await?;
    let mut context = None;
    loop {
        let mut cluster = open(&knowledge, &entries)?;
        let invalid = |error| io::Error::other(shown(&error));
        let operation = command.operation(&cluster).map_err(invalid)?;
        check(&cluster, &operation).map_err(invalid)?;
        let connect = |name: &str, host: &HostObject| knowledge.neighbour(&entries, name, host);
        Box::pin(cluster.add_neighbours(&operation, connect)).await;
        announce(&entries, &cluster, &operation);
        if !common.yes {
            confirm(&entries).await?;
        }
        let context = match &mut context {
            Some(context) => context,
            None => context.insert(Context::new(cancel_on_signal()?, common.timeout)),
        };
        let run =
            Run { progress: Progress::to(say), ..new_run(context, ApprovedChanges::default()) };
        let turn = Turn::await_locks(&cluster, &operation, run).await;
        // An apply may have changed the cluster while this command waited for it, or for the user.
        let current = if turn.has_locks() {
            knowledge.cluster(name).await.unwrap_or_default()
        } else {
            entries.clone()
        };
        if members(&current) == members(&entries) {
            return Ok(Report::new(&operation, turn.perform().await));
        }
        turn.give_up().await;
        if !common.yes {
            return Err(io::Error::other(
                "An apply has changed the hosts of the cluster meanwhile. Nothing was changed. Repeat the command to see the new steps.",
            ));
        }
        say("An apply has changed the hosts of the cluster meanwhile.");
        entries = current;
    }
}

/// Builds the cluster of these entries without contacting a host.
fn open(knowledge: &Knowledge, entries: &[Known]) -> io::Result<Cluster> {
    let failed = |errors| io::Error::other(explained(&errors));
    // A machine gets its name from the first resource that lists it.
    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|known| (known.role().is_none(), known.role()));
    let mut cluster = None;
    for known in entries {
        let client = knowledge.client(&known.provider).map_err(failed)?;
        let (_, fleet) = known.open(&client).map_err(failed)?;
        let cluster = cluster.get_or_insert_with(|| Cluster::new(Arc::clone(&client.hosts)));
        match (known.role(), known.name().parse()) {
            (Some(role), Ok(name)) => cluster.add_layer(role, name, &fleet),
            _ => drop(cluster.add_machines(&fleet)),
        }
    }
    cluster.ok_or_else(|| io::Error::other("The cluster no longer exists."))
}

/// Returns the name and the address of each host, by the ID of its resource.
fn members(entries: &[Known]) -> BTreeMap<&str, Vec<(&str, &str)>> {
    entries.iter().map(|known| (known.id.as_str(), known.hosts().collect())).collect()
}

/// Prints the cluster, the hosts and the steps, so that nobody takes one cluster for another.
fn announce(entries: &[Known], cluster: &Cluster, operation: &Operation) {
    let mut hosts = operation.named_hosts();
    if let Some(role) = operation.role().filter(|_| hosts.is_empty()) {
        hosts = cluster.layers(role).into_values().flatten().collect();
    }
    let with_location =
        |key: &String| format!("{key} ({})", cluster.location(key).unwrap_or_default());
    say(&format!("Cluster: {}", selection::title(entries)));
    say(&format!("Hosts:   {}", List(&hosts.iter().map(with_location).collect::<Vec<_>>())));
    let neighbours = cluster.neighbours();
    if !neighbours.is_empty() {
        say(&format!("Shared:  with {}", List(&neighbours)));
    }
    say("Steps:");
    for step in steps(cluster, operation) {
        say(&format!("  - {step}"));
    }
}

async fn confirm(entries: &[Known]) -> io::Result<()> {
    match ask(format!("Perform these steps on {}?", selection::title(entries))).await {
        Some(true) => Ok(()),
        Some(false) => Err(io::Error::other("Not confirmed. Nothing was changed.")),
        None => Err(io::Error::other(
            "There is no terminal to ask for confirmation. Add --yes to perform these steps.",
        )),
    }
}

/// Lets Ctrl-C, SIGTERM and a closed terminal stop the operation after the current step, so that no service stays stopped.
fn cancel_on_signal() -> io::Result<CancellationToken> {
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
    Ok(cancelled)
}

impl Report {
    fn new(operation: &Operation, outcome: Outcome) -> Self {
        let result = match &outcome.stopped {
            None => Ending::Done,
            Some(Stopped::Refused(_)) => Ending::Refused,
            Some(Stopped::Cancelled { .. }) => Ending::Interrupted,
            Some(_) => Ending::Failed,
        };
        let error =
            failure("The operation did not finish", operation, &outcome).as_ref().map(shown);
        let Outcome { steps, snapshot, held_back, .. } = outcome;
        Self { result, steps, snapshot, held_back, error }
    }

    /// Returns the result for a person. A snapshot is named even if its copy has failed.
    fn text(&self) -> Option<String> {
        if !self.held_back.is_empty() {
            return Some(format!(
                "These services have missed a change, and stay stopped:\n  - {}\nRun `terraform apply`, which updates and starts them.",
                self.held_back.join("\n  - ")
            ));
        }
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
