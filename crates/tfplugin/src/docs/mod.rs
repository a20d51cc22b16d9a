//! Reference documentation in the layout that the registries expect, generated from schemas and examples.
//!
//! This module does no I/O: [`pages`] receives the text of the examples and returns the text of the pages. A test in the provider
//! compares the pages with the files in its repository.

mod attributes;
mod changes;
mod contract;
mod literal;
mod markdown;
mod page;
mod shared;

use page::{Kind, Subject};

use super::api::{Provider, Registry};
use super::model::Model;
use super::schema::Schema;

/// The size limit of a page. The registries accept only smaller pages.
pub const PAGE_LIMIT: usize = 500_000;

/// A generated page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The path relative to the `docs` directory, such as `resources/etcd_cluster.md`.
    pub path: String,
    /// Markdown with front matter.
    pub text: String,
}

/// Generates all pages of a provider: the index, then resources, data sources, ephemeral resources and actions, each sorted by name.
///
/// `provider` is the short name that prefixes all type names, such as `ha`. `example` is called with the path of each example file that
/// a page can include, and returns its text. The paths include `examples/provider/provider.tf` and, for a resource, `resource.tf`,
/// `import-by-identity.tf`, `import-by-string-id.tf` and `import.sh` in a directory such as `examples/resources/ha_etcd_cluster`.
pub fn pages<P: Provider>(
    registry: &Registry<P>,
    provider: &str,
    example: impl Fn(&str) -> Option<String>,
) -> Vec<Page> {
    let block = P::Config::schema(0);
    let served = served(registry);
    let mut pages = vec![index(provider, &block).index_page(&served, &example)];
    let links = shared::links(&served, provider);
    pages.extend(served.iter().zip(&links).map(|(it, links)| it.page(provider, links, &example)));
    pages
}

/// Generates the schema contract that users may rely on.
///
/// There is one file for the provider block and one for each type, such as `resources/ha_etcd_cluster.txt`. Each attribute has a line
/// with its type, who sets it, its default, its checks and the effect of changing it. In paths, `{}` and `[]` stand for one element of a
/// collection.
pub fn contract<P: Provider>(registry: &Registry<P>, provider: &str) -> Vec<Page> {
    let block = P::Config::schema(0);
    let served = served(registry);
    [index(provider, &block)].iter().chain(&served).map(Subject::contract).collect()
}

fn index<'a>(provider: &'a str, block: &'a Schema) -> Subject<'a> {
    Subject { kind: Kind::Provider, name: provider, schema: block, identity: None }
}

/// Lists the provider's types: resources, then data sources, ephemeral resources and actions, each sorted by name.
fn served<P: Provider>(registry: &Registry<P>) -> Vec<Subject<'_>> {
    let resources = registry.resources.iter().map(|(name, it)| Subject {
        kind: Kind::Resource,
        name,
        schema: it.schema(),
        identity: it.identity(),
    });
    let data_sources = registry.data_sources.iter().map(|(name, it)| Subject {
        kind: Kind::DataSource,
        name,
        schema: it.schema(),
        identity: None,
    });
    let ephemerals = registry.ephemerals.iter().map(|(name, it)| Subject {
        kind: Kind::Ephemeral,
        name,
        schema: it.schema(),
        identity: None,
    });
    let actions = registry.actions.iter().map(|(name, it)| Subject {
        kind: Kind::Action,
        name,
        schema: it.schema(),
        identity: None,
    });
    resources.chain(data_sources).chain(ephemerals).chain(actions).collect()
}
