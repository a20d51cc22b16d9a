//! Requests that list and rewrite Secrets, so that the API server encrypts them with its current key.

use async_recursion::async_recursion as boxed;
use http::{Method, StatusCode};
use serde::Deserialize;

use super::{Api, CallError};

const LIST: &str = "/api/v1/secrets?limit=100";
/// A label that no Secret has.
const UNUSED_LABEL: &str = "terraform-provider-ha-probe";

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
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    resource_version: String,
    r#continue: String,
}

/// Returns the `Accept` header for a path. For Secrets it requests only the metadata, never the data.
pub(super) fn accepted(path: &str) -> &'static str {
    if path.starts_with(LIST) {
        "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
    } else if path.contains("/secrets/") {
        "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
    } else {
        "*/*"
    }
}

/// A list of all Secrets that is read page by page, over any number of connections.
#[derive(Default)]
pub struct SecretList {
    found: Vec<Metadata>,
    /// The token with which the next page is requested.
    token: String,
}

impl SecretList {
    /// Reads the next page. Returns true if it was the last. After an error, the next call asks for the same page.
    ///
    /// # Errors
    /// The request fails, for example because a Secret cannot be decrypted.
    #[boxed]
    pub async fn read_page(&mut self, api: &Api) -> Result<bool, CallError> {
        let call = || "list the Secrets".to_owned();
        let answer =
            api.send(Method::GET, &format!("{LIST}&continue={}", self.token), None).await?;
        if answer.status != StatusCode::OK {
            return Err(answer.into_error(call()));
        }
        let page: Page = serde_json::from_slice(&answer.text)
            .map_err(|it| CallError::Broken(call(), it.into()))?;
        self.found.extend(page.items.into_iter().flatten().map(|it| it.metadata));
        self.token = page.metadata.r#continue;
        Ok(self.token.is_empty())
    }

    /// Returns the namespace and name of each Secret, in the order of their last writes.
    pub fn into_names(mut self) -> Vec<(String, String)> {
        self.found.sort_by_cached_key(|it| it.resource_version.parse::<u64>().ok());
        self.found.into_iter().map(|it| (it.namespace, it.name)).collect()
    }
}

impl Api {
    /// Returns true if the server can list namespaces.
    #[boxed]
    pub async fn reads_namespaces(&self) -> bool {
        self.probe("/api/v1/namespaces?limit=1").await.is_ok_and(|it| it.status == StatusCode::OK)
    }

    /// Lets the server read all Secrets, without returning any. It answers from its cache, unless that is stuck at a Secret which it cannot
    /// decrypt. Then it reads etcd after 3 s, and its error names the Secret.
    ///
    /// # Errors
    /// The server reports an error, or does not answer in the time of a health probe.
    #[boxed]
    pub async fn check_secrets(&self) -> Result<(), CallError> {
        let answer = self.probe(&format!("{LIST}&labelSelector={UNUSED_LABEL}")).await?;
        if answer.status != StatusCode::OK {
            return Err(answer.into_error("list the Secrets".to_owned()));
        }
        Ok(())
    }

    /// Makes the server encrypt a Secret with its current key, by sending an empty patch.
    ///
    /// An empty patch conflicts with no other writer. The server stores it only if the Secret was encrypted with another key (`stale` in
    /// `GuaranteedUpdate` of `storage/etcd3/store.go`).
    ///
    /// # Errors
    /// The request fails. A Secret that no longer exists is not an error.
    #[boxed]
    pub async fn rewrite_secret(&self, namespace: &str, name: &str) -> Result<(), CallError> {
        let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
        let answer = self.send(Method::PATCH, &path, Some("{}".to_owned())).await?;
        let is_done = match answer.status {
            // The server also responds with 404 for a Secret that still exists in a deleted namespace.
            StatusCode::NOT_FOUND => {
                self.send(Method::GET, &path, None).await?.status == StatusCode::NOT_FOUND
            }
            status => status == StatusCode::OK,
        };
        if is_done {
            Ok(())
        } else {
            Err(answer.into_error(format!("rewrite the Secret {namespace}/{name}")))
        }
    }
}
