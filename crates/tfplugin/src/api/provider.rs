//! The `Provider` trait and the registry of the types that a provider serves.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use super::{
    Action, AnyAction, AnyDataSource, AnyEphemeral, AnyResource, Context, DataSource, Ephemeral,
    Resource, erase_action, erase_data_source, erase_ephemeral, erase_resource,
};
use crate::diagnostics::Diagnostics;
use crate::model::Model;
use crate::schema::Flaw;

/// The client that [`Provider::configure`] creates for the provider's resources.
pub type Client<P> = <P as Provider>::Client;

/// A provider, which turns its configuration block into a client.
pub trait Provider: Send + Sync + Sized + 'static {
    /// The model of the provider block.
    type Config: Model;
    /// The client that is built from the configuration and passed to every operation.
    type Client: Send + Sync + 'static;

    /// Validates the provider block beyond the schema's checks. Values may be unknown.
    fn validate(&self, _config: &Self::Config) -> Diagnostics {
        Diagnostics::new()
    }

    /// Creates the client, without contacting any remote system. Values may be unknown during a plan.
    ///
    /// # Errors
    /// The configuration cannot be used.
    fn configure(
        &self,
        config: Self::Config,
        context: &Context,
    ) -> impl Future<Output = Result<Self::Client, Diagnostics>> + Send;
}

/// A provider and all the types that it serves. Types are looked up by their full name.
pub struct Registry<P: Provider> {
    pub(crate) provider: P,
    /// The type-erased resources, by type name.
    pub resources: BTreeMap<&'static str, Arc<dyn AnyResource<P::Client>>>,
    pub(crate) data_sources: BTreeMap<&'static str, Arc<dyn AnyDataSource<P::Client>>>,
    pub(crate) ephemerals: BTreeMap<&'static str, Arc<dyn AnyEphemeral<P::Client>>>,
    pub(crate) actions: BTreeMap<&'static str, Arc<dyn AnyAction<P::Client>>>,
}

impl<P: Provider> Registry<P> {
    /// Creates a registry with no types.
    pub fn new(provider: P) -> Self {
        Self {
            provider,
            resources: BTreeMap::new(),
            data_sources: BTreeMap::new(),
            ephemerals: BTreeMap::new(),
            actions: BTreeMap::new(),
        }
    }

    /// Registers a resource.
    #[must_use]
    pub fn resource<R: Resource<Provider = P>>(mut self, resource: R) -> Self {
        self.resources.insert(R::NAME, erase_resource(resource));
        self
    }

    /// Registers a data source.
    #[must_use]
    pub fn data_source<D: DataSource<Provider = P>>(mut self, source: D) -> Self {
        self.data_sources.insert(D::NAME, erase_data_source(source));
        self
    }

    /// Registers an ephemeral resource.
    #[must_use]
    pub fn ephemeral<E: Ephemeral<Provider = P>>(mut self, ephemeral: E) -> Self {
        self.ephemerals.insert(E::NAME, erase_ephemeral(ephemeral));
        self
    }

    /// Registers an action.
    #[must_use]
    pub fn action<A: Action<Provider = P>>(mut self, action: A) -> Self {
        self.actions.insert(A::NAME, erase_action(action));
        self
    }

    /// Returns all mistakes in all schemas, each with a label for its schema, such as `resource ha_dns_record`. A provider's tests
    /// should assert that the list is empty.
    pub fn flaws(&self) -> Vec<(String, Flaw)> {
        let mut flaws = Vec::new();
        let mut found = |of: String, new: Vec<Flaw>| {
            flaws.extend(new.into_iter().map(|flaw| (of.clone(), flaw)));
        };
        found("provider".to_owned(), P::Config::schema(0).flaws());
        for (name, resource) in &self.resources {
            found(format!("resource {name}"), resource.schema().flaws());
            if let Some(identity) = resource.identity() {
                found(format!("identity of {name}"), identity.identity_flaws());
            }
        }
        for (name, source) in &self.data_sources {
            found(format!("data source {name}"), source.schema().flaws());
        }
        for (name, ephemeral) in &self.ephemerals {
            found(format!("ephemeral resource {name}"), ephemeral.schema().flaws());
        }
        for (name, action) in &self.actions {
            found(format!("action {name}"), action.schema().flaws());
        }
        flaws
    }
}
