//! Admission webhooks and aggregated APIs. An API server reaches those in pods only if its host is a node.

use std::fmt;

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

impl Extension {
    /// Returns true if an API server calls it through a Service.
    pub fn is_in_service(&self) -> bool {
        self.spec.service.is_some() || self.webhooks_in_services().next().is_some()
    }

    /// Returns true if writes fail while its Service cannot be reached.
    pub(crate) fn can_block_writes(&self) -> bool {
        self.webhooks_in_services().any(|it| it.failure_policy != "Ignore")
    }

    fn webhooks_in_services(&self) -> impl Iterator<Item = &Webhook> {
        self.webhooks.iter().filter(|it| it.client_config.service.is_some())
    }
}

impl fmt::Display for Extension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.webhooks.is_empty() { "aggregated API" } else { "webhook" };
        write!(f, "the {kind} {}", self.metadata.name)
    }
}
