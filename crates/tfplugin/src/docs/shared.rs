//! Nested objects that several types have in common. One page describes such an object, and all other places link to that description.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::attributes::{anchor, shape_text};
use super::markdown::code;
use super::page::{Kind, Subject};
use crate::schema::{Attribute, Change};

/// The number of pages from which an object is described only once. Below it, a copy serves the reader better than a link.
const MIN_PAGES: usize = 3;

/// The Markdown links that take the place of a page's nested sections, by the anchors of those sections.
pub(super) type Links = BTreeMap<String, String>;

/// An attribute that holds nested objects.
struct Place<'a> {
    /// The index of the type in the list of all types.
    page: usize,
    path: Vec<&'a str>,
    attribute: &'a Attribute,
}

impl Place<'_> {
    /// Returns true for a computed top-level attribute. Other types take such an object as a whole.
    fn is_output(&self) -> bool {
        self.path.len() == 1 && !self.attribute.rules.is_configurable()
    }

    /// Returns true if each field of the object is configurable and has its own rule for changes. The object's description is then the
    /// same under any parent attribute.
    fn is_self_contained(&self) -> bool {
        let has_own_rule =
            |it: &Attribute| it.rules.is_configurable() && it.rules.change != Change::Inherited;
        self.attribute.nested().is_some_and(|(_, nested)| nested.iter().all(has_own_rule))
    }

    /// Returns true if a link replaces an object around this one, so that the page does not show this one.
    fn is_hidden(&self, links: &[Links]) -> bool {
        (1..self.path.len()).any(|end| links[self.page].contains_key(&anchor(&self.path[..end])))
    }
}

/// Returns the links of each type's page, in the order of `served`.
pub(super) fn links(served: &[Subject<'_>], provider: &str) -> Vec<Links> {
    let mut objects = BTreeMap::new();
    for (page, subject) in served.iter().enumerate() {
        collect(&subject.schema.attributes, page, &[], &mut objects);
    }
    // An object's fingerprint contains those of the objects in it, so this order puts the outer ones first.
    let mut objects: Vec<_> = objects.into_iter().collect();
    objects.sort_by_key(|(fingerprint, _)| Reverse(fingerprint.len()));

    let mut links = vec![Links::new(); served.len()];
    for (_, mut places) in objects {
        places.retain(|it| !it.is_hidden(&links));
        let Some(home) = home(&places, served) else { continue };
        let subject = &served[home.page];
        let title = format!("{} of {}", code(&home.path.join(".")), code(subject.name));
        let link = format!("[{title}](../{}#{})", subject.path(provider), anchor(&home.path));
        for place in places.iter().filter(|it| it.page != home.page || it.path != home.path) {
            links[place.page].insert(anchor(&place.path), link.clone());
        }
    }
    links
}

/// Adds the place of each nested object to `objects`, under the object's fingerprint.
fn collect<'a>(
    attributes: &'a [Attribute],
    page: usize,
    parent: &[&'a str],
    objects: &mut BTreeMap<String, Vec<Place<'a>>>,
) {
    for attribute in attributes {
        let Some((_, nested)) = attribute.nested() else { continue };
        // Timeouts look alike, but each type has its own defaults.
        if attribute.rules.timeouts.is_some() {
            continue;
        }
        let path = [parent, &[attribute.name]].concat();
        collect(nested, page, &path, objects);
        objects.entry(fingerprint(nested)).or_default().push(Place { page, path, attribute });
    }
}

/// Returns a text that is equal for objects with the same names, types and descriptions.
fn fingerprint(attributes: &[Attribute]) -> String {
    let describe = |it: &Attribute| {
        let inner = it.nested().map(|(_, nested)| fingerprint(nested)).unwrap_or_default();
        format!("{} {} {} ({inner})", it.name, shape_text(&it.shape), it.description)
    };
    attributes.iter().map(describe).collect::<Vec<_>>().join("\n")
}

/// Chooses the place that describes an object: the output that yields it, or else the first resource that uses its most common name.
/// Returns `None` if each place needs its own description.
fn home<'a, 'b>(places: &'a [Place<'b>], served: &[Subject<'_>]) -> Option<&'a Place<'b>> {
    let pages: BTreeSet<_> = places.iter().map(|it| it.page).collect();
    if pages.len() < MIN_PAGES {
        return None;
    }
    if let Some(output) = places.iter().find(|it| it.is_output()) {
        return Some(output);
    }
    let namesakes = |name: &str| places.iter().filter(|it| it.attribute.name == name).count();
    // Only the page of a resource shows the effects of changes.
    let in_resources = places.iter().filter(|it| served[it.page].kind == Kind::Resource);
    let candidates = in_resources.filter(|it| it.is_self_contained());
    candidates.min_by_key(|it| (Reverse(namesakes(it.attribute.name)), it.path.len()))
}
