//! Requests that list and rewrite Secrets, so that the API server encrypts them with its current key.

use async_recursion::async_recursion as boxed;
use formats::kubernetes::Collection;
use http::StatusCode;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube_client::api::{GetParams, ListParams, ObjectList, PartialObjectMeta, Patch, PatchParams};
use serde_json::json;

use super::exchange::Built;
use super::{Api, CallError};

/// The number of Secrets that one request lists.
const PAGE_SIZE: u32 = 100;
/// A label that no Secret has.
const UNUSED_LABEL: &str = "terraform-provider-ha-probe";
const LIST: &str = "list the Secrets";

/// Builds the request for one page. Like every request here, it asks only for the metadata, and never for the data.
fn page(selection: ListParams) -> Built {
    Collection::all::<Secret>().requests().list_metadata(&selection.limit(PAGE_SIZE))
}

/// A list of all Secrets that is read page by page, over any number of connections.
#[derive(Default)]
pub struct SecretList {
    found: Vec<Found>,
    /// The token with which the next page is requested.
    token: String,
}

struct Found {
    namespace: String,
    name: String,
    /// The revision of its last write.
    revision: Option<u64>,
}

impl SecretList {
    /// Reads the next page. Returns true if it was the last. After an error, the next call asks for the same page.
    ///
    /// # Errors
    /// The request fails, for example because a Secret cannot be decrypted.
    #[boxed]
    pub async fn read_page(&mut self, api: &Api) -> Result<bool, CallError> {
        let answer = api.send(page(ListParams::default().continue_token(&self.token))).await?;
        let page: ObjectList<PartialObjectMeta<Secret>> = answer.called(LIST).parse()?;
        self.found.extend(page.items.into_iter().map(|PartialObjectMeta { metadata, .. }| Found {
            namespace: metadata.namespace.unwrap_or_default(),
            name: metadata.name.unwrap_or_default(),
            revision: metadata.resource_version.and_then(|it| it.parse().ok()),
        }));
        self.token = page.metadata.continue_.unwrap_or_default();
        Ok(self.token.is_empty())
    }

    /// Returns the namespace and name of each Secret, in the order of their last writes.
    pub fn into_names(mut self) -> Vec<(String, String)> {
        self.found.sort_by_key(|it| it.revision);
        self.found.into_iter().map(|it| (it.namespace, it.name)).collect()
    }
}

impl Api {
    /// Returns true if the server can list namespaces.
    #[boxed]
    pub async fn reads_namespaces(&self) -> bool {
        let first = Collection::all::<Namespace>().requests().list(&ListParams::default().limit(1));
        self.probe(first).await.is_ok_and(|it| it.status == StatusCode::OK)
    }

    /// Lets the server read all Secrets, without returning any. It answers from its cache, unless that is stuck at a Secret which it cannot
    /// decrypt. Then it reads etcd after 3 s, and its error names the Secret.
    ///
    /// # Errors
    /// The server reports an error, or does not answer in the time of a health probe.
    #[boxed]
    pub async fn check_secrets(&self) -> Result<(), CallError> {
        let answer = self.probe(page(ListParams::default().labels(UNUSED_LABEL))).await?;
        answer.called(LIST).accepted().map(drop)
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
        let requests = Collection::within::<Secret>(namespace).requests();
        let patch =
            requests.patch_metadata(name, &PatchParams::default(), &Patch::Merge(json!({})));
        let answer = self.send(patch).await?;
        // The server also responds with 404 for a Secret that still exists in a deleted namespace.
        if answer.status == StatusCode::NOT_FOUND {
            let found = self.send(requests.get_metadata(name, &GetParams::default())).await?;
            if found.status == StatusCode::NOT_FOUND {
                return Ok(());
            }
        }
        answer.called(format!("rewrite the Secret {namespace}/{name}")).accepted().map(drop)
    }
}
