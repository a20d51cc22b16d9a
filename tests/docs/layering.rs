//! Checks of the dependencies between the layers of the provider and of the agent, and of a few rules for all crates that the
//! compiler cannot enforce.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a test reads the sources and fails loudly"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The modules at the root of a crate. Each may use those that it lists, and all that those may use.
type Layers = &'static [(&'static str, &'static [&'static str])];

/// The layers of the provider.
const MAY_USE: Layers = &[
    ("engine", &[]),
    ("validation", &[]),
    ("drivers", &["engine"]),
    ("provider", &["drivers", "validation"]),
    ("reports", &["provider"]),
    ("attributes", &["reports"]),
    ("lifecycle", &["attributes"]),
    ("data_sources", &["lifecycle"]),
    ("ephemeral", &["lifecycle"]),
    ("resources", &["data_sources", "ephemeral"]),
    ("actions", &["resources"]),
    ("commands", &["resources"]),
    ("registry", &["actions"]),
    ("tests", &["commands", "registry"]),
];

/// The layers of the agent.
const AGENT_MAY_USE: Layers = &[
    ("error", &[]),
    ("options", &[]),
    ("host", &["error"]),
    ("server", &["error", "options", "host"]),
    ("services", &["error", "options", "host"]),
    ("tests", &["server"]),
];

/// The maximum number of lines in a file, excluding its tests.
const MAX_LINES: usize = 400;

const EFFECTS: &str = "clippy::disallowed_methods";

#[test]
fn keeps_layers_apart() {
    let sources = sources();
    for (folder, layers) in [("src/", MAY_USE), ("crates/ha-agent/src/", AGENT_MAY_USE)] {
        let files = files_in(&sources, folder);
        let errors: Vec<_> =
            files.iter().flat_map(|(path, text)| layering(layers, path, text)).collect();
        assert!(errors.is_empty(), "in {folder}:\n{}", errors.join("\n"));
    }
}

