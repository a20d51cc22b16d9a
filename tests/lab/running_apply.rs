//! Helpers that wait for a step of a running apply, and interrupt or kill the apply.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::processes::{Running, children, is_gone, until_within};
use harness::run::Run;
use harness::workspace::Workspace;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// A function that interrupts or kills an apply.
pub(crate) type Interruption = fn(&Running);

/// The time limit of an apply, including any injected faults.
pub(crate) const LIMIT: Duration = Duration::from_mins(3);

/// The provider log in which an apply reports its steps.
const LOG: &str = "apply.log";

/// The settings of [`killed_after_steps`].
pub(crate) struct Kills {
    /// A filter on the run's number. The provider of a chosen run is killed after the first step that no earlier run has logged.
    pub(crate) chosen: fn(usize) -> bool,
    /// The time limit of each run.
    pub(crate) limit: Duration,
    /// The maximum number of runs, which must exceed the number of steps of any operation.
    pub(crate) max_runs: usize,
}

/// Starts an apply, and returns once it has logged a step that contains `words`.
#[track_caller]
pub(crate) fn during(at: &Workspace, words: &str) -> Running {
    let running = start(at, &[]);
    wait_for_step(&at.path(LOG), running, words)
}

/// Starts an apply, and returns once it has logged that it is waiting for `reason`.
#[track_caller]
pub(crate) fn while_waiting_for(at: &Workspace, reason: &str) -> Running {
    let running = start(at, &[]);
    let text = format!("waiting for {reason}");
    let is_logged = wait_for_line(&at.path(LOG), &running, &text, LIMIT, |it| it.contains(&text));
    assert!(is_logged, "it was never {text}:\n{}", Run::new("apply", &running.end()).text);
    running
}

/// Like [`during`], but spawns this apply command.
#[track_caller]
pub(crate) fn during_command(at: &Workspace, mut command: Command, words: &str) -> Running {
    let log = at.path(LOG);
    let _ = fs::remove_file(&log);
    command.env("TF_LOG_PROVIDER", "INFO").env("TF_LOG_PATH", &log);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    wait_for_step(&log, Running::new(command.spawn().unwrap()), words)
}

#[track_caller]
fn wait_for_step(log: &Path, running: Running, words: &str) -> Running {
    let what = format!("a step with {words:?}");
    let is_match = |line: &str| step(line).is_some() && line.contains(words);
    let is_logged = wait_for_line(log, &running, &what, LIMIT, is_match);
    assert!(is_logged, "no step contained {words:?}:\n{}", Run::new("apply", &running.end()).text);
    running
}

/// Asserts that the apply succeeds and that the next plan is empty.
#[track_caller]
pub(crate) fn converges(at: &Workspace, running: Running) {
    Run::new("apply", &running.end_within(LIMIT)).succeeds();
    at.plan_is_empty();
}

/// Applies until an apply succeeds, and returns the number of earlier runs. A chosen run is killed as soon as it logs a step that no
/// earlier run has logged. Repeated steps do not count, because every run redoes some work, such as taking a snapshot.
#[track_caller]
pub(crate) fn killed_after_steps(at: &Workspace, arguments: &[&str], kills: &Kills) -> usize {
    let mut known = BTreeSet::new();
    for run in 0..kills.max_runs {
        let running = start(at, arguments);
        let is_new = |line: &str| step(line).is_some_and(|it| !known.contains(it));
        let is_killed = (kills.chosen)(run)
            && wait_for_line(&at.path(LOG), &running, "another step", kills.limit, is_new);
        if is_killed {
            kill_provider(&running);
        }
        let ended = Run::new("apply", &running.end_within(kills.limit));
        let log = fs::read_to_string(at.path(LOG)).unwrap_or_default();
        known.extend(log.lines().filter_map(step).map(str::to_owned));
        assert!(
            !ended.has("tainted") && !ended.has("another run holds the lock"),
            "{}",
            ended.text
        );
        let state = fs::read_to_string(at.path("terraform.tfstate")).unwrap_or_default();
        assert!(!state.contains("tainted"), "{state}");
        if is_killed {
            continue;
        }
        // The killed run had finished on the hosts, but its result never reached the state.
        if let Some((address, id)) = suggested_import(&ended) {
            at.run(&["import", &address, &id]).succeeds();
            continue;
        }
        ended.succeeds();
        return run;
    }
    panic!("{} applies did not suffice", kills.max_runs);
}

fn start(at: &Workspace, arguments: &[&str]) -> Running {
    let log = at.path(LOG);
    let _ = fs::remove_file(&log);
    Running::new(at.spawn_apply(|command| {
        command.args(arguments).env("TF_LOG_PROVIDER", "INFO").env("TF_LOG_PATH", &log);
    }))
}

/// Waits for a matching log line. Returns false if the apply exits first.
fn wait_for_line(
    log: &Path,
    running: &Running,
    what: &str,
    limit: Duration,
    is_match: impl Fn(&str) -> bool,
) -> bool {
    let engine = running.pid();
    until_within(limit, what, || {
        let log = fs::read_to_string(log).unwrap_or_default();
        if log.lines().any(&is_match) { Some(true) } else { is_gone(engine).then_some(false) }
    })
}

/// Returns the `step` field of a log line.
fn step(line: &str) -> Option<&str> {
    let (_, step) = line.split_once("step=")?;
    match step.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => step.split(' ').next(),
    }
}

/// Sends SIGINT to the whole process group, including the provider, as Ctrl-C does.
pub(crate) fn interrupt(running: &Running) {
    kill_process_group(pid(running.pid()), Signal::INT).unwrap();
}

pub(crate) fn interrupt_twice(running: &Running) {
    interrupt(running);
    // Terraform and OpenTofu treat two simultaneous signals as one.
    std::thread::sleep(Duration::from_millis(300));
    // The apply may have exited already.
    let _ = kill_process_group(pid(running.pid()), Signal::INT);
}

/// Kills Terraform or OpenTofu, and waits for the provider, which finishes its current steps and holds its locks until then.
pub(crate) fn kill_engine(running: &Running) {
    let providers = children(running.pid());
    kill_process(pid(running.pid()), Signal::KILL).unwrap();
    until_within(LIMIT, "the end of the providers", || {
        providers.iter().all(|it| is_gone(*it)).then_some(())
    });
}

pub(crate) fn kill_provider(running: &Running) {
    for provider in children(running.pid()) {
        // The provider may have exited already.
        let _ = kill_process(pid(provider), Signal::KILL);
    }
}

fn pid(number: u32) -> Pid {
    Pid::from_raw(number.try_into().unwrap()).unwrap()
}

/// Returns the address and the ID from the `terraform import` command that an error suggests.
fn suggested_import(run: &Run) -> Option<(String, String)> {
    let text = run.text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (_, asked) = text.split_once("import it with `terraform import ")?;
    let (address, id) = asked.split_once('`')?.0.split_once(' ')?;
    Some((address.replace("NAME", "this"), id.to_owned()))
}
