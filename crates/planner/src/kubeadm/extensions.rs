//! Admission webhooks and aggregated APIs that run in pods. kubeadm's hosts reach them because they are nodes.

use super::Translation;
use crate::kubernetes::{Metadata, api_types};

/// The API paths of the collections whose objects are read as an [`Extension`].
pub const EXTENSIONS: [&str; 3] = [
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    "/apis/apiregistration.k8s.io/v1/apiservices",
];

api_types! {
    /// A webhook configuration or an APIService.
    pub struct Extension {
        metadata: Metadata,
        webhooks: Vec<Webhook>,
        spec: Destination,
    }

    struct Webhook {
        client_config: Destination,
        failure_policy: String,
    }

    struct Destination {
        service: Option<Metadata>,
    }
}

impl Translation<'_> {
    pub(super) fn extensions(&mut self) {
        for Extension { metadata, webhooks, spec } in &self.source.extensions {
            let in_pods: Vec<_> =
                webhooks.iter().filter(|it| it.client_config.service.is_some()).collect();
            let (kind, more) = if in_pods.iter().any(|it| it.failure_policy != "Ignore") {
                (
                    "webhook",
                    ", and set its `failurePolicy` to `Ignore` for the cutover, or it may reject the writes of that apply",
                )
            } else if !in_pods.is_empty() {
                ("webhook", "")
            } else if spec.service.is_some() {
                ("aggregated API", "")
            } else {
                continue;
            };
            self.omit(format!(
                "The route to the {kind} {}: the new hosts reach pods only once they are nodes, and the pod network reaches them. Add `control_plane_as_nodes = true`{more}.",
                metadata.name
            ));
        }
    }
}