#[test]
fn leaves_calls_of_hosts_to_drivers() {
    let calls = [".observe(async", ".observe_some(", ".each(", ".some(", ".one(", ".first(async"];
    let layers = ["src/resources/", "src/data_sources/", "src/ephemeral/", "src/actions/"];
    let mut callers = sources();
    callers.retain(|(path, text)| {
        layers.iter().any(|layer| path.starts_with(layer))
            && !path.contains("/tests")
            && calls.iter().any(|call| code(text).contains(call))
    });
    assert_eq!(callers.iter().map(|(path, _)| path).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn finds_no_circle_among_drivers() {
    let sources = sources();
    let uses = uses_of_modules("drivers", &files_in(&sources, "src/drivers/"));
    assert!(uses["etcd"].contains("control_plane") && uses["etcd"].contains("hosts"), "{uses:?}");
    assert_eq!(in_circles(uses), BTreeMap::new());
}

#[test]
fn finds_no_circle_in_agent() {
    let sources = sources();
    for (layer, user, used) in [("host", "state", "files"), ("server", "rpc", "artifacts")] {
        let files = files_in(&sources, &format!("crates/ha-agent/src/{layer}/"));
        let uses = uses_of_modules(layer, &files);
        assert!(uses[user].contains(used), "{uses:?}");
        assert_eq!(in_circles(uses), BTreeMap::new(), "in {layer}");
    }
}

#[test]
fn limits_file_length() {
    let long: Vec<_> = sources()
        .iter()
        .map(|(path, text)| (path, code(text).lines().count()))
        .filter(|(_, lines)| *lines > MAX_LINES)
        .map(|(path, lines)| format!("{path}: {lines} lines without its tests, of {MAX_LINES}"))
        .collect();
    assert!(long.is_empty(), "{}", long.join("\n"));
}

#[test]
fn shows_test_code_by_its_path() {
    let mut hidden = Vec::new();
    for (path, text) in sources() {
        let lines: Vec<_> = text.lines().filter(|line| !line.starts_with("#[allow")).collect();
        for pair in
            lines.windows(2).filter(|it| it[0].starts_with("#[cfg") && it[0].contains("test"))
        {
            let Some((_, name)) = pair[1].strip_suffix(';').and_then(|it| it.split_once("mod "))
            else {
                continue;
            };
            if !["tests", "testing"].contains(&name) && !name.starts_with("fake") {
                hidden.push(format!("{path}: move `{name}` below `tests`, `testing` or `fake`"));
            }
        }
    }
    assert!(hidden.is_empty(), "{}", hidden.join("\n"));
}

#[test]
fn requires_notice_of_effects() {
    let late: Vec<_> = sources()
        .iter()
        .filter(|(_, text)| !admits_effects_first(text))
        .map(|(path, _)| {
            format!("{path}: `#![expect({EFFECTS}, …)]` must come before the first item")
        })
        .collect();
    assert!(late.is_empty(), "{}", late.join("\n"));
}

/// Checks that `src/main.rs` names every crate that logs. For other crates, only warnings and errors are logged.
#[test]
fn logs_events_of_every_library() {
    let sources = sources();
    let (_, main) = sources.iter().find(|(path, _)| path == "src/main.rs").unwrap();
    let logging = sources.iter().filter(|(_, text)| text.contains("\nuse tracing::"));
    let libraries = logging.filter_map(|(path, _)| path.strip_prefix("crates/")?.split('/').next());
    let missing: Vec<_> =
        libraries.filter(|it| *it != "tfplugin" && !main.contains(&format!("\"{it}\""))).collect();
    assert!(missing.is_empty(), "not among the `crates` of src/main.rs: {missing:?}");
}

/// Returns the text of each source below `folder`, by its path in that folder.
fn files_in<'a>(sources: &'a [(String, String)], folder: &str) -> BTreeMap<&'a str, &'a str> {
    let files: BTreeMap<_, _> = sources
        .iter()
        .filter_map(|(path, text)| Some((path.strip_prefix(folder)?, text.as_str())))
        .collect();
    assert!(!files.is_empty(), "{folder} has no sources");
    files
}

/// Returns an error for each layer that the file uses although `layers` does not allow it.
fn layering(layers: Layers, path: &str, text: &str) -> Vec<String> {
    let module: Vec<_> =
        path.trim_end_matches(".rs").split('/').filter(|it| *it != "mod").collect();
    let layer = module[0];
    // The crate root declares the layers, and the binary may use all of them.
    if ["lib", "main"].contains(&layer) {
        return Vec::new();
    }
    if layers.iter().all(|(name, _)| *name != layer) {
        return vec![format!("{path}: `{layer}` is not in the table in tests/docs/layering.rs")];
    }
    let mut used = names_used(&tokens(text), module.len(), &["crate"]);
    used.sort();
    used.dedup();
    // The compiler keeps `tests` out of the product.
    used.iter()
        .filter(|it| *it != "tests" && !may_use(layers, layer, it))
        .map(|it| format!("{path}: `{layer}` may not use `{it}`"))
        .collect()
}

fn may_use(layers: Layers, layer: &str, other: &str) -> bool {
    let mut below = layers.iter().filter(|(name, _)| *name == layer).flat_map(|(_, below)| *below);
    layer == other || below.any(|it| may_use(layers, it, other))
}

/// The modules that each module uses.
type Uses = BTreeMap<String, BTreeSet<String>>;

/// Returns the dependencies between the modules of a layer, whose files are given by their paths in that folder. Tests and fakes do not
/// count. A name that `mod.rs` exports counts for the module that defines it.
fn uses_of_modules(layer: &str, files: &BTreeMap<&str, &str>) -> Uses {
    let root = tokens(files["mod.rs"]);
    let exports = (0..root.len())
        .filter(|i| root[*i] == "self")
        .flat_map(|i| heads(&root, i + 4).into_iter().map(move |name| (name, i + 2)));
    let exports: BTreeMap<_, _> = exports.collect();
    let mut uses = Uses::new();
    for (path, text) in files {
        let module: Vec<_> =
            path.trim_end_matches(".rs").split('/').filter(|it| *it != "mod").collect();
        if module.is_empty()
            || module.iter().any(|it| ["fake", "tests"].contains(it) || it.starts_with("fake_"))
        {
            continue;
        }
        let code = text.split("\nmod tests {").next().unwrap();
        let names = names_used(&tokens(code), module.len(), &["crate", "::", layer]);
        let others =
            names.into_iter().map(|it| exports.get(&it).map_or(it, |at| root[*at].clone()));
        uses.entry(module[0].to_owned()).or_default().extend(others.filter(|it| it != module[0]));
    }
    uses
}

/// Returns the modules that are in a circle or between two, by removing all others.
fn in_circles(mut uses: Uses) -> Uses {
    loop {
        let before = uses.clone();
        uses.retain(|name, used| {
            used.retain(|it| before.contains_key(it));
            !used.is_empty() && before.values().any(|it| it.contains(name))
        });
        if uses == before {
            return uses;
        }
    }
}

/// Returns the first name after each path to a module: the tokens `module`, or a chain of `super::` that climbs `depth` levels.
fn names_used(tokens: &[String], depth: usize, module: &[&str]) -> Vec<String> {
    let at = |i: usize| tokens.get(i).map_or("", String::as_str);
    let (mut found, mut braces, mut inline) = (Vec::new(), 0_usize, Vec::new());
    for i in 0..tokens.len() {
        let starts_path = i == 0 || at(i - 1) != "::";
        match at(i) {
            "{" => {
                braces += 1;
                if i >= 2 && at(i - 2) == "mod" {
                    inline.push(braces);
                }
            }
            "}" => {
                if inline.last() == Some(&braces) {
                    inline.pop();
                }
                braces = braces.saturating_sub(1);
            }
            "crate" | "terraform_provider_ha"
                if starts_path
                    && module[1..]
                        .iter()
                        .chain(&["::"])
                        .zip(i + 1..)
                        .all(|(it, i)| at(i) == *it) =>
            {
                found.extend(heads(tokens, i + module.len() + 1));
            }
            "super" if starts_path && at(i + 1) == "::" => {
                let climbs = (i..).step_by(2).take_while(|i| at(*i) == "super").count();
                if climbs >= depth + inline.len() {
                    found.extend(heads(tokens, i + 2 * climbs));
                }
            }
            _ => {}
        }
    }
    found
}

/// Returns the name at `start`, or the first name of each path in a `{…}` group there.
fn heads(tokens: &[String], start: usize) -> Vec<String> {
    let Some(first) = tokens.get(start) else { return Vec::new() };
    if first != "{" {
        return vec![first.clone()];
    }
    let (mut names, mut level) = (Vec::new(), 0_usize);
    for (i, token) in tokens.iter().enumerate().skip(start) {
        let after = &tokens[i - 1];
        match token.as_str() {
            "{" => level += 1,
            "}" if level == 1 => break,
            "}" => level -= 1,
            "," | "self" => {}
            name if level == 1 && (after == "{" || after == ",") => names.push(name.to_owned()),
            _ => {}
        }
    }
    names
}

/// Splits source code into names, `::` and single punctuation characters. Skips comments, strings and character literals.
fn tokens(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        let name = rest.len()
            - rest.trim_start_matches(|it: char| it.is_alphanumeric() || it == '_').len();
        let skipped = if name > 0 {
            // `r"…"`, `r#"…"#`, `b"…"`: the prefix goes with its string.
            let (word, hashes) =
                (&rest[..name], rest[name..].bytes().take_while(|it| *it == b'#').count());
            if matches!(word, "r" | "br" | "cr") && rest[name + hashes..].starts_with('"') {
                let end = format!("\"{}", "#".repeat(hashes));
                let body = name + hashes + 1;
                rest[body..].find(&end).map_or(rest.len(), |at| body + at + end.len())
            } else {
                found.push(word.to_owned());
                name
            }
        } else if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |at| at + 2)
        } else if character == '"' {
            1 + quoted(&rest[1..], '"')
        } else if character == '\'' {
            // A lifetime has no second quote right after its first character.
            let mut characters = rest[1..].chars();
            let (first, second) = (characters.next(), characters.next());
            if first == Some('\\') || second == Some('\'') {
                1 + quoted(&rest[1..], '\'')
            } else {
                1
            }
        } else if rest.starts_with("::") {
            found.push("::".to_owned());
            2
        } else {
            if !character.is_whitespace() {
                found.push(character.to_string());
            }
            character.len_utf8()
        };
        rest = &rest[skipped..];
    }
    found
}

