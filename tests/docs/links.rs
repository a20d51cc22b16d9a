//! The links of the pages that a registry shows.

use std::fs;
use std::path::PathBuf;

use crate::{GENERATED, repository, tree};

/// The web address of the repository's files. A registry shows no other files than the guides and the reference.
const FILES: &str = "https://github.com/terraform-ha/terraform-provider-ha/blob/main/";

/// Returns the file that a link of a page in `docs` leads to, or `None` if it leads to another site. The link has no fragment.
pub(crate) fn file(page: &str, link: &str) -> Option<PathBuf> {
    if let Some(path) = link.strip_prefix(FILES) {
        return Some(repository().join(path));
    }
    let page = repository().join("docs").join(page);
    (!link.contains("://")).then(|| if link.is_empty() { page } else { page.with_file_name(link) })
}

fn is_shown(page: &str) -> bool {
    page.starts_with("guides/") || GENERATED.iter().any(|it| page.starts_with(it))
}

#[test]
fn keeps_relative_links_inside_registry() {
    let docs = repository().join("docs").canonicalize().unwrap();
    let (mut links, mut broken) = (0, Vec::new());
    for page in tree::files(&docs, "").into_iter().filter(|it| is_shown(it)) {
        for rest in fs::read_to_string(docs.join(&page)).unwrap().split("](").skip(1) {
            let link = rest.split([')', '#']).next().unwrap();
            let Some(file) = file(&page, link) else { continue };
            links += 1;
            let Ok(file) = file.canonicalize() else {
                broken.push(format!("{page}: {link} does not exist"));
                continue;
            };
            let is_inside = file.strip_prefix(&docs).is_ok_and(|it| is_shown(it.to_str().unwrap()));
            if !is_inside && !link.starts_with(FILES) {
                broken.push(format!("{page}: a registry does not show {link}; link to {FILES}…"));
            }
        }
    }
    assert!(100 < links && broken.is_empty(), "of {links} links:\n{}", broken.join("\n"));
}
