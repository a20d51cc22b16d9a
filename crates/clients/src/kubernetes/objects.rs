//! Requests for Kubernetes objects of any kind, as JSON.

use http::{Method, StatusCode};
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
        match (answer.status, serde_json::from_slice::<Value>(&answer.text)) {
            (StatusCode::NOT_FOUND, _) if query.is_empty() => Ok(None),
            (status, Ok(object)) if status.is_success() => Ok(Some(object)),
            (status, Ok(refusal)) => {
                let reported = refusal["message"].as_str().unwrap_or_default().to_owned();
                Err(CallError::Status { call, status, reported })
            }
            _ => Err(answer.into_error(call)),
        }
    }

    /// Lists all objects of a collection that match a field selector, and follows pagination.
    ///
    /// # Errors
    /// The server rejects a request or does not respond.
    pub async fn list(&self, path: &str, selector: &str) -> Result<Vec<Value>, CallError> {
        let (mut all, mut token) = (Vec::new(), String::new());
        loop {
            let path = format!("{path}?limit=250&fieldSelector={selector}&continue={token}");
            let mut page = self.request(Request::Get, &path).await?.unwrap_or_default();
            if let Some(Value::Array(items)) = page.get_mut("items") {
                all.append(items);
            }
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(all),
                Some(next) => next.clone_into(&mut token),
            }
        }
    }
}

impl CallError {
    /// Returns the HTTP status, if the server responded.
    pub fn status(&self) -> Option<u16> {
        if let Self::Status { status, .. } = self { Some(status.as_u16()) } else { None }
    }
}
