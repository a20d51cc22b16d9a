//! `probe`, a provider for the tests and the demo that is never released. It uses every feature of `tfplugin`, and stores each object as
//! a JSON file, so that tests can inspect the objects directly.
#![allow(clippy::disallowed_methods, reason = "files and clocks are what this provider is about")]

mod provider;
mod store;
mod thing;
mod things;
mod token;

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs, io};

use tfplugin::docs;
use tfplugin::serve::{About, run};
use tfplugin::service::Service;

const ABOUT: About = About {
    address: "registry.terraform.io/terraform-ha/probe",
    name: "probe",
    version: env!("CARGO_PKG_VERSION"),
    crates: &["terraform_provider_probe"],
};

fn main() -> ExitCode {
    let mut arguments = env::args_os().skip(1);
    match (arguments.next(), arguments.next()) {
        (Some(command), Some(dir)) if command == "pages" => write_pages(Path::new(&dir)),
        _ => run(&ABOUT, |lifecycle| Service::new(provider::registry(), lifecycle)),
    }
}

/// Writes the reference pages to `dir`, so that HashiCorp's documentation checker can validate a page of each kind.
#[expect(clippy::print_stderr, reason = "this command does not run as a plugin")]
fn write_pages(dir: &Path) -> ExitCode {
    let write = |page: docs::Page| -> io::Result<()> {
        let path = dir.join(page.path);
        fs::create_dir_all(path.parent().unwrap_or(dir))?;
        fs::write(path, page.text)
    };
    let pages = docs::pages(&provider::registry(), ABOUT.name, |_| None);
    match pages.into_iter().try_for_each(write) {
        Ok(()) => ExitCode::SUCCESS,
        Err(err) => {
            eprintln!("error: {}: {err}", dir.display());
            ExitCode::FAILURE
        }
    }
}