/// Returns the number of bytes up to and including the first unescaped `closing`.
fn quoted(text: &str, closing: char) -> usize {
    let mut escaped = false;
    for (at, character) in text.char_indices() {
        if character == closing && !escaped {
            return at + 1;
        }
        escaped = character == '\\' && !escaped;
    }
    text.len()
}

/// Returns the part of a file before its tests.
fn code(text: &str) -> &str {
    text.find("\n#[cfg(test)]").map_or(text, |at| &text[..at])
}

/// Checks that the `EFFECTS` lint is mentioned only before the file's first item, or in its tests.
fn admits_effects_first(text: &str) -> bool {
    let is_head = |line: &&str| {
        let line = line.trim_end();
        line.is_empty()
            || line.starts_with(' ')
            || ["//", "#![", ")]"].iter().any(|it| line.starts_with(it))
    };
    let head: usize = text.lines().take_while(is_head).map(|line| line.len() + 1).sum();
    !code(text).get(head..).unwrap_or("").contains(EFFECTS)
}

/// Returns the path in the repository and the text of every Rust file of the provider and its libraries.
fn sources() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let libraries = fs::read_dir(root.join("crates")).unwrap();
    let mut directories: Vec<_> = libraries.map(|it| it.unwrap().path().join("src")).collect();
    directories.push(root.join("src"));
    let mut found = Vec::new();
    while let Some(dir) = directories.pop() {
        for entry in fs::read_dir(&dir).unwrap() {
            let path: PathBuf = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|it| it == "rs") {
                let name = path.strip_prefix(root).unwrap().to_str().unwrap().replace('\\', "/");
                found.push((name, fs::read_to_string(&path).unwrap()));
            }
        }
    }
    assert!(found.iter().any(|(name, _)| name == "src/lib.rs"), "the sources were not found");
    found.sort();
    found
}

