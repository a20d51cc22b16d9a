//! The versions of kube-proxy and CoreDNS. Both can depend on what is installed, so that no update of the provider replaces their pods.

use formats::kubernetes::{Collection, ObjectKey, SYSTEM};
use k8s_openapi::api::apps::v1::Deployment;

use crate::control_plane::{MINORS, Version};
use crate::kubernetes::{DaemonSet, Metadata as _, ObjectMeta, api_types};
use crate::node_pool::ClusterSettings;

/// The annotation with the version of CoreDNS.
pub(crate) const ANNOTATION: &str = "terraform-ha.io/version";

/// The CoreDNS of a Deployment without that annotation, as earlier provider versions wrote it.
pub(crate) const FIRST_COREDNS: &str = "1.13.1";

api_types! {
    /// A DaemonSet or a Deployment.
    pub struct Workload {
        metadata: ObjectMeta,
        spec: Spec,
    }

    struct Spec {
        template: Template,
    }

    struct Template {
        spec: Pod,
    }

    struct Pod {
        containers: Vec<Container>,
    }

    struct Container {
        image: String,
    }
}

/// The settings of a pool that decide the versions.
#[derive(Clone, Debug)]
pub struct WantedAddons {
    /// The version of the kubelets.
    pub kubelet: Version,
    /// The version of CoreDNS that the user has set.
    pub coredns: Option<String>,
    /// True if this apply takes the pool to a later minor version.
    pub is_upgrade: bool,
}

/// The versions to install.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddonVersions {
    pub(crate) kube_proxy: Version,
    pub(crate) coredns: String,
}

impl AddonVersions {
    /// Returns the keys of the DaemonSet of kube-proxy and the Deployment of CoreDNS.
    pub fn keys() -> [ObjectKey; 2] {
        [DaemonSet::of_kube_proxy(), Collection::within::<Deployment>(SYSTEM).object("coredns")]
    }

    /// Chooses the versions, given the objects at [`Self::keys`].
    pub fn new(
        cluster: &ClusterSettings,
        wanted: &WantedAddons,
        [proxy, dns]: [Option<Workload>; 2],
    ) -> Self {
        // kube-proxy must not be newer than the version that the API servers emulate.
        let kube_proxy = cluster.emulated.map_or(cluster.version, |minor| {
            let image = proxy.and_then(|it| it.spec.template.spec.containers.into_iter().next());
            let installed =
                image.and_then(|it| it.image.rsplit_once(":v")?.1.parse::<Version>().ok());
            installed.filter(|it| it.minor == minor).unwrap_or(wanted.kubelet)
        });
        let minor = cluster.emulated.unwrap_or(cluster.version.minor);
        let default = MINORS.iter().rfind(|it| it.number <= minor).unwrap_or(&MINORS[0]).coredns;
        let installed =
            dns.as_ref().map(|it| it.metadata.annotation(ANNOTATION).unwrap_or(FIRST_COREDNS));
        let kept = installed.filter(|it| !wanted.is_upgrade || numbers(default) < numbers(it));
        let coredns = wanted.coredns.as_deref().or(kept).unwrap_or(default).to_owned();
        Self { kube_proxy, coredns }
    }
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map_while(|it| it.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::node_pool::objects::addons::tests::cluster;

    fn workload(image: &str, version: Option<&str>) -> Workload {
        let annotations = version.map(|it| json!({ ANNOTATION: it }));
        let pod = json!({"spec": {"containers": [{"image": image}]}});
        let object = json!({"metadata": {"annotations": annotations}, "spec": {"template": pod}});
        serde_json::from_value(object).unwrap()
    }

    fn wanted(coredns: Option<&str>, is_upgrade: bool) -> WantedAddons {
        WantedAddons {
            kubelet: Version::new(35, 4),
            coredns: coredns.map(str::to_owned),
            is_upgrade,
        }
    }

    #[test]
    fn keeps_coredns_until_the_pool_is_upgraded() {
        let (released, newer) = (Some(workload("", None)), Some(workload("", Some("1.14.10"))));
        for (minor, wanted, installed, expected) in [
            (34, wanted(None, false), None, "1.14.2"),
            (37, wanted(None, false), None, "1.14.6"),
            (37, wanted(None, false), released.clone(), "1.13.1"),
            (37, wanted(None, true), released.clone(), "1.14.6"),
            (37, wanted(None, true), newer.clone(), "1.14.10"),
            (37, wanted(Some("1.14.3"), false), released, "1.14.3"),
            (37, wanted(Some("1.13.1"), true), newer, "1.13.1"),
        ] {
            let cluster = ClusterSettings { version: Version::new(minor, 2), ..cluster() };
            assert_eq!(AddonVersions::new(&cluster, &wanted, [None, installed]).coredns, expected);
        }
    }

    #[test]
    fn holds_kube_proxy_back_during_emulation() {
        for (emulated, image, expected) in [
            (None, Some("r:5000/kube-proxy:v1.36.3"), "1.37.2"),
            (Some(36), Some("r:5000/kube-proxy:v1.36.3"), "1.36.3"),
            (Some(36), Some("r/kube-proxy:v1.37.2"), "1.35.4"),
            (Some(36), None, "1.35.4"),
        ] {
            let cluster = ClusterSettings { version: Version::new(37, 2), emulated, ..cluster() };
            let installed = [image.map(|it| workload(it, None)), None];
            let found = AddonVersions::new(&cluster, &wanted(None, false), installed);
            assert_eq!(found.kube_proxy.to_string(), expected);
        }
    }
}
