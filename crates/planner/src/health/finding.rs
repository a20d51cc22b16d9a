//! The differences that a refresh finds, and that the next apply repairs.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::host::Owner;

/// One difference. Its `Display` is a line of the attribute `drift`. A plan decides by `host` and `about`, never by the text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finding {
    /// The name of the host or member. `None` for a finding about the whole resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The description, without the host.
    pub text: String,
    /// The subject.
    pub about: About,
}

/// The subject of a finding, as far as a plan has to tell findings apart. The names are stored in private state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum About {
    /// Files, settings, services or data whose repair changes no output.
    Deployment,
    /// The host has no record of the resource, so its services cannot be checked.
    NoRecord,
    /// A condition on the host because of which an apply refuses to continue.
    Obstacle,
    /// An unfinished rotation of a CA, whose repair may change the CA's outputs.
    CaRotation,
    /// Keys whose repair may seal the recovery bundle again.
    Bundle,
    /// A recovery bundle that etcd lacks.
    EtcdBundle,
    /// A retired CA that aggregated API servers still accept.
    RetiredCa,
    /// A missing role binding of the administrators.
    Binding,
    /// A missing or unusable snapshot, which a new snapshot repairs.
    Snapshot,
    /// A failed restore drill.
    Drill,
    /// A backup agent of another provider version.
    Agent,
    /// A disk for snapshots that is not mounted. No step repairs that.
    Disk,
}

impl Finding {
    /// Creates a finding about the deployment of the whole resource.
    pub fn new(text: impl fmt::Display) -> Self {
        Self { host: None, text: text.to_string(), about: About::Deployment }
    }

    /// Creates a finding about the deployment on one host.
    pub fn on(host: impl fmt::Display, text: impl fmt::Display) -> Self {
        Self { host: Some(host.to_string()), ..Self::new(text) }
    }

    /// Creates the finding for a host that the resource does not own. `resource` completes "no record of", as in "the cluster".
    pub fn not_owned(host: impl fmt::Display, owner: &Owner, resource: &str) -> Self {
        let (text, about) = match owner {
            Owner::Foreign(other) => (format!("the host belongs to {other}"), About::Obstacle),
            Owner::Newer(_) => (
                format!("a newer provider version has written the record of {resource}"),
                About::Obstacle,
            ),
            _ => (format!("the host has no record of {resource}"), About::NoRecord),
        };
        Self::on(host, text).about(about)
    }

    /// Sets the subject.
    #[must_use]
    pub fn about(self, about: About) -> Self {
        Self { about, ..self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.host.iter().try_for_each(|host| write!(f, "{host}: "))?;
        f.write_str(&self.text)
    }
}

/// The findings of the last refresh of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Findings(pub Vec<Finding>);

impl Findings {
    /// Returns the value of `drift`.
    pub fn lines(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    /// Returns true if there is no finding.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if a finding has this subject.
    pub fn has(&self, about: About) -> bool {
        self.0.iter().any(|it| it.about == about)
    }

    /// Lists the hosts that have a finding with this subject.
    pub fn hosts(&self, about: About) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |it| it.about == about).filter_map(|it| it.host.as_deref())
    }
}
