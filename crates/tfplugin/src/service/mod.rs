//! The RPCs of the plugin protocol. Each decodes the request, calls the traits in [`api`](super::api), checks the result with the gate,
//! and encodes the response.

mod action;
mod apply;
mod data;
mod ephemeral;
mod exchange;
mod import;
mod plan;
mod provider;
mod read;
mod rpc;
mod schemas;
mod upgrade;

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::api::{AnyDataSource, AnyEphemeral, AnyResource, Client, Context, Provider, Registry};
use super::diagnostics::Diagnostic;
use super::schema::{Schema, TimeoutDefaults};
use super::serve::Lifecycle;
use super::value::Datum;

tokio::task_local! {
    /// The cancellation token of the call that this task runs.
    static TOKEN: CancellationToken;
}

/// A provider as a gRPC service.
pub struct Service<P: Provider>(Arc<Shared<P>>);

/// The state that all calls share. Each call moves a reference into its own task.
struct Shared<P: Provider> {
    registry: Registry<P>,
    lifecycle: Lifecycle,
    provider_schema: Schema,
    /// The client that `ConfigureProvider` created. In reattach mode, one process is configured repeatedly.
    client: RwLock<Option<Arc<Client<P>>>>,
}

/// The timeout of a create, update or delete whose resource declares none.
const DEFAULT_LIMIT: Duration = Duration::from_mins(20);
/// The default timeout of read-only operations: reads, plans, data sources and ephemeral resources.
const DEFAULT_OBSERVATION_LIMIT: Duration = Duration::from_mins(5);

impl<P: Provider> Service<P> {
    /// Creates a service whose provider is not yet configured.
    pub fn new(registry: Registry<P>, lifecycle: Lifecycle) -> Self {
        use super::model::Model;
        let provider_schema = P::Config::schema(0);
        let client = RwLock::new(None);
        Self(Arc::new(Shared { registry, lifecycle, provider_schema, client }))
    }
}

/// An operation that has its own timeout.
#[derive(Clone, Copy)]
enum Operation {
    Create,
    Update,
    Read,
    Delete,
}

impl<P: Provider> Shared<P> {
    fn client(&self) -> Result<Arc<Client<P>>, Diagnostic> {
        let client = self.client.read().unwrap_or_else(PoisonError::into_inner);
        client.clone().ok_or_else(|| {
            let detail = "The provider was called before it had a valid provider block, which Terraform \
                          sends first. Any errors in that block are shown before this error.";
            Diagnostic::error("The provider is not configured", detail)
        })
    }

    fn resource(&self, name: &str) -> Result<Arc<dyn AnyResource<Client<P>>>, Diagnostic> {
        self.registry.resources.get(name).cloned().ok_or_else(|| unknown_type("resource", name))
    }

    fn data_source(&self, name: &str) -> Result<Arc<dyn AnyDataSource<Client<P>>>, Diagnostic> {
        let found = self.registry.data_sources.get(name).cloned();
        found.ok_or_else(|| unknown_type("data source", name))
    }

    fn ephemeral(&self, name: &str) -> Result<Arc<dyn AnyEphemeral<Client<P>>>, Diagnostic> {
        let found = self.registry.ephemerals.get(name).cloned();
        found.ok_or_else(|| unknown_type("ephemeral resource", name))
    }

    fn token(&self) -> CancellationToken {
        TOKEN.try_with(Clone::clone).unwrap_or_else(|_| self.lifecycle.token())
    }

    /// Returns a context with the default timeout of read-only operations.
    fn read_context(&self) -> Context {
        Context::new(self.token(), DEFAULT_OBSERVATION_LIMIT)
    }

    /// Returns a context with the timeout from the object's `timeouts` attribute, or else the schema's default.
    fn context(&self, schema: &Schema, object: &Datum, operation: Operation) -> Context {
        Context::new(self.token(), limit(schema, object, operation))
    }
}

fn limit(schema: &Schema, object: &Datum, operation: Operation) -> Duration {
    let attribute = schema.attributes.iter().find(|it| it.rules.timeouts.is_some());
    let default = attribute.and_then(|it| it.rules.timeouts).unwrap_or(TimeoutDefaults {
        create: DEFAULT_LIMIT,
        update: DEFAULT_LIMIT,
        read: DEFAULT_OBSERVATION_LIMIT,
        delete: DEFAULT_LIMIT,
    });
    let (key, default) = match operation {
        Operation::Create => ("create", default.create),
        Operation::Update => ("update", default.update),
        Operation::Read => ("read", default.read),
        Operation::Delete => ("delete", default.delete),
    };
    let set = attribute.and_then(|it| object.get(it.name)?.get(key)?.as_str());
    set.and_then(|it| super::model::parse_duration(it).ok()).unwrap_or(default)
}

fn unknown_type(kind: &str, name: &str) -> Diagnostic {
    let detail = format!("There is no {kind} `{name}` in this version of the provider.");
    Diagnostic::error(format!("Unknown {kind}"), detail)
}
