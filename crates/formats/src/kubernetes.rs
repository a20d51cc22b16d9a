//! The API paths of Kubernetes objects, which are derived from their kinds.

use std::fmt;

use k8s_openapi::NamespaceResourceScope;
use kube_core::{ApiResource, DynamicObject, GroupVersionKind, Resource};

/// The namespace of Kubernetes' own components.
pub const SYSTEM: &str = "kube-system";

/// The API path that lists one kind of object, such as `/api/v1/nodes` or `/api/v1/namespaces/shop/pods`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collection(String);

/// Identifies one object by its collection and its name. Displays as its API path, such as `/api/v1/nodes/w1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectKey {
    pub collection: Collection,
    pub name: String,
}

impl Collection {
    /// Returns the collection of all objects of the kind `K`.
    pub fn all<K: Resource<DynamicType = ()>>() -> Self {
        Self(K::url_path(&(), None))
    }

    /// Returns the collection of the objects of the kind `K` in a namespace.
    pub fn within<K>(namespace: &str) -> Self
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Self(K::url_path(&(), Some(namespace)))
    }

    /// Returns the collection of a manifest with this `apiVersion` and `kind`.
    pub fn of_manifest(api_version: &str, kind: &str, namespace: Option<&str>) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        Self(DynamicObject::url_path(&resource, namespace))
    }

    /// Returns the key of the object `name`.
    pub fn object(self, name: &str) -> ObjectKey {
        ObjectKey { collection: self, name: name.to_owned() }
    }

    /// Returns the builder of requests for these objects.
    pub fn requests(&self) -> kube_core::Request {
        kube_core::Request::new(&self.0)
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.collection.0, self.name)
    }
}
