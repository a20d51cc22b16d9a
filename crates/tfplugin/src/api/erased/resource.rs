//! Type-erased wrapper for managed resources.

use std::sync::Arc;

use bytes::Bytes;

use super::{Erased, Planned, Saved, Written, or_return, private, private_bytes};
use crate::api::{
    Applied, Client, Context, Created, Deleted, ImportKey, Object, Planning, Read, Resource, Wanted,
};
use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::model::{Model, decode, encode_over};
use crate::plan::{with_steps, with_steps_of, without_steps};
use crate::schema::Schema;
use crate::value::Datum;

/// A type-erased [`Resource`].
#[tonic::async_trait]
pub trait AnyResource<C>: Send + Sync {
    /// Returns the schema of the resource's model.
    fn schema(&self) -> &Schema;
    /// Returns the schema of the resource's identity, if it has one.
    fn identity(&self) -> Option<&Schema>;
    /// Returns [`Resource::LISTS_RESTARTS`].
    fn lists_restarts(&self) -> bool {
        false
    }
    /// Validates a configuration.
    fn validate(&self, config: &Datum) -> Diagnostics;
    /// Returns errors if the object is protected against deletion.
    fn protects(&self, saved: &Saved) -> Diagnostics;
    /// Plans the creation or update of an object.
    async fn plan(
        &self,
        client: &C,
        config: &Datum,
        prior: Option<&Saved>,
        planned: &Datum,
        context: &Context,
    ) -> Planned;
    /// Creates the object.
    async fn create(
        &self,
        client: &C,
        config: &Datum,
        planned: &Saved,
        context: &Context,
    ) -> Written;
    /// Refreshes the object's state.
    async fn read(&self, client: &C, saved: &Saved, context: &Context) -> Written;
    /// Updates the object in place.
    async fn update(
        &self,
        client: &C,
        config: &Datum,
        prior: &Datum,
        planned: &Saved,
        context: &Context,
    ) -> Written;
    /// Deletes the object.
    async fn delete(&self, client: &C, saved: &Saved, context: &Context) -> Written;
    /// Imports an existing object.
    async fn import(&self, client: &C, key: ImportKey<Datum>, context: &Context) -> Written;
    /// Upgrades a state from schema version `from` to the current version.
    ///
    /// # Errors
    /// The state cannot be upgraded from that version.
    fn upgrade(&self, from: i64, state: serde_json::Value)
    -> Result<serde_json::Value, Diagnostic>;
}

/// Wraps a resource in the type-erased [`AnyResource`] interface.
pub fn erase_resource<R: Resource>(inner: R) -> Arc<dyn AnyResource<Client<R::Provider>>> {
    let identity = R::Identity::schema(R::IDENTITY_VERSION);
    let identity = (!identity.attributes.is_empty()).then_some(identity);
    Arc::new(Erased { inner, schema: R::Model::schema(R::VERSION), identity })
}

#[tonic::async_trait]
impl<R: Resource> AnyResource<Client<R::Provider>> for Erased<R> {
    fn schema(&self) -> &Schema {
        &self.schema
    }

    fn identity(&self) -> Option<&Schema> {
        self.identity.as_ref()
    }

    fn lists_restarts(&self) -> bool {
        R::LISTS_RESTARTS
    }

    fn validate(&self, config: &Datum) -> Diagnostics {
        decode(config).map_or_else(|errors| errors, |config| self.inner.validate(&config))
    }

    fn protects(&self, saved: &Saved) -> Diagnostics {
        object::<R>(saved).map_or_else(|errors| errors, |object| self.inner.protects(&object))
    }

    async fn plan(
        &self,
        client: &Client<R::Provider>,
        config: &Datum,
        prior: Option<&Saved>,
        planned: &Datum,
        context: &Context,
    ) -> Planned {
        let stopped = |diags| Planned { diags, ..Planned::default() };
        let (configured, before) = (config, prior.map(|it| &it.state));
        let config = or_return!(decode(config), stopped);
        let unchanged = prior.map(|it| it.private.clone()).unwrap_or_default();
        let prior = or_return!(prior.map(object::<R>).transpose(), stopped);
        let model = or_return!(decode(planned), stopped);
        let private = match &prior {
            Some(prior) => prior.private.clone(),
            None if R::PASSES_PRIVATE_TO_REPLACEMENT => {
                or_return!(stored_private(&context.replaced_private), stopped)
            }
            None => R::Private::default(),
        };
        let (replace, steps) = (Vec::new(), Vec::new());
        let mut change = Planning { config, prior, planned: model, private, replace, steps };
        let mut diags = self.inner.plan(client, &mut change, context).await;
        let state = encode_over(&change.planned, planned);
        let saved = Saved {
            state: with_steps(&self.schema.attributes, configured, before, state, &change.steps),
            private: private_bytes(&change.private, &unchanged, &mut diags),
            identity: Datum::Null,
        };
        let title = R::title(&change.planned);
        Planned { saved, replace: change.replace, steps: change.steps, title, diags }
    }

    async fn create(
        &self,
        client: &Client<R::Provider>,
        config: &Datum,
        planned: &Saved,
        context: &Context,
    ) -> Written {
        let nothing = |diags| Written { saved: None, diags };
        let wanted = or_return!(wanted::<R>(config, planned), nothing);
        match self.inner.create(client, wanted, context).await {
            Created::Made(applied) => self.written(applied, planned),
            Created::Nothing(diags) => nothing(diags),
        }
    }

