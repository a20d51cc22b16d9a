//! The reference of the commands, which is generated from their definitions.

use clap::{Arg, Command};
use terraform_provider_ha::commands::definitions;
use tfplugin::docs::Page;

use super::{repository, tree};

const PATH: &str = "guides/commands.md";

const INTRODUCTION: &str = r#"---
page_title: "Commands"
subcategory: "Reference"
description: |-
  Each command of terraform-provider-ha, with its options and an example.
---

<!-- `make docs` generates this page from the definitions of the commands. -->

# Commands

The provider's binary is also the command `terraform-provider-ha`. [Operate a running cluster](operations.md) shows how to install and use
it. `terraform-provider-ha COMMAND --help` prints the same options as this page.
"#;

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
    let mut root = definitions().disable_help_subcommand(true);
    root.build();
    let mut overview = vec!["| command | purpose |\n|---|---|".to_owned()];
    let mut sections = Vec::new();
    for command in root.get_subcommands_mut() {
        let name = command.get_name();
        overview.push(format!("| [`{name}`](#{name}) | {} |", command.get_about().unwrap()));
        sections.push(section(command));
    }
    format!("{INTRODUCTION}\n{}\n\n{}\n", overview.join("\n"), sections.join("\n\n"))
}

fn section(command: &mut Command) -> String {
    let usage = command.render_usage().to_string();
    let name = command.get_name();
    let example = EXAMPLES.iter().find(|example| example.split(' ').next() == Some(name));
    let example = example.unwrap_or_else(|| panic!("EXAMPLES lacks the command {name}"));
    let mut paragraphs = vec![
        format!("## {name}"),
        format!("{}. For example:", command.get_about().unwrap()),
        format!("```shell\nterraform-provider-ha {example}\n```"),
    ];
    let is_listed = |argument: &&Arg| !argument.is_hide_set() && argument.get_id() != "help";
    let mut arguments: Vec<_> = command.get_arguments().filter(is_listed).collect();
    arguments.sort_by_key(|argument| !argument.is_positional());
    if !arguments.is_empty() {
        let rows: Vec<_> = arguments.into_iter().map(row).collect();
        paragraphs.push(format!("Usage: `{}`", usage.trim_start_matches("Usage: ")));
        paragraphs.push(format!("| argument | meaning |\n|---|---|\n{}", rows.join("\n")));
    }
    paragraphs.extend(command.get_after_help().map(ToString::to_string));
    paragraphs.join("\n\n")
}

fn row(argument: &Arg) -> String {
    let spelling = match argument.get_short() {
        Some(short) => format!("`-{short}`, `{argument}`"),
        None => format!("`{argument}`"),
    };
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
    format!("| {spelling} | {} |", sentences.join(". "))
}
