//! The provider's part of the output of whole runs, which `tests/fixtures/transcripts` keeps under review.
//!
//! With `UPDATE=transcripts`, the tests write these files instead of comparing them.

use std::collections::BTreeSet;
use std::{env, fs};

use regex::Regex;

use crate::paths;
use crate::run::Run;

/// The values that differ between runs, each with its replacement.
const VARYING: [(&str, &str); 13] = [
    (r"\d{4}-?\d\d-?\d\dT[\d:.]+Z", "TIME"),
    (r"\b\d+\.\d+\.\d+\.(\d+)\b", "10.10.0.$1"),
    (r"\b(1|3)\.\d+\.\d+\b([^.]|\.\s|\.$)", "$1.X.Y$2"),
    (r"SHA256:[\w+/]{43}", "SHA256:FINGERPRINT"),
    (r"AAAA[\w+/]{64}", "KEY"),
    (r"\b[0-9a-f]{12,}\b", "ID"),
    (r"/\S*/(terraform-provider-ha)(`|'| )", "$1$2"),
    (r"/\S*/(safe|kubeconfig)\b", "./$1"),
    (r"(root@[\d.]+): (the host does not answer|the SSH login timed out)[^\n]*", "$1: NO ANSWER"),
    (r"\(10\.10\.0\.\d+:\d+: [^\n]*\)", "(ADDRESS: ERROR)"),
    (r"(failed calling webhook \S+): [^\n]*", "$1: ERROR"),
    (r"\b(revision|prod-TIME-r?) ?\d+", "$1 N"),
    (r"\b\d+(\.\d+)? ?(ms|s|KiB|MiB|keys|objects|seconds?|minutes?)\b", "N $2"),
];

/// Asserts that the transcript with this name shows the output of these commands.
#[track_caller]
pub fn assert_recorded(name: &str, runs: &[(&str, &Run)]) {
    let parts: Vec<_> = runs.iter().map(|(command, run)| transcript(command, run)).collect();
    let (now, path) = (
        parts.join("\n"),
        paths::repository().join(format!("tests/fixtures/transcripts/{name}.txt")),
    );
    if env::var("UPDATE").is_ok_and(|it| it == "transcripts") {
        fs::write(path, now).unwrap();
        return;
    }
    let recorded = fs::read_to_string(&path).unwrap();
    assert!(
        sentences(&recorded) == sentences(&now),
        "{} differs; UPDATE=transcripts accepts this output:\n{now}",
        path.display()
    );
}

/// Returns the lines of a transcript without their order, numbers, hosts and Kubernetes objects. Those depend on the clients, and on which
/// host leads or has the virtual IP. The effects of a fault are left out too, because services notice it at different times.
fn sentences(transcript: &str) -> BTreeSet<String> {
    let varying = Regex::new(r"\d+|\b([a-e]|ok|affected|(default|team)/[\w-]+)\b,?").unwrap();
    let words =
        |line| varying.replace_all(line, "").split_whitespace().collect::<Vec<_>>().join(" ");
    transcript.lines().filter(|line| !line.trim().starts_with("Effect: ")).map(words).collect()
}

fn transcript(command: &str, run: &Run) -> String {
    let mut text =
        if command.starts_with("terraform ") { of_terraform(&run.text) } else { run.stdout_text() };
    for (pattern, replacement) in VARYING {
        text = Regex::new(pattern).unwrap().replace_all(&text, replacement).into_owned();
    }
    format!("$ {command}\n\n{}\n\n[exit status {}]\n", text.trim(), run.code.unwrap_or(-1))
}

/// Returns the diagnostics and the summaries of Terraform. It works on resources in parallel, so the diagnostics of each phase are
/// sorted. Errors come last.
fn of_terraform(output: &str) -> String {
    let (mut shown, mut diagnostics, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    for block in blocks(output) {
        match block[0].split_once(": ").map(|it| it.0) {
            Some("Warning")
                if block[0].contains("Provider development")
                    || block[0].contains("Deprecated flag") => {}
            Some("Warning") => diagnostics.push(diagnostic(&block)),
            Some("Error") => errors.push(diagnostic(&block)),
            _ if block[0].starts_with("Plan: ") => shown.push(block[0].to_owned()),
            _ if block[0].starts_with("Apply complete!") || block[0].ends_with("...") => {
                diagnostics.sort();
                shown.append(&mut diagnostics);
                shown.extend(block[0].starts_with("Apply").then(|| block[0].to_owned()));
            }
            _ => {}
        }
    }
    diagnostics.sort();
    [shown, diagnostics, errors].concat().join("\n\n")
}

/// Splits the output at each line that begins a diagnostic or a part of Terraform's own text.
fn blocks(output: &str) -> Vec<Vec<&str>> {
    let start = Regex::new(concat!(
        r"^(Warning: |Error: |Plan: |Apply complete!|Outputs:|Changes to Outputs:|Terraform (used|will|planned)|Note: |No changes|",
        r"Planning failed|Saved the plan|─|(module\.|ha_|data\.)\S+: [A-Z])"
    ))
    .unwrap();
    let mut blocks = vec![vec![""]];
    for line in output.lines() {
        match blocks.last_mut().filter(|_| !start.is_match(line)) {
            Some(block) => block.push(line),
            None => blocks.push(vec![line]),
        }
    }
    blocks
}

/// Returns a diagnostic without Terraform's source lines and count of repetitions. Terraform's line breaks depend on the length of the
/// varying values, so each paragraph becomes one line, and each item of a list begins a new one.
fn diagnostic(block: &[&str]) -> String {
    let item = Regex::new(r"^(\d+\. |Effect: |[a-z]\d?: )").unwrap();
    let mut text = block[0].to_owned();
    for paragraph in block[1..].split(|line| line.trim().is_empty()) {
        let is_terraforms = paragraph.first().is_none_or(|line| {
            ["  with ", "  on ", "(and "].iter().any(|start| line.starts_with(start))
        });
        for (position, line) in paragraph.iter().enumerate().filter(|_| !is_terraforms) {
            text.push_str(if position == 0 || item.is_match(line) { "\n    " } else { " " });
            text.push_str(line.trim());
        }
    }
    text
}
