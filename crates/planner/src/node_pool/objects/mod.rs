//! Kubernetes objects that let kubelets join a cluster, named as kubeadm expects, and the ownership rules for changing them.

pub(super) mod addons;
pub mod ca_users;
mod edits;
pub mod node;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
pub(super) use formats::kubernetes::SYSTEM;
use formats::kubernetes::{Collection, ObjectKey};
use formats::node::{APPROVER_LEASE, DIGEST_ANNOTATION as DIGEST};
use serde_json::{Value, json};
use sha256::{Sha256, hex};

pub use self::edits::Edit;
use super::ClusterSettings;
use crate::control_plane::Cidr;
use crate::kubernetes::{ConfigMap, Metadata as _};

/// Annotation with the name of the pool that keeps an add-on up to date.
const OWNER: &str = "terraform-ha.io/pool";
const RBAC: &str = "rbac.authorization.k8s.io";
const TOKEN_GROUP: &str = "system:bootstrappers:kubeadm:default-node-token";
/// Key of the kubeconfig in the ConfigMap of kube-proxy.
pub(super) const KUBECONFIG: &str = "kubeconfig.conf";
/// Key of the settings in the ConfigMap of kube-proxy.
pub(super) const PROXY_SETTINGS: &str = "config.conf";

/// The desired state of a Kubernetes object.
#[derive(Clone, Debug)]
pub struct Object {
    pub key: ObjectKey,
    /// Request body for server-side apply.
    pub body: Value,
    /// The ConfigMap that must be written first. The pods that this object replaces would otherwise read the old one.
    pub config: Option<ObjectKey>,
    /// The manual edit that applying this object keeps or overwrites. See [`Self::merged_with`].
    pub edit: Option<Edit>,
    title: String,
    digest: String,
    /// The pool that keeps the object up to date. Only add-ons have one.
    owner: Option<String>,
    /// The other names that the pool has had.
    former_owners: BTreeSet<String>,
    is_wanted: bool,
    /// The data that earlier provider versions wrote into this ConfigMap for the same settings.
    former_data: Vec<Value>,
}

/// The change that an object needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Create or update the object.
    Apply,
    /// Delete the object.
    Delete,
    /// Remove the owner annotation with the patch from [`release`].
    Release,
    /// Write the pool's new name into the owner annotation with the patch from [`Object::rename`]. Manual edits stay.
    Rename,
}

impl Object {
    /// Creates an object and annotates it with its digest. An empty namespace makes it cluster-scoped.
    pub(super) fn new(
        version: &str,
        kind: &str,
        (namespace, name): (&str, &str),
        mut body: Value,
    ) -> Self {
        (body["apiVersion"], body["kind"], body["metadata"]["name"]) =
            (version.into(), kind.into(), name.into());
        let digest = digest(&body.to_string());
        body["metadata"]["annotations"][DIGEST] = digest.as_str().into();
        let namespace = Some(namespace).filter(|it| !it.is_empty());
        Self {
            key: Collection::of_manifest(version, kind, namespace).object(name),
            body,
            config: None,
            edit: None,
            title: format!("{kind} {name}"),
            digest,
            owner: None,
            former_owners: BTreeSet::new(),
            is_wanted: true,
            former_data: Vec::new(),
        }
    }

    pub(super) fn owned(mut self, pool: &str, is_wanted: bool) -> Self {
        self.body["metadata"]["annotations"][OWNER] = pool.into();
        Self { owner: Some(pool.to_owned()), is_wanted, ..self }
    }

    /// Lets the pool recognise this object by the other names that the pool has had.
    #[must_use]
    pub fn formerly_owned(self, names: &BTreeSet<String>) -> Self {
        Self { former_owners: names.clone(), ..self }
    }

    /// Returns the merge patch that sets the owner annotation.
    pub fn rename(&self) -> Value {
        json!({ "metadata": { "annotations": { OWNER: self.owner } } })
    }

    /// Marks this ConfigMap as the correction of `former`, so that the correction keeps manual edits.
    pub(super) fn correcting(mut self, former: &Self) -> Self {
        self.former_data.push(former.body["data"].clone());
        self
    }

    /// Makes this workload wait for the ConfigMap that its pods read.
    pub(super) fn reading(self, config: &Self) -> Self {
        Self { config: Some(config.key.clone()), ..self }
    }

