//! Messages in the sources, held against those that were rendered.

use std::fs;
use std::path::{Path, PathBuf};

use super::s;

/// What stands before the text of a message.
const BEFORE: &[&str] = &[
    "#[error(",
    "Diagnostic::error(",
    "Diagnostic::warning(",
    "summary = ",
    "SUMMARY: &str = ",
    "detail = ",
    "hint = ",
    ".hint(",
];

/// Where messages are looked for, in the repository.
const SOURCES: &[&str] = &["src", "crates"];

/// Left out, by name: the agent, whose errors come as the reason of a call; what the plugin library reports of the protocol and of its
/// process; the commands; and what only tests use.
#[rustfmt::skip]
const OTHERS: &[&str] = &[
    "ha-agent", "pages",
    "api", "isolate.rs", "log", "model", "serve", "service", "types.rs", "value", "wire",
    "support", "inventory.rs",
    "examples", "fake", "fake.rs", "fake_engine", "fault_injection", "messages", "simulate", "tables", "testkit", "tests", "tests.rs",
];

/// What no sample can cause: another system is needed, a node that signs nonsense, or an error that only another library makes.
/// Nothing is deprecated yet.
const UNMADE: &[&str] = &[
    "`x` is deprecated",
    "This is about `x`.",
    "A local host needs Linux",
    "With `transport = \"local\"` the machine that runs Terraform is the host.",
    "cp-1 cannot have certificates",
    "The certificate from a node cannot be read",
    "The kubeconfig was not written",
    "Choose another `path`, or move away what is there.",
    "no HTTP/2 session can be established",
    "the connection had ended before",
    "the connection broke",
];

/// Each message that none of these shows, with its place.
pub(super) fn missing<'a>(shown: impl Iterator<Item = &'a str>) -> Vec<String> {
    let shown: Vec<_> = shown.collect();
    let mut found = Vec::new();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths: Vec<PathBuf> = SOURCES.iter().map(|it| root.join(it)).collect();
    while let Some(path) = paths.pop() {
        if OTHERS.iter().any(|it| path.file_name().is_some_and(|name| name == *it)) {
            continue;
        }
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|it| it.unwrap().path()));
            continue;
        }
        if path.extension().is_none_or(|it| it != "rs") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let location = path.strip_prefix(root).unwrap().display();
        for (line, template) in templates(&text) {
            let is_known = |it: &&str| fits(it, &template);
            if !shown.iter().chain(UNMADE).any(is_known) {
                found.push(format!("{location}:{line}: {}", template.join("{}")));
            }
        }
    }
    found.sort();
    found
}

/// The messages of a file: the line, and the text between the places that are filled in.
fn templates(file: &str) -> Vec<(usize, Vec<String>)> {
    let code = file.split("\nmod tests {").next().unwrap_or_default();
    let locations = BEFORE.iter().flat_map(|it| code.match_indices(it));
    let one = |(at, before): (usize, &str)| {
        let template = template(&code[at + before.len()..])?;
        let has_words = template.iter().any(|it| it.contains(char::is_alphabetic));
        has_words.then(|| (code[..at].lines().count(), template))
    };
    locations.filter_map(one).collect()
}

/// Of the literal that stands here, perhaps as the format of a text.
fn template(code: &str) -> Option<Vec<String>> {
    let code = code.trim_start().trim_start_matches('&');
    let code = code.strip_prefix("format!(").unwrap_or(code).trim_start();
    let mut signs = code.strip_prefix('"')?.chars().peekable();
    let (mut parts, mut part) = (Vec::new(), String::new());
    loop {
        match signs.next()? {
            '"' => break,
            '\\' => match signs.next()? {
                '\n' => while signs.next_if(|it| it.is_whitespace()).is_some() {},
                'n' => part.push('\n'),
                sign => part.push(sign),
            },
            sign @ ('{' | '}') if signs.next_if_eq(&sign).is_some() => part.push(sign),
            '{' => {
                while signs.next()? != '}' {}
                parts.push(std::mem::take(&mut part));
            }
            sign => part.push(sign),
        }
    }
    parts.push(part);
    Some(parts)
}

/// Whether the message has all parts, in their order.
fn fits(message: &str, template: &[String]) -> bool {
    let mut rest = message;
    template.iter().all(|part| match rest.find(part.as_str()) {
        Some(at) => {
            rest = &rest[at + part.len()..];
            true
        }
        None => false,
    })
}

#[test]
fn finds_text_of_message() {
    let check = |code: &str, expected: &[&str]| {
        let found: Vec<_> = templates(code).into_iter().map(|it| it.1.join("|")).collect();
        assert_eq!(found, expected, "{code}");
    };
    check("#[error(\"{host}: cannot {call}\")]", &["|: cannot |"]);
    check("Diagnostic::error(\n    format!(\"`{at}` is \\\"x\\\"\"),", &["`|` is \"x\""]);
    check("let detail = \"one \\\n    two {{3}}\";", &["one two {3}"]);
    check("#[error(transparent)] let summary = other; #[error(\"{0}\")]", &[]);
    assert!(fits("b: cannot stop etcd", &[s(""), s(": cannot "), s("")]));
    assert!(!fits("cannot stop b: ", &[s(""), s(": cannot "), s("")]));
}
