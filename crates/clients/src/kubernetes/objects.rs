//! Requests for Kubernetes objects of any kind.

use async_recursion::async_recursion as boxed;
use formats::kubernetes::{Collection, ObjectKey};
use formats::stored_object::FIELD_MANAGER;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use kube_client::api::{
    DeleteParams, GetParams, ListParams, ObjectList, Patch, PatchParams, PostParams, Preconditions,
    WatchEvent, WatchParams,
};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::exchange::{Built, describe};
use super::{Api, CallError};

/// The number of objects that one request lists.
const PAGE_SIZE: u32 = 250;

/// An operation on one object.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// Reads the object.
    Get,
    /// Adds the object to its collection.
    Create(&'a Value),
    /// Applies the object with server-side apply.
    Apply(&'a Value),
    /// Applies a JSON merge patch.
    Patch(&'a Value),
    /// Applies a JSON merge patch to a subresource, such as `status`.
    PatchSubresource(&'a str, &'a Value),
    /// Deletes the object. With a `uid`, another object that has taken its name stays.
    Delete { uid: Option<&'a str> },
    /// Deletes a pod if its disruption budget allows that.
    Evict { uid: Option<&'a str> },
}

impl Request<'_> {
    pub(super) fn build(self, key: &ObjectKey) -> Built {
        let requests = key.collection.requests();
        let name = &key.name;
        let post = PostParams::default();
        let merge = PatchParams::default();
        let deletion = |uid: Option<&str>| DeleteParams {
            preconditions: uid
                .map(|it| Preconditions { uid: Some(it.to_owned()), resource_version: None }),
            ..DeleteParams::default()
        };
        match self {
            Self::Get => requests.get(name, &GetParams::default()),
            Self::Create(object) => requests.create(&post, object.to_string().into()),
            Self::Apply(object) => {
                let apply = PatchParams::apply(FIELD_MANAGER).force();
                requests.patch(name, &apply, &Patch::Apply(object))
            }
            Self::Patch(patch) => requests.patch(name, &merge, &Patch::Merge(patch)),
            Self::PatchSubresource(subresource, patch) => {
                requests.patch_subresource(subresource, name, &merge, &Patch::Merge(patch))
            }
            Self::Delete { uid } => requests.delete(name, &deletion(uid)),
            Self::Evict { uid } => {
                let eviction = json!({
                    "apiVersion": "policy/v1",
                    "kind": "Eviction",
                    "metadata": { "name": name },
                    "deleteOptions": deletion(uid),
                });
                requests.create_subresource("eviction", name, &post, eviction.to_string().into())
            }
        }
    }
}

fn selector_of(key: &ObjectKey) -> String {
    format!("metadata.name={}", key.name)
}

impl Api {
    /// Sends a request. Returns false if the object does not exist.
    ///
    /// # Errors
    /// The server rejects the request or does not respond.
    pub async fn request(&self, request: Request<'_>, key: &ObjectKey) -> Result<bool, CallError> {
        Ok(self.request_as::<IgnoredAny>(request, key).await?.is_some())
    }

    /// Reads an object. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// The server rejects the request or does not respond, or the response is not a `T`.
    pub async fn get<T: DeserializeOwned>(&self, key: &ObjectKey) -> Result<Option<T>, CallError> {
        self.request_as(Request::Get, key).await
    }

    /// Sends a request like [`Self::request`], and reads the response as a `T`.
    ///
    /// # Errors
    /// The server rejects the request or does not respond, or the response is not a `T`.
    pub async fn request_as<T: DeserializeOwned>(
        &self,
        request: Request<'_>,
        key: &ObjectKey,
    ) -> Result<Option<T>, CallError> {
        let answer = self.send(request.build(key)).await?;
        // An apply creates the object, so status 404 means that its namespace or its kind is missing.
        if matches!(request, Request::Apply(_)) {
            return answer.parse().map(Some);
        }
        answer.parse_found()
    }

    /// Lists all objects of a collection that match a field selector.
    ///
    /// # Errors
    /// The server rejects a request or does not respond.
    pub async fn list<T: Clone + DeserializeOwned>(
        &self,
        collection: &Collection,
        selector: &str,
    ) -> Result<Vec<T>, CallError> {
        self.list_with(collection, ListParams::default().fields(selector), |it| it).await
    }

    /// Lists the selected objects of a collection page by page, and keeps only what `reduce` returns for each.
    ///
    /// # Errors
    /// The server rejects a request or does not respond.
    pub async fn list_with<T: Clone + DeserializeOwned, Kept>(
        &self,
        collection: &Collection,
        selection: ListParams,
        reduce: impl Fn(T) -> Kept,
    ) -> Result<Vec<Kept>, CallError> {
        let mut all = Vec::new();
        let mut params = selection.limit(PAGE_SIZE);
        loop {
            let answer = self.send(collection.requests().list(&params)).await?;
            let Some(page) = answer.parse_found::<ObjectList<T>>()? else { return Ok(all) };
            all.extend(page.items.into_iter().map(&reduce));
            params.continue_token = page.metadata.continue_.filter(|it| !it.is_empty());
            if params.continue_token.is_none() {
                return Ok(all);
            }
        }
    }

    /// Lists the first objects of a collection. Also returns the number of all objects, unless the server does not tell it.
    ///
    /// # Errors
    /// The server rejects the request or does not respond.
    pub async fn first_page<T: Clone + DeserializeOwned>(
        &self,
        collection: &Collection,
        size: usize,
    ) -> Result<(Vec<T>, Option<usize>), CallError> {
        let size = u32::try_from(size).unwrap_or(PAGE_SIZE).min(PAGE_SIZE);
        let request = collection.requests().list(&ListParams::default().limit(size));
        let ObjectList { items, metadata, .. } = self.send(request).await?.parse()?;
        let remaining = match metadata.continue_.filter(|it| !it.is_empty()) {
            Some(_) => metadata.remaining_item_count.and_then(|it| usize::try_from(it).ok()),
            None => Some(0),
        };
        let count = remaining.map(|it| it + items.len());
        Ok((items, count))
    }

    /// Reads an object, and a recent resource version for [`Self::until_changed`]. The object's own version may be too old for a watch.
    ///
    /// # Errors
    /// The server rejects the request or does not respond.
    pub async fn get_for_watch<T: Clone + DeserializeOwned>(
        &self,
        key: &ObjectKey,
    ) -> Result<(Option<T>, String), CallError> {
        let params = ListParams::default().fields(&selector_of(key));
        let answer = self.send(key.collection.requests().list(&params)).await?;
        let mut list: ObjectList<T> = answer.parse()?;
        Ok((list.items.pop(), list.metadata.resource_version.unwrap_or_default()))
    }

    /// Waits until an object has changed since the resource version `since`. It may also return earlier, and has no timeout.
    ///
    /// # Errors
    /// The connection breaks.
    #[boxed]
    pub async fn until_changed(&self, key: &ObjectKey, since: &str) -> Result<(), CallError> {
        match self.watch::<IgnoredAny>(key, since).await {
            Ok(mut events) => drop(events.next().await),
            Err(error) if error.status().is_none() => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }

    /// Begins to watch an object. With an empty `since`, the first event has its present state.
    pub(super) async fn watch<T: Clone + DeserializeOwned + Send + 'static>(
        &self,
        key: &ObjectKey,
        since: &str,
    ) -> Result<BoxStream<'static, kube_client::Result<WatchEvent<T>>>, CallError> {
        let params = WatchParams::default().fields(&selector_of(key)).disable_bookmarks();
        let request = key.collection.requests().watch(&params, since)?;
        let call = describe(&request);
        let events = self.0.request_events(request).await;
        Ok(events.map_err(|it| CallError::of(&call, it))?.boxed())
    }
}
