//! An admission webhook in a pod, by default on the node w2, which denies each new `ResourceQuota`. Its `failurePolicy` is `Fail`.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use harness::lab::cluster::Cluster;

use super::IMAGE;

/// A kubectl command that makes the API server call the webhook.
pub(crate) const WRITE: &str = "create quota asked --dry-run=server";

/// The webhook's answer.
pub(crate) const ANSWER: &str = "denied by a pod";

pub(crate) fn install(cluster: &Cluster) {
    install_on(cluster, "w2");
}

pub(crate) fn install_on(cluster: &Cluster, node: &str) {
    let pair = rcgen::generate_simple_self_signed(["webhook.default.svc".to_owned()]).unwrap();
    let [certificate, key] =
        [pair.cert.pem(), pair.signing_key.serialize_pem()].map(|it| BASE64_STANDARD.encode(it));
    let file = cluster.at.path("webhook.yaml");
    let objects = include_str!("webhook.yaml")
        .replace("$NODE", node)
        .replace("$IMAGE", IMAGE)
        .replace("$CERTIFICATE", &certificate)
        .replace("$KEY", &key);
    fs::write(&file, objects).unwrap();
    cluster.kubectl(&format!("apply -f {}", file.display())).unwrap();
}
