//! Exchange of certificates for renewal between a node and the etcd CA, through etcd keys. These hosts have no other way to communicate.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use etcd_client::GetOptions;

use super::{Api, CallError, ask};

/// Key prefix. Kubernetes keys begin with a slash, and hardly any key begins with a NUL byte.
const BELOW: &str = "\0terraform-provider-ha/renewal/";

impl Api {
    /// Returns the pending certificates in PEM, by the names under which they were stored.
    ///
    /// # Errors
    /// The call fails or times out, or the cluster has no quorum.
    #[boxed]
    pub async fn renewals(&self) -> Result<BTreeMap<String, String>, CallError> {
        let mut client = self.0.kv_client();
        let found = client.get(BELOW, Some(GetOptions::new().with_prefix()));
        let found = ask("list certificates to renew", found).await?;
        let entries = found.kvs().iter().filter_map(|it| {
            let name = it.key_str().ok()?.strip_prefix(BELOW)?;
            Some((name.to_owned(), it.value_str().ok()?.to_owned()))
        });
        Ok(entries.collect())
    }

    /// Stores a certificate under `name`, or deletes the entry if `pem` is `None`.
    ///
    /// # Errors
    /// The call fails or times out.
    #[boxed]
    pub async fn set_renewal(&self, name: &str, pem: Option<&str>) -> Result<(), CallError> {
        let (mut client, key) = (self.0.kv_client(), format!("{BELOW}{name}"));
        match pem {
            Some(pem) => ask("store a certificate", client.put(key, pem, None)).await.map(drop),
            None => ask("remove a certificate", client.delete(key, None)).await.map(drop),
        }
    }
}
