//! Reader for one object of the provider block, which collects its errors and unknown values.

use std::path::PathBuf;

use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use super::unresolved::{Unknown, Unresolved};
use crate::validation::checks::is_label;

/// Lookup function for environment variables. An empty variable counts as unset.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Reads a variable of this process. No other code reads the environment for values of the provider block.
pub(super) fn environment(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|it| !it.is_empty())
}

/// Reports an error unless a map key of the provider block is safe to use in messages and as a file name.
pub(super) fn check_name(what: &str, name: &str, at: &Path, reported: &mut Diagnostics) {
    if !is_label(name) {
        let detail = format!(
            "{name:?} must consist of 1 to 40 letters, digits, `.`, `-` and `_`, and begin with a letter or a digit."
        );
        reported.push(Diagnostic::error(format!("Invalid {what} name"), detail).at(at.clone()));
    }
}

/// Reader for one object of the provider block. [`ObjectReader::finish`] reports the errors that it collected.
pub(super) struct ObjectReader<'a> {
    at: Path,
    environment: Environment<'a>,
    errors: Diagnostics,
    unresolved: Option<Unresolved>,
}

impl<'a> ObjectReader<'a> {
    pub(super) fn new(at: Path, environment: Environment<'a>) -> Self {
        Self { at, environment, errors: Diagnostics::new(), unresolved: None }
    }

    /// Returns the path of the object.
    pub(super) fn at(&self) -> &Path {
        &self.at
    }

    /// Returns the value of an attribute. An unknown value makes [`ObjectReader::finish`] report the whole object as unknown.
    pub(super) fn known<T: Clone>(&mut self, name: &str, value: &Value<T>) -> Option<T> {
        if value.is_unknown() {
            let unknown = Unresolved::Unknown(Unknown::Provider(self.at.attribute(name)));
            self.unresolved.get_or_insert(unknown);
        }
        value.known().cloned()
    }

    /// Returns the value of an attribute or, if it is null, of the environment variable `variable`.
    pub(super) fn secret(
        &mut self,
        name: &str,
        value: &Value<Secret<String>>,
        variable: &str,
    ) -> Option<Secret<String>> {
        match value {
            Value::Null => self.variable(variable).map(Secret::new),
            value => self.known(name, value),
        }
    }

    /// Returns the value of an environment variable.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        (self.environment)(name)
    }

    /// Returns the value of a path attribute, with `~` expanded. A relative path is relative to Terraform's working directory.
    pub(super) fn path(&mut self, name: &str, value: &Value<String>) -> Option<PathBuf> {
        let text = self.known(name, value)?;
        self.expand(name, &text)
    }

    /// Expands a leading `~` in `text`, the value of the attribute `name`, to the user's home directory.
    pub(super) fn expand(&mut self, name: &str, text: &str) -> Option<PathBuf> {
        let Some(rest) = text.strip_prefix('~') else { return Some(PathBuf::from(text)) };
        let path = self.at.attribute(name);
        let summary = format!("Cannot expand `~` in `{path}`");
        if !rest.is_empty() && !rest.starts_with('/') {
            let detail = "`~name` is not supported. Only `~` and `~/` are expanded, to the home directory of the user who runs Terraform.";
            self.error(
                name,
                Diagnostic::error(summary, detail).hint("Write the path without `~`."),
            );
            return None;
        }
        let Some(home) = self.variable("HOME") else {
            let detail = format!("{text:?} begins with `~`, but HOME is not set.");
            let hint = "Set HOME, or write an absolute path.";
            self.error(name, Diagnostic::error(summary, detail).hint(hint));
            return None;
        };
        Some(PathBuf::from(home).join(rest.trim_start_matches('/')))
    }

    /// Records an error for the attribute `name`.
    pub(super) fn error(&mut self, name: &str, diagnostic: Diagnostic) -> Unresolved {
        self.error_at(self.at.attribute(name), diagnostic)
    }

    /// Records an error at `path`.
    pub(super) fn error_at(&mut self, path: Path, diagnostic: Diagnostic) -> Unresolved {
        let diagnostic = diagnostic.at(path);
        self.errors.push(diagnostic.clone());
        Unresolved::Invalid(diagnostic)
    }

    /// Returns the reason if a value that was read so far is unresolved.
    pub(super) fn unresolved(&self) -> Option<Unresolved> {
        self.unresolved.clone()
    }

    /// Unwraps a dependency that another reader has read. If it is unresolved, so is this object; its errors were already reported.
    pub(super) fn require<T>(&mut self, read: Result<T, Unresolved>) -> Option<T> {
        match read {
            Ok(value) => Some(value),
            Err(unresolved) => {
                self.unresolved = Some(unresolved);
                None
            }
        }
    }

    /// Adds the collected errors to `reported`.
    ///
    /// # Errors
    /// The object has an invalid value, or a value that is not known yet.
    pub(super) fn finish(self, reported: &mut Diagnostics) -> Result<(), Unresolved> {
        let first = self.errors.iter().next().cloned().map(Unresolved::Invalid);
        reported.extend(self.errors);
        first.or(self.unresolved).map_or(Ok(()), Err)
    }
}
