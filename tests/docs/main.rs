//! The reference documentation: that of the provider is the one in `docs/`, and a sample provider
//! with every rule shows how each is reported.
#![allow(clippy::disallowed_methods, reason = "it compares files")]
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail")]

mod anchors;
mod commands;
mod edits;
mod figures;
mod layering;
mod links;
mod module;
mod module_readme;
mod sample;
mod snippets;
mod tree;

use std::fs;
use std::path::Path;

use planner::control_plane::{MINORS, Minor};
use terraform_provider_ha::registry;
use tfplugin::api::Registry;
use tfplugin::docs::{PAGE_LIMIT, Page, contract, pages};

/// Folders and files of `docs/` that are generated. The others are written by hand.
const GENERATED: [&str; 5] =
    ["index.md", "resources/", "data-sources/", "ephemeral-resources/", "actions/"];

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn provider_pages() -> Vec<Page> {
    pages(&registry(), "ha", |path| fs::read_to_string(repository().join(path)).ok())
}

#[test]
fn keeps_pages_current() {
    let is_generated = |path: &str| GENERATED.iter().any(|it| path.starts_with(it));
    tree::compare("1", &repository().join("docs"), &provider_pages(), is_generated);
}

/// `make docs` does not touch it: what users rely on changes knowingly.
#[test]
fn keeps_released_schemas() {
    let lines = contract(&registry(), "ha");
    tree::compare("contract", &repository().join("tests/fixtures/contract"), &lines, |_| true);
}

#[test]
fn pairs_types_with_examples() {
    let with_examples: Vec<_> = provider_pages()
        .iter()
        .filter(|it| it.text.contains("\n## Example Usage\n"))
        .map(|it| it.path.clone())
        .collect();
    let all: Vec<_> = provider_pages().iter().map(|it| it.path.clone()).collect();
    assert_eq!(with_examples, all, "pages with an example, and all pages");
    for dir in ["resources", "data-sources", "ephemeral-resources"] {
        for name in tree::directories(&repository().join("examples").join(dir)) {
            let page = format!("{dir}/{}.md", name.trim_start_matches("ha_"));
            assert!(all.contains(&page), "examples/{dir}/{name} is of no type");
        }
    }
}

#[test]
fn describes_host_object_once() {
    let describes_zone = |it: &Page| it.text.matches("Failure domain of the machine").count();
    assert_eq!(provider_pages().iter().map(describes_zone).sum::<usize>(), 1);
}

#[test]
fn lists_supported_minors() {
    let page = fs::read_to_string(repository().join("docs/guides/upgrade-cluster.md")).unwrap();
    let row = |it: &Minor| format!("| 1.{} | {} | {} |\n", it.number, it.etcd, it.coredns);
    let table: String = MINORS.iter().map(row).collect();
    let table = format!("| Kubernetes | etcd | CoreDNS |\n|---|---|---|\n{table}\n");
    assert!(page.contains(&table), "docs/guides/upgrade-cluster.md needs this table:\n{table}");
}

#[test]
fn finds_test_of_each_claim() {
    let page = fs::read_to_string(repository().join("docs/features.md")).unwrap();
    let (_, claims) = page.split_once("\n| feature | test |\n|---|---|\n").unwrap();
    let (claims, _) = claims.split_once("\n\n").unwrap();
    for claim in claims.lines() {
        let links: Vec<_> = claim.split('[').skip(1).filter_map(|it| it.split_once("](")).collect();
        assert!(!links.is_empty(), "nothing backs {claim}");
        for (name, target) in links {
            let target = target.split(')').next().unwrap();
            let (path, heading) = target.split_once('#').unwrap_or((target, ""));
            let text = fs::read_to_string(links::file("features.md", path).unwrap()).unwrap();
            let is_heading = |line: &str| {
                let title = line.strip_prefix("## ").map(str::to_lowercase);
                title.is_some_and(|it| it.replace(' ', "-") == heading)
            };
            let name = name.trim_matches('`');
            let is_word = |line: &str| {
                line.split(|it: char| it != '_' && !it.is_alphanumeric()).any(|it| it == name)
            };
            let exists = if heading.is_empty() {
                text.lines().any(is_word)
            } else {
                text.lines().any(is_heading)
            };
            assert!(exists, "{target} has no {name}: {claim}");
        }
    }
}

#[test]
fn accepts_provider_schema() {
    check_flaws(&registry(), &[]);
}

#[test]
fn documents_every_rule() {
    let pages = pages(&sample::registry(), "sample", sample::example);
    tree::compare("1", &repository().join("tests/fixtures/snapshots/docs"), &pages, |_| true);
    let lines = contract(&sample::registry(), "sample");
    tree::compare("1", &repository().join("tests/fixtures/snapshots/contract"), &lines, |_| true);
    check_flaws(&sample::registry(), &[]);
}

#[test]
fn names_location_of_each_flaw() {
    let flawed = [
        "resource sample_flawed: count: the name is reserved",
        "identity of sample_flawed: tags: an identity may contain only primitives and lists of primitives",
    ];
    check_flaws(&Registry::new(sample::Sample).resource(sample::Flawed), &flawed);
}

#[test]
fn keeps_pages_valid_for_registry() {
    let sample = pages(&sample::registry(), "sample", sample::example);
    for page in provider_pages().iter().chain(&sample) {
        assert!(page.text.len() < PAGE_LIMIT, "{} is too long", page.path);
        assert!(!page.text.contains("\n\n\n") && page.text.ends_with('\n'), "{}", page.path);
        for link in page.text.split("](#").skip(1) {
            let target = link.split(')').next().unwrap();
            let anchor = format!("<a id=\"{target}\"></a>\n");
            assert!(page.text.contains(&anchor), "{} has no {target}", page.path);
        }
    }
}

#[track_caller]
fn check_flaws<P: tfplugin::api::Provider>(registry: &Registry<P>, wanted: &[&str]) {
    let flaws = registry.flaws();
    let flaws: Vec<_> = flaws.iter().map(|(of, flaw)| format!("{of}: {flaw}")).collect();
    assert_eq!(flaws, wanted);
}
