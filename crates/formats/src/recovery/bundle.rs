//! Plaintext content of a recovery bundle.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Version of the bundle format. Increase it when an older reader would misinterpret a bundle.
const FORMAT: u32 = 1;

/// The secret files of a resource, with the identity of that resource.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    format: u32,
    /// Kind of the resource.
    pub kind: String,
    /// Name of the resource.
    pub name: String,
    /// ID of the resource.
    pub id: String,
    /// File contents by file name.
    pub files: BTreeMap<String, String>,
}

impl Bundle {
    /// Creates a bundle with the files of the resource that has this kind, name and ID.
    pub fn new(
        kind: String,
        name: String,
        id: String,
        files: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        Self { format: FORMAT, kind, name, id, files: files.into_iter().collect() }
    }

    /// Parses a bundle. Returns `None` if the content is not a bundle or has another format version.
    pub fn parse(content: &[u8]) -> Option<Self> {
        let found: Self = serde_json::from_slice(content).ok()?;
        (found.format == FORMAT).then_some(found)
    }

    /// Serialises the bundle as JSON.
    ///
    /// # Errors
    /// Never fails in practice: every field can be serialised.
    pub fn print(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec_pretty(self)
    }
}

impl fmt::Debug for Bundle {
    /// Omits the files, which are secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bundle({} {:?})", self.kind, self.name)
    }
}