    /// Returns the annotations of a pod template whose pods are replaced whenever this object changes.
    pub(super) fn digest_annotation(&self) -> Value {
        json!({ DIGEST: self.digest })
    }

    /// Returns the kind and the name, such as `DaemonSet kube-proxy`.
    pub fn title(&self) -> &str {
        &self.title
    }

    /// Returns the change that the object needs, given the object `found` in the cluster. Manual edits stay until the desired object
    /// changes. `leaves` is true if the pool is being destroyed.
    pub fn change(&self, found: Option<&ConfigMap>, leaves: bool) -> Option<Change> {
        let Some(found) = found else {
            return (self.is_wanted && !leaves).then_some(Change::Apply);
        };
        let (digest, owner) = (found.metadata.annotation(DIGEST), found.metadata.annotation(OWNER));
        let is_renamed =
            self.owner.is_some() && owner.is_some_and(|it| self.former_owners.contains(it));
        let is_owner = is_renamed || owner.is_some() && owner == self.owner.as_deref();
        if leaves || !self.is_wanted {
            return is_owner.then_some(if leaves { Change::Release } else { Change::Delete });
        }
        if is_renamed && digest == Some(self.digest.as_str()) {
            return Some(Change::Rename);
        }
        let is_free = digest.is_some() && owner.is_none();
        let is_current = digest == Some(self.digest.as_str()) && owner == self.owner.as_deref();
        ((is_owner || is_free) && !is_current).then_some(Change::Apply)
    }
}

fn digest(body: &str) -> String {
    hex(&Sha256::digest(body)[..16])
}

/// Returns the CA in the kubeconfig of kube-proxy, in base64. An edit may have turned the kubeconfig into YAML.
fn embedded_ca(kubeconfig: &str) -> Option<&str> {
    let (_, rest) = kubeconfig.split_once("certificate-authority-data")?;
    rest.split(|it: char| !it.is_ascii_alphanumeric() && !"+/=".contains(it))
        .find(|it| !it.is_empty())
}

/// Returns the merge patch that removes the owner annotation, so that another pool can take the object over.
pub fn release() -> Value {
    json!({ "metadata": { "annotations": { OWNER: null } } })
}

pub(super) fn config_map(at: (&str, &str), data: &Value) -> Object {
    Object::new("v1", "ConfigMap", at, json!({ "data": data }))
}

fn role_kind(namespace: &str) -> &'static str {
    if namespace.is_empty() { "ClusterRole" } else { "Role" }
}

pub(super) fn binding(at: (&str, &str), role: &str, subjects: &Value) -> Object {
    let kind = role_kind(at.0);
    let body = json!({ "roleRef": { "apiGroup": RBAC, "kind": kind, "name": role }, "subjects": subjects });
    Object::new(&format!("{RBAC}/v1"), &format!("{kind}Binding"), at, body)
}

/// Returns a role and a role binding with the same name.
pub(super) fn grant(at: (&str, &str), rules: &Value, subjects: &Value) -> [Object; 2] {
    [
        Object::new(&format!("{RBAC}/v1"), role_kind(at.0), at, json!({ "rules": rules })),
        binding(at, at.1, subjects),
    ]
}

fn groups(names: &[&str]) -> Value {
    names.iter().map(|it| json!({ "apiGroup": RBAC, "kind": "Group", "name": it })).collect()
}

