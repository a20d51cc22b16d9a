//! The engine's own overhead, which the benchmarks subtract from the provider's durations.

use std::fs;
use std::path::PathBuf;
use std::thread;

use harness::directory::Directory;
use harness::engine::Engine;
use harness::paths;

use crate::comparison::timed;
use crate::report::Result;

/// A configuration that needs no provider.
const NOTHING: &str = "resource \"terraform_data\" \"this\" {\n  input = \"x\"\n}\n";

/// Returns a directory with the configuration that needs no provider.
fn idle() -> Result<Directory> {
    let on = Directory::with_ha(Engine::Terraform);
    fs::write(on.path("main.tf"), NOTHING)?;
    Ok(on)
}

/// Returns the milliseconds of an apply without a provider.
pub(crate) fn apply_of_nothing() -> Result<f64> {
    let on = idle()?;
    timed(|| {
        on.apply();
        Ok(())
    })
}

pub(crate) fn less(ours: &[f64], engine: &[f64]) -> Vec<f64> {
    ours.iter().zip(engine).map(|(ours, engine)| ours - engine).collect()
}

/// Describes the engine and the machine.
pub(crate) fn machine() -> Result<String> {
    let version = Engine::Terraform.command().arg("version").output()?.stdout;
    let version = String::from_utf8(version)?;
    let version = version.lines().next().unwrap_or_default();
    Ok(format!("{version}, {}", processor()?))
}

/// Returns the number of cores and their model, or their architecture if Linux names no model, as on arm64.
pub(crate) fn processor() -> Result<String> {
    let cores = thread::available_parallelism()?;
    let all = fs::read_to_string("/proc/cpuinfo")?;
    let model = all.lines().find_map(|it| it.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model);
    Ok(format!("{cores} cores, {model}"))
}

/// Returns the directory for the logs of a benchmark, such as `target/bench/operations`.
pub(crate) fn logs(program: &str) -> PathBuf {
    paths::built().with_file_name("bench").join(program)
}
