//! Admission webhooks and aggregated APIs. An API server reaches those in pods only if its host is a node.

use std::fmt;

use crate::kubernetes::{Metadata, api_types};

/// The API paths of the webhook configurations.
pub const WEBHOOKS: [&str; 2] = [
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
];

/// The API paths of the collections whose objects are read as an [`Extension`].
pub const EXTENSIONS: [&str; 3] =
    [WEBHOOKS[0], WEBHOOKS[1], "/apis/apiregistration.k8s.io/v1/apiservices"];

api_types! {
    /// A webhook configuration or an APIService.
    pub struct Extension {
        metadata: Metadata,
        webhooks: Vec<Webhook>,
        spec: Destination,
    }

    struct Webhook {
        name: String,
        client_config: Destination,
        failure_policy: String,
        rules: Vec<Rule>,
    }

    struct Rule {
        api_groups: Vec<String>,
        resources: Vec<String>,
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

    /// Returns the names of the webhooks whose rules match Leases.
    pub fn webhooks_on_leases(&self) -> impl Iterator<Item = String> {
        let matching = self.webhooks.iter().filter(|it| it.rules.iter().any(Rule::matches_leases));
        matching.map(|it| it.name.clone())
    }

    fn webhooks_in_services(&self) -> impl Iterator<Item = &Webhook> {
        self.webhooks.iter().filter(|it| it.client_config.service.is_some())
    }
}

impl Rule {
    fn matches_leases(&self) -> bool {
        let has_group = self.api_groups.iter().any(|it| it == "*" || it == "coordination.k8s.io");
        has_group && self.resources.iter().any(|it| ["*", "*/*", "leases"].contains(&it.as_str()))
    }
}

impl fmt::Display for Extension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.webhooks.is_empty() { "aggregated API" } else { "webhook" };
        write!(f, "the {kind} {}", self.metadata.name)
    }
}
