//! The add-ons and the registry of the cluster. A node pool installs each add-on that it does not find, on all nodes of the cluster.

use super::Translation;
use crate::hcl::Hcl;

const DEFAULT_REGISTRY: &str = "registry.k8s.io";

/// The add-ons that exist in the cluster. kubeadm's configuration does not show one that was deleted, or skipped with `--skip-phases`.
#[derive(Clone, Copy, Debug)]
pub struct Addons {
    /// True if the DaemonSet `kube-proxy` exists.
    pub has_kube_proxy: bool,
    /// True if the Deployment `coredns` exists.
    pub has_coredns: bool,
}

impl Translation<'_> {
    pub(super) fn addons(&mut self) {
        let (Some(addons), Some(configuration)) = (self.source.addons, &self.source.configuration)
        else {
            return;
        };
        let mut fields = Vec::new();
        if !addons.has_kube_proxy {
            fields.push(("kube_proxy", Hcl::code(&false)));
        }
        if !addons.has_coredns {
            fields.push(("network_addons", Hcl::code(&false)));
        }
        let registry = configuration.image_repository.trim_end_matches('/');
        if !["", DEFAULT_REGISTRY].contains(&registry) {
            fields.push(("registry", Hcl::text(registry)));
        }
        if !fields.is_empty() {
            self.set("node_pool", Hcl::object(fields));
        }
    }
}
