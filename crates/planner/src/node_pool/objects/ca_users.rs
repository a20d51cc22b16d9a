//! The users of a previous CA inside the cluster: ConfigMaps with a copy of it, and the nodes and pods that have read such a copy.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use formats::kubernetes::Collection;
use k8s_openapi::api::core;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use sha256::{Sha256, hex};

use super::node::{Node, STARTED_WITH};
use super::{DIGEST, KUBECONFIG, embedded_ca};
use crate::kubernetes::{ConfigMap, Metadata as _, ObjectMeta, Pod};
use crate::pki::Certificate;

/// The ConfigMaps from which pods read the cluster's CA.
#[derive(Clone, Debug, Default)]
pub struct CaCopies {
    /// The ConfigMap of kube-proxy, if it exists.
    pub kube_proxy: Option<ConfigMap>,
    /// The ConfigMap `kube-root-ca.crt` of each namespace.
    pub roots: Vec<ConfigMap>,
}

impl CaCopies {
    /// Returns the collection and the field selector of [`Self::roots`].
    pub fn selection() -> (Collection, &'static str) {
        (Collection::all::<core::v1::ConfigMap>(), "metadata.name=kube-root-ca.crt")
    }

    /// Lists the ConfigMaps that lack the CA `newest`.
    pub fn outdated(&self, newest: &Certificate) -> Vec<String> {
        let proxy = self
            .kube_proxy
            .iter()
            .filter(|it| proxy_bundle(it).is_some_and(|pem| !has(&pem, newest)));
        let roots = self.roots.iter().filter(|it| !is_current(it, newest));
        proxy.chain(roots).map(title).collect()
    }

    /// Returns the ConfigMap of kube-proxy if it has a copy of a CA, and no pool is going to update it.
    pub fn unmanaged(&self) -> Option<String> {
        let proxy = self.kube_proxy.as_ref()?;
        let is_managed = proxy.metadata.annotation(DIGEST).is_some();
        (!is_managed && proxy_bundle(proxy).is_some()).then(|| title(proxy))
    }

    /// Lists the outdated ConfigMaps, and the nodes and running pods that were created before they could read the new CA. A node that a
    /// pool has restarted with both CAs is left out. `trusted` begins with the new CA.
    pub fn users(&self, trusted: &[Certificate], nodes: &[Node], pods: &[Pod]) -> Vec<String> {
        let Some(newest) = trusted.first() else { return Vec::new() };
        let current = self.roots.iter().filter(|it| is_current(it, newest));
        let published: BTreeMap<&str, &Time> = current
            .filter_map(|it| Some((it.metadata.namespace(), it.metadata.last_change()?)))
            .collect();
        let is_older = |object: &ObjectMeta, since: Option<&&Time>| {
            since.is_none_or(|since| object.creation_timestamp.as_ref() < Some(*since))
        };
        let both = hex(&Sha256::digest(trusted.iter().map(Certificate::pem).collect::<String>()));
        let first = published.values().min();
        let nodes = nodes
            .iter()
            .filter(|it| it.annotation(STARTED_WITH) != both && is_older(&it.metadata, first))
            .map(|it| format!("node {}", it.name()));
        let pods = pods
            .iter()
            .filter(|it| is_older(&it.metadata, published.get(it.metadata.namespace())))
            .map(|it| format!("pod {}", it.title()));
        self.outdated(newest).into_iter().chain(nodes).chain(pods).collect()
    }
}

fn title(config: &ConfigMap) -> String {
    format!("configmap {}/{}", config.metadata.namespace(), config.metadata.name())
}

/// Returns the CA bundle in the kubeconfig of kube-proxy. That of kubeadm has none, and refers to `kube-root-ca.crt`.
fn proxy_bundle(config: &ConfigMap) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(embedded_ca(config.data.get(KUBECONFIG)?)?).ok()
}

fn is_current(root: &ConfigMap, newest: &Certificate) -> bool {
    root.data.get("ca.crt").is_some_and(|pem| has(pem.as_bytes(), newest))
}

fn has(bundle: &[u8], ca: &Certificate) -> bool {
    let all = Certificate::parse_all(bundle).unwrap_or_default();
    all.iter().any(|it| it.public_key == ca.public_key)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn ca() -> String {
        rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem()
    }

    fn root(namespace: &str, bundle: &str) -> ConfigMap {
        let metadata = json!({
            "namespace": namespace,
            "name": "kube-root-ca.crt",
            "managedFields": [{ "time": "2027-01-02T00:00:00Z" }],
        });
        from_value(json!({ "metadata": metadata, "data": { "ca.crt": bundle } })).unwrap()
    }

    fn pod(namespace: &str, name: &str, day: u8) -> Pod {
        let created = format!("2027-01-0{day}T00:00:00Z");
        let metadata =
            json!({ "namespace": namespace, "name": name, "creationTimestamp": created });
        from_value(json!({ "metadata": metadata })).unwrap()
    }

    #[test]
    fn names_config_maps_without_new_ca_and_their_pods() {
        let previous = ca();
        let both = ca() + &previous;
        let kubeconfig =
            format!("certificate-authority-data: {}", BASE64_STANDARD.encode(&previous));
        let replaced = json!({
            "metadata": { "namespace": "kube-system", "name": "kube-proxy" },
            "data": { KUBECONFIG: kubeconfig },
        });
        let copies = CaCopies {
            kube_proxy: from_value(replaced).unwrap(),
            roots: vec![root("default", &both), root("shop", &previous)],
        };
        let pods = [pod("default", "old", 1), pod("default", "new", 3), pod("shop", "new", 3)];
        assert_eq!(
            copies.users(&Certificate::parse_all(both.as_bytes()).unwrap(), &[], &pods),
            [
                "configmap kube-system/kube-proxy",
                "configmap shop/kube-root-ca.crt",
                "pod default/old",
                "pod shop/new"
            ]
        );
        assert_eq!(copies.unmanaged().unwrap(), "configmap kube-system/kube-proxy");
    }
}
