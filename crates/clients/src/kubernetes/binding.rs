//! `ClusterRoleBinding` objects that grant a cluster role to a group or a user, and the role of the administrators.

use async_recursion::async_recursion as boxed;
use formats::kubernetes::{Collection, ObjectKey};
use http::StatusCode;
use k8s_openapi::Resource as _;
use k8s_openapi::api::rbac::v1::{
    self as rbac, ClusterRole, ClusterRoleBinding, PolicyRule, RoleRef,
};
use kube_client::ResourceExt as _;
use kube_client::api::ObjectMeta;
use serde_json::json;

use super::{Api, CallError, Request};

const ADMIN_ROLE: &str = "cluster-admin";

fn named(name: &str) -> ObjectMeta {
    ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() }
}

impl Api {
    /// Returns true if the binding exists. A 403 response counts as absent, because it shows that the binding does not apply to this
    /// client.
    ///
    /// # Errors
    /// The request fails, or the response status is not 200, 403 or 404.
    #[boxed]
    pub async fn has(&self, binding: &Binding) -> Result<bool, CallError> {
        match self.request(Request::Get, &binding.key()).await {
            Err(error) if error.status() == Some(403) => Ok(false),
            answer => answer,
        }
    }

    /// Creates the binding, or adds the subject to an existing binding. Returns false if nothing had to change.
    ///
    /// # Errors
    /// A request fails, or the existing binding grants a different role.
    #[boxed]
    pub async fn bind(&self, binding: &Binding) -> Result<bool, CallError> {
        let key = binding.key();
        let call = format!("create the ClusterRoleBinding {}", binding.name);
        let send = async |request: Request<'_>| {
            Ok::<_, CallError>(self.send(request.build(&key)).await?.called(&call))
        };
        let created = send(Request::Create(&json!(binding.object()))).await?;
        if created.status != StatusCode::CONFLICT {
            return created.accepted().map(|_| true);
        }
        let existing: ClusterRoleBinding = send(Request::Get).await?.parse()?;
        if existing.role_ref.name != binding.role {
            let reported =
                "the existing binding grants a different role: delete it, and apply again"
                    .to_owned();
            let status = StatusCode::CONFLICT;
            return Err(CallError::Status { call, status, reported, causes: Vec::new() });
        }
        let own = binding.subject();
        let mut subjects = existing.subjects.unwrap_or_default();
        if subjects.iter().any(|it| it.kind == own.kind && it.name == own.name) {
            return Ok(false);
        }
        subjects.push(own);
        let version = existing.metadata.resource_version;
        let patch = json!({ "metadata": { "resourceVersion": version }, "subjects": subjects });
        send(Request::Patch(&patch)).await?.accepted().map(|_| true)
    }

    /// Restores the ClusterRole `cluster-admin` if it was deleted or has lost rules. Kubernetes does that too, but only when an API server
    /// starts. Returns false if nothing had to change.
    ///
    /// # Errors
    /// A request fails.
    pub async fn restore_admin_role(&self) -> Result<bool, CallError> {
        let key = Collection::all::<ClusterRole>().object(ADMIN_ROLE);
        let all = || Some(vec!["*".to_owned()]);
        let any_verb = PolicyRule { verbs: vec!["*".to_owned()], ..PolicyRule::default() };
        let rules = [
            PolicyRule { api_groups: all(), resources: all(), ..any_verb.clone() },
            PolicyRule { non_resource_urls: all(), ..any_verb },
        ];
        let found: ClusterRole = self.get(&key).await?.unwrap_or_default();
        let autoupdate = "rbac.authorization.kubernetes.io/autoupdate";
        let is_left_to_user = found.annotations().get(autoupdate).is_some_and(|it| it == "false");
        let is_whole = found.rules.is_some_and(|all| rules.iter().all(|it| all.contains(it)));
        if is_left_to_user || is_whole {
            return Ok(false);
        }
        let mut role = ClusterRole {
            metadata: named(ADMIN_ROLE),
            rules: Some(rules.into()),
            aggregation_rule: None,
        };
        role.labels_mut().insert("kubernetes.io/bootstrapping".into(), "rbac-defaults".into());
        role.annotations_mut().insert(autoupdate.into(), "true".into());
        self.request(Request::Apply(&json!(role)), &key).await
    }
}

