//! A wrapper that measures a provider's resource usage. An engine starts and stops providers without reporting their usage, so the
//! benchmark binary is installed in the provider's place. It starts the real provider, and records the usage that the kernel reports.

use std::env;
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use nix::sys::resource::{UsageWho, getrusage};

use crate::report::{Result, megabytes};

/// Environment variables of the launcher: the provider to start, and the file for its usage.
const PROVIDER: &str = "BENCH_PROVIDER";
const RECORD: &str = "BENCH_RECORD";

/// Runs the launcher and returns its exit code, if this process was started as one.
pub(crate) fn launched() -> Option<ExitCode> {
    let (provider, record) = (env::var_os(PROVIDER)?, env::var_os(RECORD)?);
    Some(launch(&provider, Path::new(&record)))
}

/// Runs the real provider with the inherited arguments, environment and stdio, and records its usage.
fn launch(provider: &OsString, record: &Path) -> ExitCode {
    let status = Command::new(provider).args(env::args_os().skip(1)).status();
    match (status, note(record)) {
        (Ok(status), Ok(())) if status.success() => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Appends the child's CPU time in microseconds and its peak memory in KiB to `record`.
fn note(record: &Path) -> Result<()> {
    let used = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let micros: i64 = [used.user_time(), used.system_time()]
        .iter()
        .map(|it| it.tv_sec() * 1_000_000 + it.tv_usec())
        .sum();
    let mut file = OpenOptions::new().append(true).create(true).open(record)?;
    // One write, so that lines of several launchers do not mix.
    Ok(file.write_all(format!("{micros} {}\n", used.max_rss()).as_bytes())?)
}

/// Installs this binary as the provider `name` in a file system mirror below `directory`.
pub(crate) fn install(directory: &Path, name: &str, version: &str) -> Result<()> {
    let os = if cfg!(target_os = "macos") { "darwin" } else { env::consts::OS };
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let ty = name.rsplit('/').next().unwrap_or_default();
    for host in ["registry.terraform.io", "registry.opentofu.org"] {
        let mirror = directory.join(format!("mirror/{host}/{name}/{version}/{os}_{arch}"));
        fs::create_dir_all(&mirror)?;
        fs::copy(env::current_exe()?, mirror.join(format!("terraform-provider-{ty}_v{version}")))?;
    }
    let mirror = directory.join("mirror").display().to_string();
    let config =
        format!("provider_installation {{\n  filesystem_mirror {{ path = \"{mirror}\" }}\n}}\n");
    Ok(fs::write(directory.join("cli.tfrc"), config)?)
}

/// Returns the engine's command for a directory that [`install`] has prepared. The launcher will start `provider`.
pub(crate) fn engine(directory: &Path, provider: &Path) -> Result<Command> {
    fs::write(record(directory), "")?;
    let engine = env::var_os("TERRAFORM").unwrap_or_else(|| "terraform".into());
    let mut command = Command::new(engine);
    // The caller's `TF_*` settings, such as logging, must not affect the measurement.
    for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"TF_"))
    {
        command.env_remove(name);
    }
    command
        .current_dir(directory)
        .env("TF_CLI_CONFIG_FILE", directory.join("cli.tfrc"))
        .env("CHECKPOINT_DISABLE", "1")
        .env(PROVIDER, provider)
        .env(RECORD, record(directory));
    Ok(command)
}

/// Returns the CPU seconds of all provider processes of the last command, and the peak megabytes of the largest.
pub(crate) fn used(directory: &Path) -> Result<(f64, f64)> {
    let (mut cpu, mut memory) = (0.0, 0.0_f64);
    for line in fs::read_to_string(record(directory))?.lines() {
        let (micros, kibibytes) = line.split_once(' ').ok_or("a torn record")?;
        cpu += micros.parse::<f64>()? / 1e6;
        memory = memory.max(megabytes(kibibytes)?);
    }
    Ok((cpu, memory))
}

fn record(directory: &Path) -> PathBuf {
    directory.join("record")
}

/// Returns the first line of the engine's `version` output.
pub(crate) fn engine_version() -> Result<String> {
    let engine = env::var_os("TERRAFORM").unwrap_or_else(|| "terraform".into());
    let output = Command::new(engine).arg("version").env("CHECKPOINT_DISABLE", "1").output()?;
    Ok(String::from_utf8(output.stdout)?.lines().next().unwrap_or("unknown").to_owned())
}
