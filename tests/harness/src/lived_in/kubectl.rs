//! The kubectl of the people who live in the cluster.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::binaries::binaries;
use crate::lab::program::run;
use crate::versions::KUBERNETES;

/// kubectl with a kubeconfig. Each command reads that file again, so it follows new CAs and endpoints.
#[derive(Clone)]
pub struct Kubectl {
    program: PathBuf,
    kubeconfig: PathBuf,
}

impl Kubectl {
    /// Returns the kubectl of [`KUBERNETES`] for this kubeconfig. It keeps its cache next to that file.
    pub fn new(kubeconfig: &Path) -> Self {
        let program = binaries("kubernetes", KUBERNETES.as_str()).unwrap().join("kubectl");
        Self { program, kubeconfig: kubeconfig.to_owned() }
    }

    /// Runs a command whose arguments are separated by spaces, and returns its output or its error.
    pub fn try_run(&self, line: &str) -> Result<String, String> {
        let kubeconfig = format!("--kubeconfig={}", self.kubeconfig.display());
        let cache = format!("--cache-dir={}", self.kubeconfig.with_extension("cache").display());
        let arguments = [kubeconfig.as_str(), &cache].into_iter().chain(line.split(' '));
        run(self.program.to_str().unwrap(), &arguments.collect::<Vec<_>>())
    }

    /// Like [`Self::try_run`], for a command that must succeed.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap()
    }

    /// Creates these objects.
    #[track_caller]
    pub fn create(&self, objects: &[Value]) {
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects });
        self.try_with_file("create --validate=false -f", &list).unwrap();
    }

    /// Applies a strategic merge patch to an object, such as `-n kube-system deployment/coredns`.
    pub fn try_patch(&self, object: &str, patch: &Value) -> Result<String, String> {
        self.try_with_file(&format!("patch {object} --patch-file"), patch)
    }

    /// Runs a command whose last argument is a file with this content.
    fn try_with_file(&self, line: &str, content: &Value) -> Result<String, String> {
        let mut file = NamedTempFile::new().unwrap();
        file.write_all(content.to_string().as_bytes()).unwrap();
        self.try_run(&format!("{line} {}", file.path().display()))
    }
}
