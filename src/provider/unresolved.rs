//! Configuration values that cannot be used because they are unknown until apply, missing or invalid.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

/// The reason why a configuration value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unresolved {
    /// The value is known only after apply. A plan skips the work that needs it.
    Unknown(Unknown),
    /// The value is invalid or missing.
    Invalid(Diagnostic),
}

/// A value that is known only after apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// An attribute of the provider block.
    Provider(Path),
    /// An attribute of the current resource.
    Attribute(Path),
}

impl Unresolved {
    /// Converts to an error, for operations that need the value, such as an apply or opening an ephemeral resource.
    pub fn into_error(self) -> Diagnostic {
        match self {
            Self::Unknown(unknown) => unknown.error(),
            Self::Invalid(error) => error,
        }
    }
}

impl Unknown {
    /// Returns the warning for a read that contacts no host because of this value.
    pub fn warning(&self) -> Diagnostic {
        let detail =
            format!("{self} is known only after apply. The stored state is kept unchanged.");
        self.with_path(Diagnostic::warning("The hosts cannot be checked yet", detail))
    }

    /// Returns the error for an operation that needs this value.
    pub fn error(&self) -> Diagnostic {
        let detail = format!("{self} is known only after apply.");
        let hint = "First apply the resources that this value depends on, with `-target`, or use a value that is already known.";
        self.with_path(Diagnostic::error("A required value is not known yet", detail).hint(hint))
    }

    /// Attaches the attribute's path, unless it is in the provider block: Terraform would look for it in the resource.
    fn with_path(&self, diagnostic: Diagnostic) -> Diagnostic {
        match self {
            Self::Provider(_) => diagnostic,
            Self::Attribute(path) => diagnostic.at(path.clone()),
        }
    }
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Provider(path) => write!(f, "`{path}` of the provider block"),
            Self::Attribute(path) => write!(f, "`{path}`"),
        }
    }
}

/// The resolved entries of a map attribute of the provider block.
#[derive(Debug)]
pub(super) struct Named<T> {
    /// Name of the map attribute.
    pub(super) attribute: &'static str,
    pub(super) entries: BTreeMap<String, Result<Arc<T>, Unresolved>>,
    /// True if the map itself is unknown, so that any name may exist after apply.
    pub(super) is_map_unknown: bool,
}

impl<T> Named<T> {
    /// Returns the entry `name`. The error for a missing entry points at the attribute `referenced_at`.
    ///
    /// # Errors
    /// The entry does not exist, is invalid, or is not known yet.
    pub(super) fn get(&self, name: &str, referenced_at: &Path) -> Result<Arc<T>, Unresolved> {
        if let Some(entry) = self.entries.get(name) {
            return entry.clone();
        }
        if self.is_map_unknown {
            return Err(Unresolved::Unknown(Unknown::Provider(Path::root(self.attribute))));
        }
        let attribute = self.attribute;
        let names: Vec<_> = self.entries.keys().map(|it| format!("{it:?}")).collect();
        let others = match names.len() {
            0 => format!("`{attribute}` has no entries."),
            _ => format!("Defined names: {}.", names.join(", ")),
        };
        let summary =
            format!("`{referenced_at}` refers to a name that the provider block does not define");
        let missing = Path::root(attribute).key(name);
        let detail = format!("The provider block has no `{missing}`. {others}");
        let hint = "Add that entry to the provider block, or use a name that is defined there.";
        Err(Unresolved::Invalid(
            Diagnostic::error(summary, detail).at(referenced_at.clone()).hint(hint),
        ))
    }
}

#[cfg(test)]
mod tests {
    use tfplugin::diagnostics::Severity;

    use super::*;

    #[test]
    fn reports_missing_value_except_on_read() {
        let host = Path::root("members").key("a").attribute("address");
        let check = |unknown: Unknown, name: &str, path: Path| {
            let warning = unknown.warning();
            assert_eq!(warning.severity(), Severity::Warning);
            assert!(warning.detail().starts_with(name), "{}", warning.detail());
            let error = Unresolved::Unknown(unknown).into_error();
            assert_eq!(error.severity(), Severity::Error);
            assert!(error.detail().starts_with(name), "{}", error.detail());
            assert_eq!([warning.path(), error.path()], [&path, &path]);
        };
        let key = Path::root("ssh").attribute("private_key");
        let name = "`ssh.private_key` of the provider block is";
        check(Unknown::Provider(key), name, Path::default());
        check(Unknown::Attribute(host.clone()), "`members[\"a\"].address` is", host);
    }
}
