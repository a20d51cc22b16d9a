//! Tests that links lead to existing pages and headings: those of the Markdown files, and those in messages, alerts and comments.

use std::fs;
use std::path::Path;

use crate::{repository, tree};

/// The part of a web address that precedes the path of a file in this repository.
const FILES: &str = "/terraform-provider-ha/blob/main/";

#[test]
fn resolves_links_of_pages() {
    let mut pages = files(&["docs/", "examples/", "modules/"], &["md"]);
    pages.extend(["README", "ARCHITECTURE", "CHANGELOG", "CONTRIBUTING"].map(with_extension));
    pages.push(with_extension("tests/README"));
    let (mut count, mut broken) = (0, Vec::new());
    for page in pages {
        let path = repository().join(&page);
        for rest in prose(&read(&page)).split("](").skip(1) {
            let link = rest.split(')').next().unwrap();
            let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
            let file = match target.split_once(FILES) {
                Some((_, file)) => repository().join(file),
                None if target.contains(':') => continue,
                None if target.is_empty() => path.clone(),
                None => path.parent().unwrap().join(target),
            };
            count += 1;
            if !exists(&file, anchor) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(500 < count && broken.is_empty(), "of {count} links:\n{}", broken.join("\n"));
}

/// Messages and alerts name a guide by its path, and some messages by its title in quotes.
#[test]
fn resolves_links_of_messages_and_alerts() {
    let guides = repository().join("docs/guides");
    let texts: Vec<_> = files(&["docs/guides/"], &["md"]).iter().map(|it| read(it)).collect();
    let directories = ["src/", "crates/", "examples/", "modules/"];
    let (mut count, mut broken) = (0, Vec::new());
    for source in files(&directories, &["rs", "tf", "tftpl", "yaml", "yml"]) {
        let text = read(&source);
        for rest in text.split("docs/guides/").skip(1) {
            let ends_link = |c: char| !c.is_alphanumeric() && !"-_.#".contains(c);
            let link = rest.split(ends_link).next().unwrap().trim_end_matches('.');
            let (page, anchor) = link.split_once('#').unwrap_or((link, ""));
            count += 1;
            if !exists(&guides.join(page), anchor) {
                broken.push(format!("{source}: {link}"));
            }
        }
        for rest in text.split("the guide \\\"").skip(1) {
            let title = rest.split('\\').next().unwrap();
            let heading = format!("\n# {title}\n");
            if !texts.iter().any(|it| it.contains(&heading)) {
                broken.push(format!("{source}: the guide {title:?}"));
            }
        }
    }
    assert!(20 < count && broken.is_empty(), "of {count} links:\n{}", broken.join("\n"));
}

#[test]
fn lists_each_guide_in_its_group() {
    let readme = read("docs/README.md");
    for page in files(&["docs/guides/"], &["md"]) {
        let text = read(&page);
        let group = text.lines().find_map(|it| it.strip_prefix("subcategory: "));
        let group = group.unwrap_or_else(|| panic!("{page} has no subcategory")).trim_matches('"');
        let header = format!("| {group} |");
        let table = readme.split("\n\n").find(|it| it.starts_with(&header));
        let link = format!("]({})", page.trim_start_matches("docs/"));
        assert!(
            table.is_some_and(|it| it.contains(&link)),
            "docs/README.md lacks {page} in {group}"
        );
    }
}

#[test]
fn derives_anchors_from_headings() {
    assert_eq!(anchor_of("## Read-only /usr").unwrap(), "read-only-usr");
    assert_eq!(anchor_of("### From `a_b` 0.1.0, or not?").unwrap(), "from-a_b-010-or-not");
    assert_eq!(anchor_of("No heading"), None);
}

/// Lists the files below these directories that have one of the extensions. Omits hidden directories, such as `.terraform`.
pub(crate) fn files(directories: &[&str], extensions: &[&str]) -> Vec<String> {
    let is_wanted = |path: &String| {
        let extension = path.rsplit('.').next().unwrap();
        extensions.contains(&extension) && !path.contains("/.")
    };
    directories.iter().flat_map(|it| tree::files(repository(), it)).filter(is_wanted).collect()
}

/// Reads a file of the repository.
pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).unwrap()
}

fn with_extension(name: &str) -> String {
    format!("{name}.md")
}

/// Returns a page without its fenced code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// Returns true if the file exists and, unless `anchor` is empty, has that anchor.
fn exists(file: &Path, anchor: &str) -> bool {
    if anchor.is_empty() {
        return file.exists();
    }
    let Ok(text) = fs::read_to_string(file) else { return false };
    text.contains(&format!("<a id=\"{anchor}\">"))
        || prose(&text).lines().filter_map(anchor_of).any(|it| it == anchor)
}

/// Returns the anchor that GitHub gives a heading, or `None` for any other line.
fn anchor_of(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')?;
    let kept = title.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
    Some(kept.to_lowercase().replace(' ', "-"))
}
