//! What is not there although a caller asks for it: not known yet, or not usable.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

/// Why a value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unresolved {
    /// Known only after apply. A plan skips what needs it.
    Unknown(Unknown),
    /// Wrong, or missing.
    Invalid(Diagnostic),
}

/// A value that is known only after apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unknown {
    /// Of the provider block.
    Provider(Path),
    /// Of the resource at hand.
    Attribute(Path),
}

impl Unresolved {
    /// For what cannot continue without, such as an ephemeral resource or an apply.
    pub fn into_error(self) -> Diagnostic {
        match self {
            Self::Unknown(unknown) => unknown.error(),
            Self::Invalid(error) => error,
        }
    }
}

impl Unknown {
    /// For a read: nothing is contacted.
    pub fn warning(&self) -> Diagnostic {
        let detail = format!("{self} is known only after apply. What is stored is kept.");
        self.pointed(Diagnostic::warning("The hosts cannot be checked yet", detail))
    }

    /// For what cannot continue without.
    pub fn error(&self) -> Diagnostic {
        let detail = format!("{self} is known only after apply.");
        let hint = "Apply what it depends on first, with `-target`, or use a value that is known.";
        self.pointed(
            Diagnostic::error("A value is missing that is not known yet", detail).hint(hint),
        )
    }

    /// A path into another block would point at nothing.
    fn pointed(&self, diagnostic: Diagnostic) -> Diagnostic {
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

/// What a map of the provider block became.
#[derive(Debug)]
pub(super) struct Named<T> {
    /// The attribute of the provider block.
    pub(super) attribute: &'static str,
    /// What is written there.
    pub(super) entries: BTreeMap<String, Result<Arc<T>, Unresolved>>,
    /// Whether more of them may come.
    pub(super) is_open: bool,
}

impl<T> Named<T> {
    /// The entry of this name, which stands at `asked`.
    ///
    /// # Errors
    /// There is none, or it is not known yet.
    pub(super) fn get(&self, name: &str, asked: &Path) -> Result<Arc<T>, Unresolved> {
        if let Some(entry) = self.entries.get(name) {
            return entry.clone();
        }
        if self.is_open {
            return Err(Unresolved::Unknown(Unknown::Provider(Path::root(self.attribute))));
        }
        let attribute = self.attribute;
        let names: Vec<_> = self.entries.keys().map(|it| format!("{it:?}")).collect();
        let others = match names.len() {
            0 => format!("It has no `{attribute}` at all."),
            _ => format!("There is {}.", names.join(", ")),
        };
        let summary = format!("`{asked}` names what the provider does not have");
        let missing = Path::root(attribute).key(name);
        let detail = format!("The provider block has no `{missing}`. {others}");
        let hint = "Add it to the provider block, or name another.";
        Err(Unresolved::Invalid(Diagnostic::error(summary, detail).at(asked.clone()).hint(hint)))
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
