//! The layout of a page: front matter, title, description, example, argument reference and import.

use super::Page;
use super::attributes::{identity_reference, reference};
use super::contract;
use super::markdown::{block, clean, code, item, sentence, summary};
use super::shared::Links;
use crate::schema::Schema;

/// The kind of block that a page documents.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Provider,
    Resource,
    DataSource,
    Ephemeral,
    Action,
}

/// The provider or type that a page documents.
pub(super) struct Subject<'a> {
    pub(super) kind: Kind,
    /// The full type name, such as `ha_etcd_cluster`, or the provider's short name.
    pub(super) name: &'a str,
    pub(super) schema: &'a Schema,
    pub(super) identity: Option<&'a Schema>,
}

type Example<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Kind {
    fn title(self) -> &'static str {
        match self {
            Self::Provider => "Provider",
            Self::Resource => "Resource",
            Self::DataSource => "Data Source",
            Self::Ephemeral => "Ephemeral Resource",
            Self::Action => "Action",
        }
    }

    fn dir(self) -> &'static str {
        match self {
            Self::Provider => "provider",
            Self::Resource => "resources",
            Self::DataSource => "data-sources",
            Self::Ephemeral => "ephemeral-resources",
            Self::Action => "actions",
        }
    }

    fn example(self) -> &'static str {
        match self {
            Self::Provider => "provider.tf",
            Self::Resource => "resource.tf",
            Self::DataSource => "data-source.tf",
            Self::Ephemeral => "ephemeral-resource.tf",
            Self::Action => "action.tf",
        }
    }
}

impl Subject<'_> {
    /// Returns the path of the type's page, relative to the `docs` directory.
    pub(super) fn path(&self, provider: &str) -> String {
        let stem = self.name.strip_prefix(provider).and_then(|it| it.strip_prefix('_'));
        format!("{}/{}.md", self.kind.dir(), stem.unwrap_or(self.name))
    }

    /// Renders the page of a resource, data source, ephemeral resource or action.
    pub(super) fn page(&self, provider: &str, links: &Links, example: Example<'_>) -> Page {
        let (name, title) = (self.name, self.kind.title());
        let dir = self.kind.dir();
        let shown = |file: &str| example(&format!("examples/{dir}/{name}/{file}"));
        let page_title = format!("{name} {title} - {provider}");
        let mut parts = vec![
            front_matter(&page_title, true, &self.summary()),
            format!("# {name} ({title})\n"),
            paragraph(&self.schema.description),
        ];
        match self.kind {
            Kind::Ephemeral => parts.push(format!("> **Note:** {EPHEMERAL}\n")),
            Kind::Action => parts.push(format!("> **Note:** {ACTION}\n")),
            Kind::Provider | Kind::Resource | Kind::DataSource => {}
        }
        parts.extend(shown(self.kind.example()).map(|it| usage(&it)));
        parts.push(self.reference(links));
        parts.push(self.import(&shown));
        Page { path: self.path(provider), text: joined(parts) }
    }

    /// Renders the provider's index page, which also lists the types in `served`.
    pub(super) fn index_page(&self, served: &[Subject<'_>], example: Example<'_>) -> Page {
        let name = self.name;
        let shown = example(&format!("examples/{}/{}", self.kind.dir(), self.kind.example()));
        let parts = vec![
            front_matter(&format!("{name} Provider"), false, &self.summary()),
            format!("# {name} Provider\n"),
            paragraph(&self.schema.description),
            shown.map(|it| usage(&it)).unwrap_or_default(),
            contents(served),
            self.reference(&Links::new()),
        ];
        Page { path: "index.md".to_owned(), text: joined(parts) }
    }

    pub(super) fn contract(&self) -> Page {
        let path = format!("{}/{}.txt", self.kind.dir(), self.name);
        Page { path, text: contract::text(self.schema, self.identity) }
    }

    fn summary(&self) -> String {
        let summary = summary(&self.schema.description);
        if !summary.is_empty() {
            return summary;
        }
        format!("{} {}.", self.kind.title(), self.name)
    }

    fn reference(&self, links: &Links) -> String {
        let reference = reference(&self.schema.attributes, self.kind == Kind::Resource, links);
        let nothing = match self.kind {
            Kind::Provider => "The provider block takes no arguments.\n",
            _ => "There are no arguments.\n",
        };
        let text = if reference.is_empty() { nothing } else { &reference };
        format!("## Schema\n\n{text}")
    }

    fn import(&self, shown: &dyn Fn(&str) -> Option<String>) -> String {
        let (by_identity, by_id) =
            (shown("import-by-identity.tf"), shown("import-by-string-id.tf"));
        let command = shown("import.sh");
        if [&by_identity, &by_id, &command].iter().all(|it| it.is_none()) && self.identity.is_none()
        {
            return String::new();
        }
        let mut parts = vec!["## Import\n".to_owned()];
        let mut part = |text: &str, language: &str, example: Option<String>| {
            parts.extend(example.map(|it| format!("{text}\n\n{}", block(language, &it))));
        };
        part(BY_ID, "terraform", by_id);
        part(BY_COMMAND, "shell", command);
        if self.identity.is_some() || by_identity.is_some() {
            let shown = by_identity.map(|it| format!("\n{}", block("terraform", &it)));
            parts.push(format!("{BY_IDENTITY}\n{}", shown.unwrap_or_default()));
        }
        if let Some(identity) = self.identity {
            let heading = "### Identity Schema\n";
            parts.extend([heading.to_owned(), paragraph(&identity.description)]);
            parts.push(identity_reference(&identity.attributes));
        }
        joined(parts)
    }
}

