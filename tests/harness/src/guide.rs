//! Code blocks of the guides, for tests that follow them.

use std::env;
use std::path::Path;
use std::process::Command;

/// The public key that tests write to the file `recovery.pub` of the guides.
pub const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// The private key of [`RECIPIENT`].
pub const IDENTITY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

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
