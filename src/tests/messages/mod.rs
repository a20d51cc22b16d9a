//! Samples of every message of the provider, rendered by the product's code into `tests/fixtures/messages.txt` for proofreading.
//!
//! `sources` finds messages that have no sample. Add each sample to the module for its kind:
//!
//! | Kind of message | Module |
//! |---|---|
//! | refusals of planners | `refusals` |
//! | errors of lower layers, which end another message | `causes` |
//! | invalid configurations | `configuration` |
//! | diagnostics about hosts and name servers | `hosts`, `dns` |
//! | changes that are refused or undone | `changes` |
//! | problems of services | `health` |
//! | node pools and maintenance | `nodes` |
//! | operations, `ha_machines` and zones | `operations` |

mod causes;
mod changes;
mod configuration;
mod dns;
mod health;
mod hosts;
mod nodes;
mod operations;
mod refusals;
mod sources;

use std::fmt::Write as _;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tfplugin::diagnostics::{Diagnostic, Severity};
use tokio::runtime::Builder;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/messages.txt");

/// The placeholder for the messages of a chapter in which a sample panicked.
const PANICKED: &str = "(panicked)";

/// A heading, and the messages below it.
type Chapter = (&'static str, Vec<String>);

#[test]
fn lists_every_message() {
    let chapters = [
        chapter("The provider block", async { configuration::of_provider() }),
        chapter("Configuration: ha_etcd_cluster", configuration::of_etcd_clusters()),
        chapter("Configuration: ha_control_plane", configuration::of_control_planes()),
        chapter("Configuration: ha_load_balancer", configuration::of_load_balancers()),
        chapter("Configuration: ha_etcd_backup", configuration::of_backups()),
        chapter("Configuration: ha_dns_record", configuration::of_dns_records()),
        chapter("Configuration: data sources", async { configuration::of_data_sources() }),
        chapter("Refusals: ha_etcd_cluster", async { refusals::of_etcd() }),
        chapter("Refusals: `restore` of ha_etcd_cluster", async { refusals::of_restores() }),
        chapter("Refusals: ha_control_plane", async { refusals::of_control_planes() }),
        chapter("Refusals: ha_load_balancer", async { refusals::of_load_balancers() }),
        chapter("Refusals: ha_etcd_backup", async { refusals::of_backups() }),
        chapter("Refusals: rotation of a CA", async { refusals::of_ca_rotations() }),
        chapter("Refusals: a CA of etcd that a control plane uses", async {
            vec![planner::control_plane::SharedCa { control_plane: s("prod") }.to_string()]
        }),
        chapter("Nodes and maintenance", nodes::all()),
        chapter("Operations and leaving machines", async { operations::all() }),
        chapter("An apply or destroy that failed", hosts::runs()),
        chapter("Reasons for a failed apply", async { hosts::stops() }),
        chapter("Changes that are refused or undone", async { changes::all() }),
        chapter("After a destroy", async { hosts::destroy_warnings() }),
        chapter("Unreachable hosts", hosts::unreachable()),
        chapter("Warnings of a plan and of an apply", async { hosts::warnings() }),
        chapter("Health of services", async { health::all() }),
        chapter("Import", async { configuration::of_imports() }),
        chapter("Import: hosts", async { hosts::records() }),
        chapter("Local files", hosts::files()),
        chapter("Name servers: answers", async { dns::answers() }),
        // The fake name servers use real sockets, so the clock cannot be paused.
        chapter_with_clock(false, "Name servers: records", dns::records()),
        chapter("Causes: hosts", async { causes::of_hosts() }),
        chapter("Causes: certificates", async { causes::of_certificates() }),
        chapter("Causes: releases", async { causes::of_releases() }),
        chapter("Causes: names and texts", async { causes::of_texts() }),
        chapter("Causes: backups and records", async { causes::of_backups() }),
        chapter("Causes: etcd, API servers and services", async { causes::of_services() }),
        chapter("Bugs", async { configuration::of_bugs() }),
    ];
    let page = page(&chapters);
    if std::env::var("UPDATE").is_ok_and(|it| it == "messages") {
        fs::write(FILE, &page).unwrap();
    }
    assert!(!page.contains(PANICKED), "samples panicked: see above");
    let missing = sources::missing(chapters.iter().flat_map(|it| &it.1).map(String::as_str));
    assert!(
        missing.is_empty(),
        "no sample shows these messages (src/tests/messages/mod.rs explains where to add one):\n{}",
        missing.join("\n")
    );
    let stored = fs::read_to_string(FILE).unwrap_or_default();
    let stale = page.lines().zip(stored.lines().chain(std::iter::repeat("")));
    let stale = stale.filter(|(is, was)| is != was).map(|(is, was)| format!("- {was}\n+ {is}"));
    assert!(
        page == stored,
        "{FILE} is stale; `UPDATE=messages scripts/cargo test --lib lists_every_message` writes it:\n{}",
        stale.take(1).collect::<String>()
    );
}

fn chapter(heading: &'static str, messages: impl Future<Output = Vec<String>>) -> Chapter {
    chapter_with_clock(true, heading, messages)
}

/// Renders a chapter, with tokio's clock paused if `is_paused`. Catches a panic, so that the other chapters are still rendered.
fn chapter_with_clock(
    is_paused: bool,
    heading: &'static str,
    messages: impl Future<Output = Vec<String>>,
) -> Chapter {
    let runtime =
        Builder::new_current_thread().enable_all().start_paused(is_paused).build().unwrap();
    let found = catch_unwind(AssertUnwindSafe(|| runtime.block_on(messages)));
    (heading, found.unwrap_or_else(|_| vec![PANICKED.to_owned()]))
}

/// Returns the text of the fixture. All lines of a message after the first are indented.
fn page(chapters: &[Chapter]) -> String {
    let mut page = "Every message of the provider, with sample values. Written by the test `lists_every_message`.\n".to_owned();
    for (heading, messages) in chapters {
        write!(page, "\n\n# {heading}\n").unwrap();
        for message in messages {
            let mut lines = message.lines();
            write!(page, "\n{}\n", lines.next().unwrap_or_default()).unwrap();
            for line in lines {
                let margin = if line.is_empty() { "" } else { "    " };
                writeln!(page, "{margin}{line}").unwrap();
            }
        }
    }
    page
}

/// Formats a diagnostic with its severity and attribute path, much as Terraform does.
fn shown(diagnostic: &Diagnostic) -> String {
    let severity = match diagnostic.severity() {
        Severity::Error => "Error",
        Severity::Warning => "Warning",
    };
    let at = diagnostic.path();
    let at = if at.is_root() { String::new() } else { format!("\nat {at}") };
    let detail = diagnostic.capitalised_detail();
    assert!(begins_with_capital_or_name(&detail), "begins in lower case: {detail}");
    format!("{severity}: {}{at}\n{detail}", diagnostic.summary())
}

/// Returns false if the first word is an ordinary word in lower case. The names of programs and of sample hosts keep their spelling.
fn begins_with_capital_or_name(detail: &str) -> bool {
    const NAMES: &[&str] = &["c", "containerd", "etcd", "firewalld", "haproxy", "sudo", "ufw"];
    let first_word = detail.split(' ').next().unwrap_or_default();
    first_word.is_empty()
        || NAMES.contains(&first_word)
        || !first_word.bytes().all(|byte| byte.is_ascii_lowercase())
}

/// Formats diagnostics and drops duplicates.
fn listed(diagnostics: impl IntoIterator<Item = Diagnostic>) -> Vec<String> {
    let mut found = Vec::new();
    for message in diagnostics.into_iter().map(|it| shown(&it)) {
        if !found.contains(&message) {
            found.push(message);
        }
    }
    found
}

fn s(text: &str) -> String {
    text.to_owned()
}
