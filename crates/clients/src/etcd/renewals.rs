//! Certificates on their way from a node to the CA of etcd and back: these hosts have no other way to each other.

use std::collections::BTreeMap;

use etcd_client::GetOptions;

use super::{Api, CallError, ask};

/// Keys of Kubernetes begin with a slash, and hardly any key with a zero.
const BELOW: &str = "\0terraform-provider-ha/renewal/";

impl Api {
    /// The certificates that wait there, in PEM, by the names that they were left under.
    ///
    /// # Errors
    /// As every call; also without a quorum.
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

    /// Leaves a certificate there, or removes it.
    ///
    /// # Errors
    /// As every call.
    pub async fn set_renewal(&self, name: &str, pem: Option<&str>) -> Result<(), CallError> {
        let (mut client, key) = (self.0.kv_client(), format!("{BELOW}{name}"));
        match pem {
            Some(pem) => ask("store a certificate", client.put(key, pem, None)).await.map(drop),
            None => ask("remove a certificate", client.delete(key, None)).await.map(drop),
        }
    }
}
