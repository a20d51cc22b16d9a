//! Objects of any kind, as JSON.

use http::{Method, StatusCode};
use serde_json::Value;

use super::{Api, CallError};

/// The query of a server-side apply.
pub(super) const APPLY: &str = "?fieldManager=terraform-provider-ha&force=true";

/// What is done at a path.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// Reads an object or a list.
    Get,
    /// Adds an object to a collection.
    Create(&'a Value),
    /// Server-side apply.
    Apply(&'a Value),
    /// A merge patch.
    Patch(&'a Value),
    /// With these options.
    Delete(&'a Value),
}

impl Api {
    /// What the API server answers. None: there is no such object.
    ///
    /// # Errors
    /// It has refused, or not answered.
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
            self.ask(method, &format!("{path}{query}"), body.map(Value::to_string)).await?;
        match (answer.status, serde_json::from_slice::<Value>(&answer.text)) {
            (StatusCode::NOT_FOUND, _) if query.is_empty() => Ok(None),
            (status, Ok(object)) if status.is_success() => Ok(Some(object)),
            (status, Ok(refusal)) => {
                let reported = refusal["message"].as_str().unwrap_or_default().to_owned();
                Err(CallError::Status { call, status, reported })
            }
            _ => Err(answer.refused(call)),
        }
    }

    /// All objects of a collection that a field selector matches, page by page.
    ///
    /// # Errors
    /// It has refused, or not answered.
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
    /// The status of HTTP, where there was an answer.
    pub fn status(&self) -> Option<u16> {
        if let Self::Status { status, .. } = self { Some(status.as_u16()) } else { None }
    }
}