mod tests_of_the_tests {
    use super::*;

    fn check(path: &str, text: &str, errors: &[&str]) {
        assert_eq!(layering(MAY_USE, path, text), errors, "in {path}: {text}");
    }

    #[test]
    fn detects_forbidden_use() {
        let error = "engine/etcd/next.rs: `engine` may not use `drivers`";
        for text in [
            "use crate::drivers::Session;",
            "use crate::{engine::etcd, drivers::{self, fake}};",
            "use crate::{\n    engine,\n    drivers,\n};",
            "fn f() { let x = crate::drivers::open('\"', \"//\"); }",
            "pub(in crate::drivers) fn f<'a>() {}",
            "use super::super::super::drivers;",
            "mod tests { use super::super::super::super::drivers; }",
            "use terraform_provider_ha::drivers;",
            "macro_rules! m { () => { $crate::drivers::f() } }",
            r##"const S: &str = r#"a "quoted" text"#; use crate::drivers;"##,
        ] {
            check("engine/etcd/next.rs", text, &[error]);
        }
    }

    #[test]
    fn keeps_server_and_services_apart() {
        let errors = layering(AGENT_MAY_USE, "services/backup.rs", "use crate::{host, server};");
        assert_eq!(errors, ["services/backup.rs: `services` may not use `server`"]);
    }

    #[test]
    fn detects_circle() {
        let circle = |second: &str| {
            let files = [
                ("mod.rs", "pub use self::a::{One, two};"),
                ("a/x.rs", "use super::super::b::B;"),
                ("b.rs", second),
                ("c.rs", "use super::b;"),
            ];
            in_circles(uses_of_modules("drivers", &files.into())).into_keys().collect::<Vec<_>>()
        };
        for text in [
            "use super::a::A;",
            "use crate::drivers::{c2, two};",
            "fn f() { crate::drivers::a::f() }",
        ] {
            assert_eq!(circle(text), ["a", "b"], "{text}");
        }
        for text in [
            "use crate::engine::a;",
            "pub(in crate::drivers) fn a() {} struct S { pub(super) a: u8 }",
            "\nmod tests { use crate::drivers::a; }",
        ] {
            assert_eq!(circle(text), [""; 0], "{text}");
        }
    }

    #[test]
    fn accepts_allowed_use() {
        check("resources/mod.rs", "use crate::drivers::Next; use crate::engine::{fake, ssh};", &[]);
        check("engine/record.rs", "use super::world; mod tests { use super::*; }", &[]);
        check("engine/a/mod.rs", "mod tests { use super::super::record::Record; }", &[]);
        check("main.rs", "use terraform_provider_ha::registry;", &[]);
    }

    #[test]
    fn ignores_comments_and_strings() {
        let text = "//! As crate::drivers does.\n/* crate::drivers */ const A: &str = \"crate::drivers\\\"\";";
        check("engine/mod.rs", text, &[]);
        check("engine/mod.rs", "const A: &str = r#\"crate::drivers\"#;", &[]);
    }

    #[test]
    fn requires_new_layer_in_table() {
        check(
            "attic/mod.rs",
            "",
            &["attic/mod.rs: `attic` is not in the table in tests/docs/layering.rs"],
        );
        check(
            "engine/mod.rs",
            "use crate::attic;",
            &["engine/mod.rs: `engine` may not use `attic`"],
        );
    }

    #[test]
    fn ignores_length_of_tests() {
        let text =
            format!("{}\n#[cfg(test)]\nmod tests {{\n{}}}\n", "//\n".repeat(9), "//\n".repeat(900));
        assert_eq!(code(&text).lines().count(), 9);
    }

    #[test]
    fn allows_effects_at_top_or_in_tests() {
        let admit = "expect(\n    clippy::disallowed_methods,\n    reason = \"reads files\"\n)]\n";
        assert!(admits_effects_first(&format!("//! Files.\n#![{admit}\nuse std::fs;\n")));
        assert!(admits_effects_first(&format!(
            "use a::b;\n\n#[cfg(test)]\n#[{admit}mod tests {{}}\n"
        )));
        assert!(!admits_effects_first(&format!(
            "//! Files.\nuse std::fs;\n\n#[{admit}fn f() {{}}\n"
        )));
    }
}
