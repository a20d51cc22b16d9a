//! Certificates of other CAs, which API servers show to clients that ask for their names. They read the files again when they change.

use super::secret_file::SecretFile;
use super::{ConfigFile, Layout};

/// How the names of their files begin.
const NAMES: &str = "serving-";

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServingCertificate {
    /// It and its intermediate CAs, in PEM.
    pub chain: String,
    /// Its private key.
    pub key: SecretFile,
    /// The DNS names that it is shown for.
    pub names: Vec<String>,
}

/// Whether a file is one of theirs, by its path or name.
pub(super) fn is_serving_file(path: &str) -> bool {
    path.rsplit('/').next().is_some_and(|it| it.starts_with(NAMES))
}

impl ServingCertificate {
    /// Certificate and key of the one at this index.
    pub(super) fn files(&self, index: usize, at: &Layout) -> [ConfigFile; 2] {
        [("crt", self.chain.clone()), ("key", self.key.print())].map(|(end, content)| ConfigFile {
            path: at.config(&format!("{NAMES}{index}.{end}")),
            content,
            is_secret: true,
        })
    }

    pub(super) fn flag(&self, index: usize, at: &Layout) -> String {
        let [certificate, key] = self.files(index, at).map(|it| it.path);
        format!("--tls-sni-cert-key={certificate},{key}:{}", self.names.join(","))
    }
}
