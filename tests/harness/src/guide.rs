//! Code blocks of the guides, for tests that follow them.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use crate::directory::Directory;

/// The public key that tests write to the file `recovery.pub` of the guides.
pub const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// The private key of [`RECIPIENT`].
pub const IDENTITY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

/// The directory of a workspace that has the wrappers of programs.
const WRAPPERS: &str = "bin";

/// Returns the code blocks in this language between a heading, such as `## Limits`, and the next heading.
#[track_caller]
pub fn blocks<'a>(page: &'a str, heading: &str, language: &str) -> Vec<&'a str> {
    let found = page.split_once(&format!("\n{heading}\n"));
    let (_, rest) = found.unwrap_or_else(|| panic!("the guide has no heading {heading:?}"));
    let section = rest.split_once("\n##").map_or(rest, |it| it.0);
    let begin = format!("```{language}\n");
    section.split(begin.as_str()).skip(1).map(|it| it.split_once("```").unwrap().0).collect()
}

/// Returns a command that runs a shell block in `directory` and stops at the first failure. `programs` comes first in its `PATH`.
pub fn shell(block: &str, directory: &Path, programs: &Path) -> Command {
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap());
    let mut command = Command::new("bash");
    command.args(["-e", "-o", "pipefail", "-c", block]).current_dir(directory).env("PATH", path);
    command
}

/// Writes a script called `name` that runs `command`, which must pass on its arguments with `"$@"`. [`shell_in`] puts these scripts
/// first in `PATH`, so a guide's commands call them instead of the real programs.
pub fn wrap_program(workspace: &Directory, name: &str, command: &str) {
    fs::create_dir_all(workspace.path(WRAPPERS)).unwrap();
    let path = workspace.path(WRAPPERS).join(name);
    // The wrapper drops its own directory from PATH, so that it can call the program of the same name.
    fs::write(&path, format!("#!/bin/sh\nPATH=${{PATH#*:}}\nexec {command}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Returns a command that runs a shell block in a workspace, with its wrapped programs and the environment of its engine.
pub fn shell_in(workspace: &Directory, block: &str) -> Command {
    let mut command = shell(block, &workspace.path(""), &workspace.path(WRAPPERS));
    command.envs(workspace.bare().get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
}
