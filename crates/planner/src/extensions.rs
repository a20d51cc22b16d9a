//! Admission webhooks and aggregated APIs. An API server reaches those in pods only if its host is a node.

use std::fmt;

use formats::kubernetes::Collection;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;

use crate::kubernetes::{Metadata as _, ObjectMeta, api_types};

api_types! {
    /// A webhook configuration or an APIService.
    pub struct Extension {
        metadata: ObjectMeta,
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
        service: Option<ObjectMeta>,
    }
}

impl Extension {
    /// Returns the API paths that list mutating and validating webhook configurations.
    pub fn webhook_collections() -> [Collection; 2] {
        [
            Collection::all::<MutatingWebhookConfiguration>(),
            Collection::all::<ValidatingWebhookConfiguration>(),
        ]
    }

    /// Returns the API paths that list webhook configurations and aggregated APIs.
    pub fn collections() -> [Collection; 3] {
        let [mutating, validating] = Self::webhook_collections();
        [mutating, validating, Collection::all::<APIService>()]
    }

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
        write!(f, "the {kind} {}", self.metadata.name())
    }
}
