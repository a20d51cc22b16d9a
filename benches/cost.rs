//! The time and the memory that one command takes.

use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use harness::processes::children;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

use crate::report::{Result, memory};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// The cost of a command.
pub(crate) struct Cost {
    pub(crate) seconds: f64,
    /// The processor time of the command and its children, in seconds.
    pub(crate) processor: f64,
    /// The peak memory of its largest provider process.
    pub(crate) megabytes: f64,
}

/// Runs a command that must succeed.
pub(crate) fn measure(mut command: Command) -> Result<Cost> {
    let log = tempfile::NamedTempFile::new()?;
    command.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);
    let processor_before = processor_of_children()?;
    let began = Instant::now();
    let mut child = command.spawn()?;
    let mut megabytes = 0.0_f64;
    while child.try_wait()?.is_none() {
        // The provider is the command itself, or a child of the engine.
        for process in children(child.id()).into_iter().chain([child.id()]) {
            megabytes = megabytes.max(peak_of_provider(process).unwrap_or_default());
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
    if !child.wait()?.success() {
        return Err(format!("{command:?} failed:\n{}", fs::read_to_string(log.path())?).into());
    }
    let processor = processor_of_children()?.saturating_sub(processor_before).as_secs_f64();
    Ok(Cost { seconds: began.elapsed().as_secs_f64(), processor, megabytes })
}

/// Returns the processor time of all child processes that have ended.
fn processor_of_children() -> Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let sum = usage.user_time() + usage.system_time();
    Ok(Duration::from_micros(sum.num_microseconds().try_into()?))
}

/// Returns the peak megabytes of a process, unless it is no provider or has exited.
fn peak_of_provider(process: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    if !status.starts_with("Name:\tterraform-provi") {
        return None;
    }
    memory(&status, "VmHWM").ok()
}
