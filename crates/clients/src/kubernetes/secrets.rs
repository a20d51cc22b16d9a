//! Has an API server store all Secrets again, with the key that it encrypts with now.

use http::{Method, StatusCode};
use serde::Deserialize;

use super::{Api, CallError};

const LIST: &str = "/api/v1/secrets?limit=100";

#[derive(Deserialize)]
struct Page {
    metadata: Metadata,
    items: Option<Vec<Item>>,
}

#[derive(Deserialize)]
struct Item {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    namespace: String,
    name: String,
    r#continue: String,
}

/// The media type to ask for at a path: of Secrets, not their data.
pub(super) fn accepted(path: &str) -> &'static str {
    if path.starts_with(LIST) {
        "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
    } else if path.contains("/secrets/") {
        "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
    } else {
        "*/*"
    }
}

impl Api {
    /// Namespace and name of each Secret.
    ///
    /// # Errors
    /// It was refused, as when a Secret cannot be decrypted.
    pub async fn secrets(&self) -> Result<Vec<(String, String)>, CallError> {
        let call = || "list the Secrets".to_owned();
        let (mut all, mut token) = (Vec::new(), String::new());
        loop {
            let answer = self.ask(Method::GET, &format!("{LIST}&continue={token}"), None).await?;
            if answer.status != StatusCode::OK {
                return Err(answer.refused(call()));
            }
            let page: Page = serde_json::from_slice(&answer.text)
                .map_err(|it| CallError::Broken(call(), it.into()))?;
            all.extend(
                page.items
                    .into_iter()
                    .flatten()
                    .map(|it| (it.metadata.namespace, it.metadata.name)),
            );
            token = page.metadata.r#continue;
            if token.is_empty() {
                return Ok(all);
            }
        }
    }

    /// An empty patch conflicts with no other writer, and is stored only where the Secret has another key (`stale` in
    /// `GuaranteedUpdate` of `storage/etcd3/store.go`).
    ///
    /// # Errors
    /// It was refused. That the Secret is gone is none.
    pub async fn rewrite_secret(&self, namespace: &str, name: &str) -> Result<(), CallError> {
        let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
        let answer = self.ask(Method::PATCH, &path, Some("{}".to_owned())).await?;
        let is_done = match answer.status {
            // The same is answered for a Secret that has outlived its namespace.
            StatusCode::NOT_FOUND => {
                self.ask(Method::GET, &path, None).await?.status == StatusCode::NOT_FOUND
            }
            status => status == StatusCode::OK,
        };
        if is_done {
            Ok(())
        } else {
            Err(answer.refused(format!("rewrite the Secret {namespace}/{name}")))
        }
    }
}