const EPHEMERAL: &str = "Ephemeral resources need Terraform 1.10 or OpenTofu 1.11.";
const ACTION: &str = "Actions need Terraform 1.14. Older versions cannot parse an `action` block.";
const BY_ID: &str =
    "An `import` block identifies an existing object by its ID (Terraform 1.5, OpenTofu 1.6):";
const BY_COMMAND: &str =
    "The `import` command takes the same ID, and writes to the state immediately:";
const BY_IDENTITY: &str = "Since Terraform 1.12 and OpenTofu 1.12, an `import` block can identify the object \
                           by its identity instead:";

/// Joins the non-empty parts with a blank line between them.
fn joined(parts: Vec<String>) -> String {
    parts.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join("\n")
}

/// Renders the front matter. An index page must not have a subcategory, and every other page needs one.
fn front_matter(page_title: &str, has_subcategory: bool, description: &str) -> String {
    let subcategory = if has_subcategory { "subcategory: \"\"\n" } else { "" };
    format!(
        "---\n# Generated from the schema and the examples. Manual edits are overwritten.\n\
         page_title: \"{page_title}\"\n{subcategory}description: |-\n  {description}\n---\n"
    )
}

fn paragraph(markdown: &str) -> String {
    let text = clean(markdown);
    if text.is_empty() { text } else { format!("{text}\n") }
}

fn usage(example: &str) -> String {
    format!("## Example Usage\n\n{}", block("terraform", example))
}

/// Renders the list of the provider's types, each with the first sentence of its description.
fn contents(served: &[Subject<'_>]) -> String {
    let mut text = String::from("## Contents\n\n");
    if served.is_empty() {
        text.push_str(
            "This version serves no resources, no data sources and no ephemeral resources.\n",
        );
    }
    for subject in served {
        let summary = subject.summary();
        let first = summary.split_once(". ").map_or(summary.as_str(), |(first, _)| first);
        let (name, title) = (code(subject.name), subject.kind.title().to_lowercase());
        text.push_str(&item('-', &format!("{name} ({title}): {}", sentence(&clean(first)))));
    }
    text
}
