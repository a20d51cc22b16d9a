//! Comparison of generated pages with the files in a directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use tfplugin::docs::Page;

/// Fails with a list of the files that differ from their page, are missing, or have no page. If the environment variable `UPDATE` equals
/// `word`, writes and deletes those files instead. Ignores files that `ours` rejects.
pub(crate) fn compare(word: &str, root: &Path, pages: &[Page], ours: impl Fn(&str) -> bool) {
    let wanted: BTreeMap<_, _> = pages.iter().map(|it| (it.path.clone(), &it.text)).collect();
    assert_eq!(wanted.len(), pages.len(), "two pages have the same path");
    if std::env::var("UPDATE").is_ok_and(|it| it == word) {
        update(root, &wanted, &ours);
    }
    let found: BTreeSet<_> = files(root, "").into_iter().filter(|it| ours(it)).collect();
    let mut errors: Vec<_> = wanted
        .iter()
        .filter_map(|(path, text)| match fs::read_to_string(root.join(path)) {
            Ok(file) if file == **text => None,
            Ok(file) => Some(format!("{path} is stale: {}", first_difference(&file, text))),
            Err(_) => Some(format!("{path} is missing")),
        })
        .collect();
    let orphans = found.iter().filter(|it| !wanted.contains_key(*it));
    errors.extend(orphans.map(|it| format!("{it} has no generated page")));
    assert!(
        errors.is_empty(),
        "in {}:\n{}\n`UPDATE={word} scripts/cargo test --test docs` writes all of them again",
        root.display(),
        errors.join("\n"),
    );
}

fn update(root: &Path, wanted: &BTreeMap<String, &String>, ours: &impl Fn(&str) -> bool) {
    for (path, text) in wanted {
        let file = root.join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }
    let orphans = files(root, "").into_iter().filter(|it| ours(it) && !wanted.contains_key(it));
    for path in orphans {
        fs::remove_file(root.join(path)).unwrap();
    }
}

fn first_difference(file: &str, wanted: &str) -> String {
    let (mut had, mut wants) = (file.lines(), wanted.lines());
    for line in 1.. {
        match (had.next(), wants.next()) {
            (None, None) => break,
            (had, wants) if had == wants => (),
            (had, wants) => {
                let [had, wants] = [had, wants].map(|it| it.unwrap_or("the end"));
                return format!("line {line} is\n  {had}\nand would become\n  {wants}");
            }
        }
    }
    "its line endings differ".to_owned()
}

/// Lists the files under a directory recursively, with `/` as the separator. A missing directory counts as empty.
pub(crate) fn files(root: &Path, below: &str) -> Vec<String> {
    let Ok(entries) = fs::read_dir(root.join(below)) else { return Vec::new() };
    let entries = entries.map(Result::unwrap).map(|it| {
        let path = format!("{below}{}", it.file_name().to_str().unwrap());
        if it.file_type().unwrap().is_dir() { files(root, &format!("{path}/")) } else { vec![path] }
    });
    entries.flatten().collect()
}

/// Lists the names of the subdirectories. A missing directory counts as empty.
pub(crate) fn directories(root: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(root) else { return Vec::new() };
    let directories = entries.map(Result::unwrap).filter(|it| it.file_type().unwrap().is_dir());
    directories.map(|it| it.file_name().to_str().unwrap().to_owned()).collect()
}

/// Writes the pages to a new temporary directory.
fn scratch(pages: &[Page]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let wanted = pages.iter().map(|it| (it.path.clone(), &it.text)).collect();
    update(dir.path(), &wanted, &|_| true);
    dir
}

fn page(path: &str, text: &str) -> Page {
    Page { path: path.to_owned(), text: text.to_owned() }
}

#[test]
fn ignores_files_outside_pages() {
    let pages = [page("index.md", "a\n"), page("resources/b.md", "b\n")];
    let dir = scratch(&[pages.as_slice(), &[page("guides/c.md", "c\n")]].concat());
    compare("1", dir.path(), &pages, |it| !it.starts_with("guides/"));
    assert!(dir.path().join("guides/c.md").exists());
}

#[test]
fn reports_stale_missing_and_extra_files() {
    let dir = scratch(&[page("index.md", "a\nb\n"), page("resources/old.md", "")]);
    let pages = [page("index.md", "a\nc\n"), page("resources/new.md", "")];
    let outcome = std::panic::catch_unwind(|| compare("never", dir.path(), &pages, |_| true));
    let reported = outcome.unwrap_err().downcast::<String>().unwrap();
    for part in [
        "index.md is stale: line 2 is\n  b\nand would become\n  c",
        "resources/new.md is missing",
        "resources/old.md has no generated page",
        "`UPDATE=never scripts/cargo test --test docs`",
    ] {
        assert!(reported.contains(part), "{reported}");
    }
}