    async fn read(
        &self,
        client: &Client<R::Provider>,
        saved: &Saved,
        context: &Context,
    ) -> Written {
        let unchanged = |diags| Written { saved: Some(saved.clone()), diags };
        let object = or_return!(object::<R>(saved), unchanged);
        match self.inner.read(client, object, context).await {
            Read::Present(applied) => self.written(applied, saved),
            Read::Gone => Written::default(),
            Read::Failed(diags) => unchanged(diags),
        }
    }

    async fn update(
        &self,
        client: &Client<R::Provider>,
        config: &Datum,
        prior: &Datum,
        planned: &Saved,
        context: &Context,
    ) -> Written {
        // The steps are not a change to apply, so the resource must not see them as a difference.
        let state = with_steps_of(&self.schema.attributes, prior.clone(), &planned.state);
        // Terraform sends only the planned private data, so the prior object uses it too.
        let before = Saved { state, ..planned.clone() };
        let unchanged = |diags| Written { saved: Some(before.clone()), diags };
        let prior = or_return!(object::<R>(&before), unchanged);
        let wanted = or_return!(wanted::<R>(config, planned), unchanged);
        let applied = self.inner.update(client, prior, wanted, context).await;
        self.written(applied, planned)
    }

    async fn delete(
        &self,
        client: &Client<R::Provider>,
        saved: &Saved,
        context: &Context,
    ) -> Written {
        let unchanged = |diags| Written { saved: Some(saved.clone()), diags };
        let object = or_return!(object::<R>(saved), unchanged);
        let protected = self.inner.protects(&object);
        if protected.has_errors() {
            return unchanged(protected);
        }
        match self.inner.delete(client, object, context).await {
            // An error means that part of the object still exists, even though the result is `Gone`.
            Deleted::Gone(diags) if diags.has_errors() => unchanged(diags),
            Deleted::Gone(diags) => Written { saved: None, diags },
            Deleted::Remains(applied) => self.written(applied, saved),
        }
    }

    async fn import(
        &self,
        client: &Client<R::Provider>,
        key: ImportKey<Datum>,
        context: &Context,
    ) -> Written {
        let nothing = |diags| Written { saved: None, diags };
        let (key, named) = match key {
            ImportKey::Id(id) => (ImportKey::Id(id), None),
            ImportKey::Identity(identity) => {
                let identity: R::Identity = or_return!(decode(&identity), nothing);
                (ImportKey::Identity(identity.clone()), Some(identity))
            }
        };
        let imported = or_return!(self.inner.import(client, key, context).await, nothing);
        let Object { state, private, identity } = imported.object;
        let known = identity.or(named);
        let applied = Applied { state, private, diags: imported.diags };
        let mut written = self.stored(applied, known.as_ref(), &Saved::default());
        if let Some(saved) = &mut written.saved {
            saved.state = without_steps(&self.schema.attributes, std::mem::take(&mut saved.state));
        }
        written
    }

    fn upgrade(
        &self,
        from: i64,
        state: serde_json::Value,
    ) -> Result<serde_json::Value, Diagnostic> {
        self.inner.upgrade(from, state)
    }
}

impl<R: Resource> Erased<R> {
    /// Encodes the result of an operation on top of `over`, the stored or planned object that the operation started from.
    fn written(&self, applied: Applied<R>, over: &Saved) -> Written {
        // An identity written by another provider version may fail to decode. It is then derived again.
        let known = identity::<R>(over);
        self.stored(applied, known.as_ref(), over)
    }

    fn stored(&self, applied: Applied<R>, known: Option<&R::Identity>, over: &Saved) -> Written {
        let mut diags = applied.diags;
        let identity = self.inner.identify(&applied.state, known);
        let identity = identity.as_ref().or(known);
        let saved = Saved {
            state: encode_over(&applied.state, &over.state),
            private: private_bytes(&applied.private, &over.private, &mut diags),
            identity: identity.map_or(Datum::Null, |it| Datum::Map(it.encode_object())),
        };
        Written { saved: Some(saved), diags }
    }
}

fn object<R: Resource>(saved: &Saved) -> Result<Object<R>, Diagnostics> {
    let state = decode(&saved.state)?;
    let private = stored_private(&saved.private)?;
    Ok(Object { state, private, identity: identity::<R>(saved) })
}

fn wanted<R: Resource>(config: &Datum, planned: &Saved) -> Result<Wanted<R>, Diagnostics> {
    let private = stored_private(&planned.private)?;
    Ok(Wanted { planned: decode(&planned.state)?, config: decode(config)?, private })
}

fn identity<R: Resource>(saved: &Saved) -> Option<R::Identity> {
    saved.identity.entries().and_then(|_| decode(&saved.identity).ok())
}

/// Decodes private data. Empty data, as after an import or from an older provider version, yields the default.
fn stored_private<T: serde::de::DeserializeOwned + Default>(
    bytes: &Bytes,
) -> Result<T, Diagnostics> {
    if bytes.is_empty() { Ok(T::default()) } else { private(bytes) }
}
