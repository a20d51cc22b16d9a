//! The versions of real components, from `tests/tools/versions.txt`.

use std::fmt;
use std::sync::LazyLock;

use crate::lab::program::run;
use crate::paths;

/// The version of etcd that most tests run.
pub const ETCD: &str = env!("etcd.newest");
pub const ETCD_PREVIOUS_PATCH: &str = env!("etcd.previous-patch");
/// A release of each supported minor version, oldest first.
pub const ETCD_MINORS: [&str; 3] = [env!("etcd.oldest"), env!("etcd.previous-minor"), ETCD];

/// The version of Kubernetes that most tests run. The environment variable `KUBERNETES` chooses it.
pub static KUBERNETES: Chosen = Chosen(LazyLock::new(|| {
    run(&paths::script("tools/kubernetes-version"), &[]).unwrap().trim().to_owned()
}));
/// The newest supported release. Tests of upgrades need it as [`KUBERNETES`], and `make soak` selects it for them.
pub const KUBERNETES_NEWEST: &str = env!("kubernetes.newest");
/// A release of the oldest supported minor version.
pub const KUBERNETES_OLDEST: &str = env!("kubernetes.oldest");
/// The patch release before [`KUBERNETES_NEWEST`].
pub const KUBERNETES_PREVIOUS_PATCH: &str = env!("kubernetes.previous-patch");
/// A release of the minor version before [`KUBERNETES_NEWEST`].
pub const KUBERNETES_PREVIOUS_MINOR: &str = env!("kubernetes.previous-minor");

pub const CNI_PLUGINS: &str = env!("cni-plugins.default");
pub const CONTAINERD: &str = env!("containerd.default");
pub const RUNC: &str = env!("runc.default");

/// A version that is chosen at run time, so that another choice needs no new build of the tests.
pub struct Chosen(LazyLock<String>);

impl Chosen {
    /// Returns the version number.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Chosen {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// Returns a version without its patch number.
pub fn minor(version: &str) -> &str {
    version.rsplit_once('.').unwrap().0
}

/// Returns a later patch release of the same length, for [relabeled](crate::relabeled) binaries.
pub fn later_patch(version: &str) -> String {
    let (minor, patch) = version.rsplit_once('.').unwrap();
    let later = format!("{minor}.{}", "9".repeat(patch.len()));
    assert_ne!(later, version, "no later patch release has the same length");
    later
}

/// Replaces `@ETCD@` and `@KUBERNETES@` in a configuration by the versions that most tests run.
pub fn fill(configuration: &str) -> String {
    configuration.replace("@ETCD@", ETCD).replace("@KUBERNETES@", KUBERNETES.as_str())
}
