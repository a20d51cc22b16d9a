//! The scheduler's configuration file. It is the user's document, with the provider's connection and leader election.

use serde_json::Value;

use crate::control_plane::desired::documents::field_types::Shape::{
    self, Any, Object, OneOf, Required,
};
use crate::control_plane::desired::documents::field_types::{Content, DocumentError, read};
use crate::control_plane::desired::extra_args::Arguments;

/// The name of the file.
pub const SCHEDULER_FILE: &str = "scheduler.yaml";

/// The fields that the plan checks. The scheduler itself rejects unknown and invalid fields, in its dry run before any restart.
const SHAPE: Shape = Required(&Object(&[
    ("apiVersion", Required(&OneOf(&["kubescheduler.config.k8s.io/v1"]))),
    ("kind", Required(&OneOf(&["KubeSchedulerConfiguration"]))),
    ("clientConnection", Object(&[("qps", Any), ("burst", Any)])),
    ("leaderElection", Object(&[("leaseDuration", Any), ("renewDeadline", Any)])),
]));

/// The fields that the provider decides, each with the value that a user may repeat.
const OWNED: [(&str, &str, &str); 5] = [
    ("clientConnection", "kubeconfig", ""),
    ("leaderElection", "leaderElect", "true"),
    ("leaderElection", "resourceLock", "leases"),
    ("leaderElection", "resourceName", "kube-scheduler"),
    ("leaderElection", "resourceNamespace", "kube-system"),
];

/// The flags that the scheduler ignores if it has a configuration file, each with the field that replaces it.
const IGNORED_FLAGS: [(&str, &str); 5] = [
    ("contention-profiling", "enableContentionProfiling"),
    ("kube-api-burst", "clientConnection.burst"),
    ("kube-api-content-type", "clientConnection.contentType"),
    ("kube-api-qps", "clientConnection.qps"),
    ("profiling", "enableProfiling"),
];

/// A `KubeSchedulerConfiguration` that leaves the connection and the leader election to the provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchedulerConfig(Value);

/// The reason why a scheduler's configuration is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchedulerError {
    #[error(transparent)]
    Document(#[from] DocumentError),
    #[error("the document is not standard YAML: write it with `yamlencode`")]
    Nonstandard,
    #[error("the provider sets `{0}.{1}`: remove it from the document")]
    Owned(&'static str, &'static str),
    #[error(
        "with a configuration, the scheduler ignores --{0} in `scheduler.extra_args`: set `{1}` in the document instead"
    )]
    IgnoredFlag(&'static str, &'static str),
}

impl SchedulerConfig {
    /// Reads the document of a scheduler that has these further arguments.
    ///
    /// # Errors
    /// The document is invalid, or a setting would have no effect.
    pub fn new(text: &str, arguments: &Arguments) -> Result<Self, SchedulerError> {
        let document = read(text, &SHAPE, Content::Public)?.ok_or(SchedulerError::Nonstandard)?;
        for (section, field, own) in OWNED {
            let value = &document[section][field];
            if !value.is_null() && value.to_string().trim_matches('"') != own {
                return Err(SchedulerError::Owned(section, field));
            }
        }
        match IGNORED_FLAGS.into_iter().find(|(flag, _)| arguments.has(flag)) {
            Some((flag, field)) => Err(SchedulerError::IgnoredFlag(flag, field)),
            None => Ok(Self(document)),
        }
    }

    /// Renders the configuration file. Adds the path of the scheduler's kubeconfig, and turns profiling off unless the user has set it.
    pub(super) fn render(&self, kubeconfig: &str) -> String {
        let mut document = self.0.clone();
        document["clientConnection"]["kubeconfig"] = kubeconfig.into();
        if document["enableProfiling"].is_null() {
            document["enableProfiling"] = false.into();
        }
        format!("{document:#}\n")
    }

    /// Returns the user's document as compact JSON, so that a change of comments or layout restarts no scheduler.
    pub(super) fn settings(&self) -> String {
        self.0.to_string()
    }
}
