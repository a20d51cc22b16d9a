//! Requests for Kubernetes objects of any kind.

use std::pin::Pin;

use async_recursion::async_recursion as boxed;
use http::{Method, StatusCode};
use hyper::body::Body as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Api, CallError};

/// The query of a server-side apply.
pub(super) const APPLY: &str = "?fieldManager=terraform-provider-ha&force=true";

/// An operation on an API path.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// Reads an object or a list.
    Get,
    /// Adds an object to a collection.
    Create(&'a Value),
    /// Applies an object with server-side apply.
    Apply(&'a Value),
    /// Applies a JSON merge patch.
    Patch(&'a Value),
    /// Deletes an object, with these `DeleteOptions`.
    Delete(&'a Value),
}

/// One page of a list.
#[derive(Deserialize)]
struct Page<T> {
    metadata: Option<PageMetadata>,
    items: Option<Vec<T>>,
}

#[derive(Deserialize)]
struct PageMetadata {
    /// The token with which the next page is requested.
    r#continue: Option<String>,
}

impl Api {
    /// Sends a request and returns the response's JSON body, or `None` if the object does not exist.
    ///
    /// # Errors
    /// The server rejects the request or does not respond.
    pub async fn request(
        &self,
        request: Request<'_>,
        path: &str,
    ) -> Result<Option<Value>, CallError> {
        self.request_as(request, path).await
    }

    /// Reads an object. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// The server rejects the request or does not respond, or the response is not a `T`.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, CallError> {
        self.request_as(Request::Get, path).await
    }

    /// Sends a request like [`Self::request`], and reads the response as a `T`.
    ///
    /// # Errors
    /// The server rejects the request or does not respond, or the response is not a `T`.
    pub async fn request_as<T: DeserializeOwned>(
        &self,
        request: Request<'_>,
        path: &str,
    ) -> Result<Option<T>, CallError> {
        let (method, query, body) = match request {
            Request::Get => (Method::GET, "", None),
            Request::Create(it) => (Method::POST, "", Some(it)),
            Request::Apply(it) => (Method::PATCH, APPLY, Some(it)),
            Request::Patch(it) => (Method::PATCH, "", Some(it)),
            Request::Delete(it) => (Method::DELETE, "", Some(it)),
        };
        let call = format!("{method} {path}");
        let answer =
            self.send(method, &format!("{path}{query}"), body.map(Value::to_string)).await?;
        let status = answer.status;
        if status == StatusCode::NOT_FOUND && query.is_empty() {
            return Ok(None);
        }
        if !status.is_success() {
            return Err(answer.into_error(call));
        }
        serde_json::from_slice(&answer.text).map(Some).map_err(|error| {
            let reported = format!("cannot parse the response: {error}");
            CallError::Status { call, status, reported }
        })
    }

    /// Waits until the object `name` of a collection has changed since the resource version `since`. It may also return earlier, and has
    /// no timeout.
    ///
    /// # Errors
    /// The connection breaks.
    #[boxed]
    pub async fn until_changed(
        &self,
        collection: &str,
        name: &str,
        since: &str,
    ) -> Result<(), CallError> {
        let path = format!(
            "{collection}?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={since}"
        );
        let mut events =
            self.begin(&format!("watch {collection}"), Method::GET, &path, None).await?.into_body();
        std::future::poll_fn(|it| Pin::new(&mut events).poll_frame(it)).await;
        Ok(())
    }

    /// Lists all objects of a collection that match a field selector, and follows pagination.
    ///
    /// # Errors
    /// The server rejects a request or does not respond.
    pub async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        selector: &str,
    ) -> Result<Vec<T>, CallError> {
        let (mut all, mut token) = (Vec::new(), String::new());
        loop {
            let path = format!("{path}?limit=250&fieldSelector={selector}&continue={token}");
            let Some(page) = self.get::<Page<T>>(&path).await? else { return Ok(all) };
            all.extend(page.items.into_iter().flatten());
            token = page.metadata.and_then(|it| it.r#continue).unwrap_or_default();
            if token.is_empty() {
                return Ok(all);
            }
        }
    }
}
