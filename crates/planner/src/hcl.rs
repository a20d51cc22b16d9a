//! A writer of HCL arguments, in the layout of `terraform fmt`.

use std::fmt::Write as _;

/// An HCL expression, which may have several lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hcl(String);

impl Hcl {
    /// Wraps source code, a number or a Boolean. Text from a user or a host needs [`Self::text`].
    pub fn code(code: &(impl ToString + ?Sized)) -> Self {
        Self(code.to_string())
    }

    /// Returns a string literal.
    pub fn text(text: &str) -> Self {
        Self(quoted(text))
    }

    /// Returns a list of string literals.
    pub fn texts(texts: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::list(texts.into_iter().map(|it| Self::text(it.as_ref())))
    }

    /// Returns a list, on one line if it is short.
    pub fn list(items: impl IntoIterator<Item = Self>) -> Self {
        let items: Vec<_> = items.into_iter().map(|it| it.0).collect();
        let line = items.join(", ");
        if line.len() <= 80 && !line.contains('\n') {
            return Self(format!("[{line}]"));
        }
        Self(format!("[\n{}]", indented(&(items.join(",\n") + ","))))
    }

    /// Returns an object with one field on each line.
    pub fn object(fields: impl IntoIterator<Item = (impl AsRef<str>, Self)>) -> Self {
        Self(format!("{{\n{}}}", arguments(fields)))
    }
}

/// Renders indented `name = value` lines. The `=` of consecutive one-line values are aligned.
pub fn arguments(fields: impl IntoIterator<Item = (impl AsRef<str>, Hcl)>) -> String {
    let fields: Vec<_> = fields.into_iter().map(|(name, it)| (key(name.as_ref()), it.0)).collect();
    let mut text = String::new();
    for group in fields.chunk_by(|a, b| !a.1.contains('\n') && !b.1.contains('\n')) {
        let width = group.iter().map(|it| it.0.len()).max().unwrap_or_default();
        for (name, value) in group {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{name:width$} = {value}");
        }
    }
    indented(&text)
}

/// Indents each line by one level.
pub(crate) fn indented(text: &str) -> String {
    text.lines().flat_map(|it| ["  ", it, "\n"]).collect()
}

fn key(name: &str) -> String {
    let is_identifier = name.starts_with(|it: char| it.is_ascii_alphabetic())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "_-".contains(it));
    if is_identifier && name != "for" { name.to_owned() } else { quoted(name) }
}

/// Quotes a string, so that HCL evaluates no part of it.
pub(crate) fn quoted(text: &str) -> String {
    crate::yaml::quoted(text).replace("${", "$${").replace("%{", "%%{")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_text_as_text() {
        let fields = [("a.b", Hcl::text("\"${x}\n%{y}\\")), ("c", Hcl::texts(["d"]))];
        assert_eq!(arguments(fields), "  \"a.b\" = \"\\\"$${x}\\n%%{y}\\\\\"\n  c     = [\"d\"]\n");
    }
}
