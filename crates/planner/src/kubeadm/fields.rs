//! The fields of kubeadm's configuration that are not carried over.

use serde_json::Value;

use super::Translation;
use crate::control_plane::Cidr;

/// The handling of a field, and of all fields below it.
enum Rule {
    /// The field is translated, by itself or from the manifests and objects that kubeadm has made of it.
    Carried,
    /// The field is reported with this advice, unless it has kubeadm's default value, which comes first.
    Reported(&'static str, &'static str),
}
use Rule::{Carried, Reported};

const NO_EQUIVALENT: &str = "the provider has no such setting";
const COREDNS: &str = "CoreDNS keeps its image, and you change it with kubectl";
const KUBELET: &str =
    "existing workers keep it. Set it in `node_pool.kubelet` for the nodes of pools";

/// The rules for the `ClusterConfiguration`, in v1beta3 and v1beta4.
#[rustfmt::skip]
const CLUSTER: &[(&str, Rule)] = &[
    ("clusterName", Carried), ("kubernetesVersion", Carried), ("controlPlaneEndpoint", Carried), ("imageRepository", Carried),
    ("networking", Carried), ("certificatesDir", Carried), ("dns.disabled", Carried), ("proxy.disabled", Carried),
    ("apiServer.certSANs", Carried), ("etcd.external", Carried),
    ("apiServer.timeoutForControlPlane", Reported("4m0s", "set `control_plane_timeouts` if an apply needs longer")),
    ("caCertificateValidityPeriod", Reported("87600h0m0s", "the CAs keep their expiry. Set the lifetime of rotated CAs in `control_plane_certificates`")),
    ("certificateValidityPeriod", Reported("8760h0m0s", "set `control_plane_certificates.validity` and `etcd_certificates.validity`")),
    ("encryptionAlgorithm", Reported("RSA-2048", "the CAs and the service account key stay, and new keys are ECDSA P-256")),
    ("dns.imageRepository", Reported("", COREDNS)), ("dns.imageTag", Reported("", COREDNS)),
    ("etcd.local.dataDir", Reported("/var/lib/etcd", "set `etcd_data_dir` if the new hosts have a disk for etcd")),
    ("etcd.local.imageRepository", Reported("", "etcd is installed from its release. Set `artifacts` of the provider for a mirror")),
    ("etcd.local.imageTag", Carried),
    ("etcd.local.serverCertSANs", Reported("", "list the names that clients of etcd use in `etcd_certificates.extra_sans`")),
    ("etcd.local.peerCertSANs", Reported("", "the new etcd members reach each other by their addresses")),
    ("featureGates", Reported("", "it is a feature gate of kubeadm itself")),
];

/// The fields of a component that end up in its manifest.
const IN_MANIFEST: [&str; 3] = ["extraArgs", "extraEnvs", "extraVolumes"];

/// The rules for the `KubeletConfiguration`. A pool sets the same values as kubeadm does by default.
#[rustfmt::skip]
const KUBELET_DEFAULTS: &[(&str, Rule)] = &[
    ("authentication.webhook.enabled", Reported("true", KUBELET)), ("authentication.x509", Carried),
    ("authorization.mode", Reported("Webhook", KUBELET)), ("cgroupDriver", Reported("systemd", KUBELET)),
    ("clusterDomain", Carried), ("healthzBindAddress", Reported("127.0.0.1", KUBELET)), ("healthzPort", Reported("10248", KUBELET)),
    ("rotateCertificates", Carried), ("serverTLSBootstrap", Carried), ("resolvConf", Reported("/run/systemd/resolve/resolv.conf", KUBELET)),
    ("staticPodPath", Reported("/etc/kubernetes/manifests", KUBELET)),
];

impl Translation<'_> {
    /// Reports each field that is neither translated nor at its default.
    pub(super) fn other_fields(&mut self) {
        for document in &self.source.documents {
            let kind = document["kind"].as_str().unwrap_or_default();
            let (rules, otherwise) = match kind {
                "KubeletConfiguration" => (KUBELET_DEFAULTS, KUBELET),
                _ => (CLUSTER, NO_EQUIVALENT),
            };
            for (path, value) in leaves("", document) {
                let is_below = |field: &str| {
                    path.strip_prefix(field).is_some_and(|it| it.is_empty() || it.starts_with('.'))
                };
                let is_implied = ["apiVersion", "kind"].into_iter().any(is_below)
                    || path.split('.').any(|it| IN_MANIFEST.contains(&it))
                    || path == "clusterDNS" && self.is_dns_service(&value);
                let advice = match rules.iter().find(|it| is_below(it.0)) {
                    _ if is_implied => continue,
                    Some((_, Reported(default, advice))) if *default != value => advice,
                    Some(_) => continue,
                    None => otherwise,
                };
                self.omit(format!("{path} = {value} in kubeadm's {kind}: {advice}."));
            }
        }
    }

    /// Returns true for the tenth address of the first Service range, which pools also give to their kubelets.
    fn is_dns_service(&self, address: &str) -> bool {
        let ranges =
            self.source.configuration.as_ref().map(|it| it.networking.service_subnet.as_str());
        let range =
            ranges.unwrap_or_default().split(',').next().and_then(|it| it.parse::<Cidr>().ok());
        range.is_some_and(|it| it.at(10).to_string() == address)
    }
}

/// Returns the path and the text of each field that is set. kubeadm also writes the fields that are not, with Go's zero values.
fn leaves(path: &str, value: &Value) -> Vec<(String, String)> {
    let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
    let text = match value {
        Value::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            return fields
                .iter()
                .flat_map(|(name, it)| leaves(&format!("{path}{dot}{name}"), it))
                .collect();
        }
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        other => text(other),
    };
    // `false` is a choice where the default is true, as for `failSwapOn`. kubeadm writes it only for anonymous requests.
    let is_unset = ["", "0", "0s", "null"].contains(&text.as_str())
        || path.ends_with("anonymous.enabled") && text == "false";
    if is_unset { Vec::new() } else { vec![(path.to_owned(), text)] }
}
