//! Errors and warnings for the user, with an attribute path when a specific attribute is the cause.

use std::error::Error;

use super::path::Path;
use crate::proto::tfplugin6;

/// The words with which an error may begin and which are not names. "a" is missing because it is a usual key in a map.
const COMMON_FIRST_WORDS: &[&str] = &[
    "all",
    "an",
    "another",
    "cannot",
    "clients",
    "connection",
    "could",
    "each",
    "every",
    "in",
    "invalid",
    "it",
    "its",
    "line",
    "no",
    "none",
    "not",
    "only",
    "other",
    "stopping",
    "the",
    "there",
    "these",
    "this",
    "timed",
    "unknown",
    "with",
    "without",
];

/// The severity of a diagnostic. There is no informational level, because progress belongs in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The operation did not reach the planned result.
    Error,
    /// The operation succeeded, but something needs the user's attention.
    Warning,
}

/// An error or warning. The summary names the problem. The detail gives the chain of causes, the state that was saved and the next
/// action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    severity: Severity,
    summary: String,
    detail: String,
    path: Path,
}

impl Diagnostic {
    /// Creates an error. `detail` is either text or an error value, whose whole chain of sources is shown.
    pub fn error(summary: impl Into<String>, detail: impl Explain) -> Self {
        Self::new(Severity::Error, summary.into(), detail.explain())
    }

    /// Creates a warning. `detail` is treated as in [`Diagnostic::error`].
    pub fn warning(summary: impl Into<String>, detail: impl Explain) -> Self {
        Self::new(Severity::Warning, summary.into(), detail.explain())
    }

    fn new(severity: Severity, summary: String, detail: String) -> Self {
        Self { severity, summary, detail, path: Path::default() }
    }

    /// Attaches the path of the attribute that caused the problem.
    #[must_use]
    pub fn at(mut self, path: Path) -> Self {
        self.path = path;
        self
    }

    /// Appends the next action, a full sentence, to the detail as a separate paragraph.
    #[must_use]
    pub fn hint(mut self, sentence: &str) -> Self {
        if !self.detail.is_empty() {
            self.detail.push_str("\n\n");
        }
        self.detail.push_str(sentence);
        self
    }

    /// Returns the severity.
    pub fn severity(&self) -> Severity {
        self.severity
    }

    /// Returns the one-line description of the problem.
    pub fn summary(&self) -> &str {
        &self.summary
    }

    /// Returns the explanation: the chain of causes, the state that was saved and the next action.
    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// Returns the path of the offending attribute, or the root path if the problem concerns the whole object.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the detail as the user reads it, with a capital letter at its start.
    ///
    /// Rust's errors begin in lower case, so that they can be chained. Only a common word is capitalised, because any other may be a
    /// name, such as `etcd` or that of a host.
    pub fn capitalised_detail(&self) -> String {
        let mut detail = self.detail.clone();
        let first_word = detail.split(' ').next().unwrap_or_default();
        if COMMON_FIRST_WORDS.contains(&first_word) {
            detail[..1].make_ascii_uppercase();
        }
        detail
    }

    /// Returns the detail, with the path appended if it is nested and not yet mentioned. Terraform and OpenTofu highlight a top-level
    /// attribute, but for a nested path they highlight only the block.
    fn detail_with_path(&self) -> String {
        let path = self.path.to_string();
        let is_reported = self.summary.contains(&path) || self.detail.contains(&path);
        if self.path.steps().len() < 2 || is_reported {
            return self.capitalised_detail();
        }
        self.clone().hint(&format!("Affected attribute: `{path}`.")).capitalised_detail()
    }

    fn to_proto(&self) -> tfplugin6::Diagnostic {
        let severity = match self.severity {
            Severity::Error => tfplugin6::diagnostic::Severity::Error,
            Severity::Warning => tfplugin6::diagnostic::Severity::Warning,
        };
        tfplugin6::Diagnostic {
            severity: severity.into(),
            summary: self.summary.clone(),
            detail: self.detail_with_path(),
            attribute: (!self.path.is_root()).then(|| self.path.to_proto()),
        }
    }
}