pub(super) fn joined(ranges: &[Cidr]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Returns a kubeconfig for the cluster's endpoint, with the credentials of `user` if given.
pub fn kubeconfig(cluster: &ClusterSettings, user: Option<&Value>) -> Value {
    let server = json!({
        "server": format!("https://{}", cluster.endpoint),
        "certificate-authority-data": BASE64_STANDARD.encode(&cluster.ca),
    });
    // Clients that read the cluster-info ConfigMap expect a cluster with an empty name.
    let name = if user.is_some() { "default" } else { "" };
    let mut file = json!({ "apiVersion": "v1", "kind": "Config", "clusters": [{ "name": name, "cluster": server }] });
    if let Some(user) = user {
        file["users"] = json!([{ "name": name, "user": user }]);
        file["contexts"] = json!([{ "name": name, "context": { "cluster": name, "user": name } }]);
        file["current-context"] = name.into();
    }
    file
}

/// Returns the objects that every kubelet needs to obtain and renew its certificates.
pub fn for_kubelets() -> Vec<Object> {
    let role = "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient";
    vec![
        Object::new("coordination.k8s.io/v1", "Lease", (SYSTEM, APPROVER_LEASE), json!({})),
        binding(
            ("", "kubeadm:node-autoapprove-certificate-rotation"),
            role,
            &groups(&["system:nodes"]),
        ),
    ]
}

/// Returns the objects from [`for_kubelets`], plus those that `kubeadm join` needs.
pub fn for_kubeadm(cluster: &ClusterSettings) -> Vec<Object> {
    let configuration = json!({
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "clusterName": cluster.name,
        "kubernetesVersion": format!("v{}", cluster.version),
        "controlPlaneEndpoint": cluster.endpoint,
        "networking": {
            "dnsDomain": cluster.domain,
            "podSubnet": joined(&cluster.pod_cidrs),
            "serviceSubnet": joined(&cluster.service_cidrs),
        },
    });
    let kubelet = cluster.kubelet_configuration("/etc/kubernetes/pki/ca.crt");
    let read = |resource: &str, names: &[&str]| json!([{ "apiGroups": [""], "resources": [resource], "resourceNames": names, "verbs": ["get"] }]);
    let tokens = groups(&[TOKEN_GROUP]);
    let approval = "system:certificates.k8s.io:certificatesigningrequests:nodeclient";
    let mut all = for_kubelets();
    all.extend([
        binding(("", "kubeadm:kubelet-bootstrap"), "system:node-bootstrapper", &tokens),
        binding(("", "kubeadm:node-autoapprove-bootstrap"), approval, &tokens),
        config_map(
            (SYSTEM, "kubeadm-config"),
            &json!({ "ClusterConfiguration": configuration.to_string() }),
        ),
        config_map((SYSTEM, "kubelet-config"), &json!({ "kubelet": kubelet.to_string() })),
        config_map(
            ("kube-public", "cluster-info"),
            &json!({ "kubeconfig": kubeconfig(cluster, None).to_string() }),
        ),
    ]);
    all.extend(grant(("", "kubeadm:get-nodes"), &read("nodes", &[]), &tokens));
    all.extend(grant(
        (SYSTEM, "kubeadm:nodes-kubeadm-config"),
        &read("configmaps", &["kubeadm-config", "kubelet-config"]),
        &groups(&[TOKEN_GROUP, "system:nodes"]),
    ));
    all.extend(grant(
        ("kube-public", "kubeadm:bootstrap-signer-clusterinfo"),
        &read("configmaps", &["cluster-info"]),
        &groups(&["system:unauthenticated"]),
    ));
    all
}

/// Returns the Secret of a bootstrap token. The controller manager deletes it once it has expired.
pub fn token(id: &str, secret: &str, expiration: &str) -> Object {
    let data = json!({
        "description": "ha_node_join",
        "token-id": id,
        "token-secret": secret,
        "expiration": expiration,
        "usage-bootstrap-authentication": "true",
        "usage-bootstrap-signing": "true",
        "auth-extra-groups": TOKEN_GROUP,
    });
    let mut object = Object::new(
        "v1",
        "Secret",
        (SYSTEM, &format!("bootstrap-token-{id}")),
        json!({ "type": "bootstrap.kubernetes.io/token" }),
    );
    // Add the token after the digest is computed, so that the digest reveals nothing about it.
    object.body["stringData"] = data;
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_only_own_objects() {
        let free = |data: u8| config_map((SYSTEM, "x"), &json!({ "key": data.to_string() }));
        let of = |pool: &str, data| Some(free(data).owned(pool, true).body);
        let [apply, delete, release] = [Change::Apply, Change::Delete, Change::Release].map(Some);
        for (found, expected) in [
            (None, [apply, None, None]),
            (of("a", 1), [None, delete, release]),
            (of("a", 2), [apply, delete, release]),
            (of("b", 2), [None; 3]),
            (Some(free(1).body), [apply, None, None]),
            (Some(json!({})), [None; 3]),
        ] {
            let found: Option<ConfigMap> = found.map(|it| serde_json::from_value(it).unwrap());
            let change =
                |(is_wanted, leaves)| free(1).owned("a", is_wanted).change(found.as_ref(), leaves);
            assert_eq!(
                [(true, false), (false, false), (true, true)].map(change),
                expected,
                "{found:?}"
            );
        }
    }
}