/// The kind of subject that receives a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Group,
    User,
}

/// A `ClusterRoleBinding` that is named after its subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    subject: Subject,
    name: String,
    role: &'static str,
}

/// An invalid subject name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} must consist of 1 to 64 letters, digits, `:`, `.`, `_` and `-`, and must not be reserved by Kubernetes"
)]
pub struct NameError(String);

impl Binding {
    /// Creates a binding that grants `cluster-admin` to a group.
    ///
    /// # Errors
    /// The name is malformed, or reserved by Kubernetes.
    pub fn administrators(group: &str) -> Result<Self, NameError> {
        Self::new(Subject::Group, group, ADMIN_ROLE)
    }

    /// Creates a binding that grants a user full access to the kubelet API.
    ///
    /// # Errors
    /// The name is malformed, or reserved by Kubernetes.
    pub fn for_kubelet_client(user: &str) -> Result<Self, NameError> {
        Self::new(Subject::User, user, "system:kubelet-api-admin")
    }

    fn new(subject: Subject, name: &str, role: &'static str) -> Result<Self, NameError> {
        let is_fine = |it: u8| it.is_ascii_alphanumeric() || b":._-".contains(&it);
        let is_fine = (1..=64).contains(&name.len())
            && name.bytes().all(is_fine)
            && !name.starts_with("system:")
            && name != "."
            && name != "..";
        if is_fine {
            return Ok(Self { subject, name: name.to_owned(), role });
        }
        Err(NameError(name.to_owned()))
    }

    /// Returns the name of the binding, which is also the name of its subject.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn key(&self) -> ObjectKey {
        Collection::all::<ClusterRoleBinding>().object(&self.name)
    }

    fn subject(&self) -> rbac::Subject {
        let kind = match self.subject {
            Subject::Group => "Group",
            Subject::User => "User",
        };
        rbac::Subject {
            api_group: Some(ClusterRole::GROUP.to_owned()),
            kind: kind.to_owned(),
            name: self.name.clone(),
            namespace: None,
        }
    }

    pub(super) fn object(&self) -> ClusterRoleBinding {
        let role_ref = RoleRef {
            api_group: ClusterRole::GROUP.to_owned(),
            kind: ClusterRole::KIND.to_owned(),
            name: self.role.to_owned(),
        };
        ClusterRoleBinding {
            metadata: named(&self.name),
            role_ref,
            subjects: Some(vec![self.subject()]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_binding_after_subject() {
        let text = |it: &Binding| json!(it.object()).to_string();
        let binding = Binding::administrators("ha:cluster-admins").unwrap();
        let path = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/ha:cluster-admins";
        assert_eq!(binding.key().to_string(), path);
        let object = r#"{"apiVersion":"rbac.authorization.k8s.io/v1","kind":"ClusterRoleBinding","metadata":{"name":"ha:cluster-admins"},"roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"cluster-admin"},"subjects":[{"apiGroup":"rbac.authorization.k8s.io","kind":"Group","name":"ha:cluster-admins"}]}"#;
        assert_eq!(text(&binding), object);
        let user = Binding::for_kubelet_client("kube-apiserver-kubelet-client").unwrap();
        assert!(text(&user).contains(r#""kind":"User","name":"kube-apiserver-kubelet-client""#));
    }

    #[test]
    fn refuses_ambiguous_name() {
        for name in ["", "a b", "a\"b", "a/b", "..", "system:masters", "system:nodes", "a%2Fb"] {
            Binding::administrators(name).unwrap_err();
        }
        Binding::administrators(&"a".repeat(65)).unwrap_err();
    }
}
