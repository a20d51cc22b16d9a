//! The trait for managed resources. Its result types make it impossible to drop state on an error.

use std::future::Future;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, Context, Provider};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::model::Model;
use crate::path::Path;

/// A managed resource.
///
/// # Guarantees
/// - Every value passed to a method has passed the schema and its checks. At apply, nothing configured is unknown.
/// - A change that the schema refuses never reaches `update`.
/// - Create, update and delete run to completion in their own task, even if the client cancels or disconnects.
/// - A panic becomes an error diagnostic, and the prior state is kept.
pub trait Resource: Send + Sync + Sized + 'static {
    /// The full type name: `ha_etcd_cluster`.
    const NAME: &'static str;
    /// True if the steps that [`Resource::plan`] lists include all restarts. A step for each changed attribute that
    /// [`restarts`](crate::schema::Rules::restarts) something is then added only to a plan without steps.
    const LISTS_RESTARTS: bool = false;
    /// True if the private data that a plan with [`Planning::replace`] has produced reaches the delete of that replacement.
    ///
    /// Terraform plans a replacement twice, as an update and as a create, and passes the private data of the second plan to the delete.
    /// With this setting, the second plan starts from the data of the first.
    const PASSES_PRIVATE_TO_REPLACEMENT: bool = false;
    /// The schema version of the stored object. Increase it when old states need [`Resource::upgrade`].
    const VERSION: i64 = 0;
    /// The version of the stored identity.
    const IDENTITY_VERSION: i64 = 0;
    /// The provider that serves this resource.
    type Provider: Provider;
    /// The model of the configuration and the state.
    type Model: Model;
    /// The model of the resource identity, or [`Nothing`](crate::model::Nothing) if the resource has none.
    type Identity: Model;
    /// Private data that is stored with the state and never shown. It must not contain secrets.
    type Private: Serialize + DeserializeOwned + Clone + Default + Send + Sync;

    /// Returns the words that follow the type in the title of a plan's steps. By default, they are the object's `name` or `id`. Terraform
    /// merges warnings with equal titles, so they must differ between any two objects.
    fn title(_model: &Self::Model) -> Option<String> {
        None
    }

    /// Validates the configuration beyond the schema's checks, without contacting any remote system. Values may be unknown.
    fn validate(&self, _config: &Self::Model) -> Diagnostics {
        Diagnostics::new()
    }

    /// Completes the plan of a create or update and lists its steps. The plan must depend only on the configuration, prior state and
    /// private data, because Terraform plans again during apply.
    fn plan(
        &self,
        _client: &Client<Self::Provider>,
        _change: &mut Planning<Self>,
        _context: &Context,
    ) -> impl Future<Output = Diagnostics> + Send {
        async { Diagnostics::new() }
    }

    /// Returns errors if the object's state forbids destroying it. This is called when a destroy or replacement is planned, and again at
    /// apply. With `-replace` or a tainted object, only the call at apply happens.
    fn protects(&self, _object: &Object<Self>) -> Diagnostics {
        Diagnostics::new()
    }

    /// Creates the object.
    fn create(
        &self,
        client: &Client<Self::Provider>,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> impl Future<Output = Created<Self>> + Send;

    /// Refreshes the object's state.
    fn read(
        &self,
        client: &Client<Self::Provider>,
        object: Object<Self>,
        context: &Context,
    ) -> impl Future<Output = Read<Self>> + Send;

    /// Changes the object in place.
    fn update(
        &self,
        client: &Client<Self::Provider>,
        prior: Object<Self>,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> impl Future<Output = Applied<Self>> + Send;

    /// Destroys the object.
    fn delete(
        &self,
        client: &Client<Self::Provider>,
        object: Object<Self>,
        context: &Context,
    ) -> impl Future<Output = Deleted<Self>> + Send;

    /// Returns the identity of an object with this state. `known` is the identity that was stored earlier or given to an import.
    /// Returning `None` keeps `known`.
    fn identify(
        &self,
        _state: &Self::Model,
        _known: Option<&Self::Identity>,
    ) -> Option<Self::Identity> {
        None
    }

    /// Finds an existing object to import. A read follows, so the state only has to contain the values that `read` needs.
    ///
    /// # Errors
    /// The object does not exist, or the lookup failed.
    fn import(
        &self,
        _client: &Client<Self::Provider>,
        _key: ImportKey<Self::Identity>,
        _context: &Context,
    ) -> impl Future<Output = Result<Imported<Self>, Diagnostics>> + Send {
        async {
            let detail = format!("{} does not support import.", Self::NAME);
            Err(Diagnostic::error("This resource cannot be imported", detail).into())
        }
    }

    /// Upgrades a stored object from version `from`, which is older than [`Resource::VERSION`], to the current schema. In the result,
    /// keys that are not in the schema are ignored and missing keys become null.
    ///
    /// # Errors
    /// There is no upgrade from that version.
    fn upgrade(
        &self,
        from: i64,
        _state: serde_json::Value,
    ) -> Result<serde_json::Value, Diagnostic> {
        let (name, now) = (Self::NAME, Self::VERSION);
        let detail = format!(
            "The state of {name} has schema version {from}, which cannot be upgraded to version {now}."
        );
        Err(Diagnostic::error("Unsupported schema version in the state", detail))
    }
}

/// A stored object.
pub struct Object<R: Resource> {
    /// The last observed state.
    pub state: R::Model,
    /// The provider's private data for the object.
    pub private: R::Private,
    /// The resource identity. It is `None` in states written before the resource had an identity.
    pub identity: Option<R::Identity>,
}

/// The desired state for a create or update.
pub struct Wanted<R: Resource> {
    /// The planned state. Computed values in it may still be unknown.
    pub planned: R::Model,
    /// The configuration, which holds the write-only values.
    pub config: R::Model,
    /// The private data that the plan produced.
    pub private: R::Private,
}

/// The state that an operation reached, and any problems that it met.
pub struct Applied<R: Resource> {
    /// The current state. Attributes whose change was not completed keep their prior value.
    pub state: R::Model,
    /// The private data to store with the state.
    pub private: R::Private,
    /// Errors and warnings. An error means that the object differs from the plan.
    pub diags: Diagnostics,
}

/// The result of a create.
pub enum Created<R: Resource> {
    /// The object exists. If there is an error, Terraform marks the object as tainted and will destroy it.
    Made(Applied<R>),
    /// No state is recorded, so the next apply starts over. The errors explain what was done and what to do next.
    Nothing(Diagnostics),
}

/// The result of a read.
pub enum Read<R: Resource> {
    /// The object exists and has this state.
    Present(Applied<R>),
    /// The object is confirmed to no longer exist.
    Gone,
    /// The object could not be read. The stored state is kept.
    Failed(Diagnostics),
}

/// The result of a delete.
pub enum Deleted<R: Resource> {
    /// The object was deleted. Warnings may mention data that was set aside.
    Gone(Diagnostics),
    /// The object still exists in this state. The diagnostics give the reason.
    Remains(Applied<R>),
}

/// The key by which the user names an object to import.
#[derive(Clone, Debug)]
pub enum ImportKey<I> {
    /// The ID given to `terraform import` or as `id = "…"` in an `import` block.
    Id(String),
    /// The resource identity.
    Identity(I),
}

/// An object found by an import.
pub struct Imported<R: Resource> {
    /// The object, with at least the values that `read` needs.
    pub object: Object<R>,
    /// Warnings.
    pub diags: Diagnostics,
}

/// A plan in progress, for a create (`prior` is `None`) or an update.
pub struct Planning<R: Resource> {
    /// The configuration.
    pub config: R::Model,
    /// The stored object.
    pub prior: Option<Object<R>>,
    /// The planned state, with defaults and computed values already filled in.
    pub planned: R::Model,
    /// The private data to pass to apply. It starts as the stored private data.
    pub private: R::Private,
    /// Attributes that force a replacement, in addition to those that the schema declares.
    pub replace: Vec<Path>,
    /// The steps that applying this plan will perform. They are shown to the user in a single warning, and in the attribute that
    /// [`lists_steps`](crate::schema::Rules::lists_steps) if the model has one.
    pub steps: Vec<String>,
}
