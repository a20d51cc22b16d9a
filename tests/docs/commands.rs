//! The reference of the commands, which is generated from their definitions.

use std::collections::BTreeMap;

use clap::{Arg, Command};
use terraform_provider_ha::commands::definitions;
use tfplugin::docs::Page;

use super::{repository, tree};
use crate::anchors::read;

const PATH: &str = "guides/operations.md";

/// The line that separates the handwritten part of the page from the generated tables below it.
const MARKER: &str =
    "<!-- `make docs` generates the rest of this page from the definitions of the commands. -->";

/// The arguments of an example for each command.
const EXAMPLES: [&str; 17] = [
    "connect ops@10.0.0.12 --bastion ops@jump.example.com",
    "clusters",
    "forget staging",
    "status --cluster prod",
    "watch",
    "kubeconfig --exec --output prod.yaml",
    "snapshots --json",
    "snapshot --output before-upgrade.db.zst",
    "defragment a b",
    "restart control-plane b",
    "maintain a b c --reboot -- apt-get -y upgrade",
    "suspend b --drain-timeout 30m",
    "resume b",
    "support",
    "migrate --snapshot 10.0.0.1 10.0.0.2 10.0.0.3",
    "abandon",
    "completion zsh",
];

#[test]
fn keeps_reference_current() {
    let pages = [Page { path: PATH.to_owned(), text: page() }];
    tree::compare("1", &repository().join("docs"), &pages, |path| path == PATH);
}

#[test]
fn accepts_each_example() {
    for example in EXAMPLES {
        let words = ["terraform-provider-ha"].into_iter().chain(example.split(' '));
        if let Err(error) = definitions().try_get_matches_from(words) {
            panic!("{example}: {error}");
        }
    }
}

fn page() -> String {
    let page = read(&format!("docs/{PATH}"));
    let (written, _) = page.split_once(MARKER).unwrap_or_else(|| panic!("missing: {MARKER}"));
    let mut root = definitions().disable_help_subcommand(true);
    root.build();
    let commands: Vec<_> = root.get_subcommands().map(command_row).collect();
    format!(
        "{written}{MARKER}\n\n| example | purpose |\n|---|---|\n{}\n\n| argument | of | meaning |\n|---|---|---|\n{}\n",
        commands.join("\n"),
        argument_rows(&root).join("\n"),
    )
}

fn command_row(command: &Command) -> String {
    let name = command.get_name();
    let example = EXAMPLES.iter().find(|example| example.split(' ').next() == Some(name));
    let example = example.unwrap_or_else(|| panic!("EXAMPLES lacks the command {name}"));
    format!("| `{example}` | {} |", command.get_about().unwrap())
}

/// Returns one row for each argument, with all commands in which it has that meaning. The options come first, sorted by name.
fn argument_rows(root: &Command) -> Vec<String> {
    let mut users: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for command in root.get_subcommands() {
        let is_listed = |argument: &&Arg| !argument.is_hide_set() && argument.get_id() != "help";
        for argument in command.get_arguments().filter(is_listed) {
            let key = (spelling(argument), meaning(argument));
            users.entry(key).or_default().push(format!("`{}`", command.get_name()));
        }
    }
    let mut rows = Vec::new();
    for ((spelling, meaning), commands) in users {
        rows.push(format!("| {spelling} | {} | {meaning} |", commands.join(", ")));
    }
    rows
}

fn spelling(argument: &Arg) -> String {
    match argument.get_short() {
        Some(short) => format!("`{argument}`, `-{short}`"),
        None => format!("`{argument}`"),
    }
}

fn meaning(argument: &Arg) -> String {
    let mut sentences = vec![argument.get_help().unwrap().to_string()];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<_> = values.iter().map(|value| format!("`{}`", value.get_name())).collect();
        if !values.is_empty() {
            sentences.push(format!("One of {}", values.join(", ")));
        }
        if let [default] = argument.get_default_values() {
            sentences.push(format!("Default: `{}`", default.display()));
        }
    }
    sentences.join(". ")
}