/// A value that can be used as the detail of a diagnostic.
pub trait Explain {
    /// Returns the text of the detail. For an error, it includes all the error's sources.
    fn explain(self) -> String;
}

impl Explain for &str {
    fn explain(self) -> String {
        self.to_owned()
    }
}

impl Explain for String {
    fn explain(self) -> String {
        self
    }
}

impl<E: Error> Explain for &E {
    fn explain(self) -> String {
        let mut text = self.to_string();
        let mut source = self.source();
        while let Some(cause) = source {
            text.push_str(": ");
            text.push_str(&cause.to_string());
            source = cause.source();
        }
        text
    }
}

/// A list of problems, in the order in which they were found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnostics(Vec<Diagnostic>);

impl Diagnostics {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a diagnostic.
    pub fn push(&mut self, diagnostic: Diagnostic) {
        self.0.push(diagnostic);
    }

    /// Returns true if any diagnostic is an error.
    pub fn has_errors(&self) -> bool {
        self.0.iter().any(|it| it.severity == Severity::Error)
    }

    /// Returns true if there are no diagnostics.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the diagnostics in the order in which they were added.
    pub fn iter(&self) -> std::slice::Iter<'_, Diagnostic> {
        self.0.iter()
    }

    pub(crate) fn to_proto(&self) -> Vec<tfplugin6::Diagnostic> {
        self.0.iter().map(Diagnostic::to_proto).collect()
    }
}

impl From<Diagnostic> for Diagnostics {
    fn from(diagnostic: Diagnostic) -> Self {
        Self(vec![diagnostic])
    }
}

impl FromIterator<Diagnostic> for Diagnostics {
    fn from_iter<I: IntoIterator<Item = Diagnostic>>(iter: I) -> Self {
        Self(iter.into_iter().collect())
    }
}

impl Extend<Diagnostic> for Diagnostics {
    fn extend<I: IntoIterator<Item = Diagnostic>>(&mut self, iter: I) {
        self.0.extend(iter);
    }
}

impl IntoIterator for Diagnostics {
    type Item = Diagnostic;
    type IntoIter = std::vec::IntoIter<Diagnostic>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a Diagnostics {
    type Item = &'a Diagnostic;
    type IntoIter = std::slice::Iter<'a, Diagnostic>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_nested_path() {
        let detail = |diag: Diagnostic| diag.to_proto().detail;
        let nested = Path::root("members").key("a").attribute("address");
        let error = |text: &str| Diagnostic::error("Two members share an address", text);
        assert_eq!(detail(error("Why.").at(Path::root("members"))), "Why.");
        let named = "Why.\n\nAffected attribute: `members[\"a\"].address`.";
        assert_eq!(detail(error("Why.").at(nested.clone())), named);
        let reported = "`members[\"a\"].address` is used twice.";
        assert_eq!(detail(error(reported).at(nested)), reported);
    }

    #[test]
    fn capitalises_words_but_not_names() {
        let detail = |text: &str| Diagnostic::error("Title", text).to_proto().detail;
        assert_eq!(detail("the cluster has no quorum"), "The cluster has no quorum");
        for text in ["", "etcd is stopped", "a and b differ", "the-host is down", "ü"] {
            assert_eq!(detail(text), text);
        }
    }

    #[test]
    fn prints_all_causes() {
        let inner = std::io::Error::other("no route to host");
        let outer = std::io::Error::new(std::io::ErrorKind::TimedOut, Chain(inner));
        assert_eq!((&outer).explain(), "cannot open a session: no route to host");
    }

    #[derive(Debug, thiserror::Error)]
    #[error("cannot open a session")]
    struct Chain(#[source] std::io::Error);
}
