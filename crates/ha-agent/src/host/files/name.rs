//! Validation of names that become path components or command arguments. Does no I/O.

use crate::error::AgentError;

/// Validates a name that is used as a file name, such as the name of a lock, a record or a move. `kind` appears in the error.
pub(crate) fn file(kind: &str, name: &str) -> Result<(), AgentError> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    check(kind, name, 100, is_allowed, "letters, digits, `.`, `_` and `-`")
}

/// Validates a systemd unit name, which must include its type, as in `etcd.service`.
pub(crate) fn unit(name: &str) -> Result<(), AgentError> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || ":._-@\\".contains(it);
    check("unit", name, 200, is_allowed, "letters, digits, `:`, `.`, `_`, `-`, `@` and `\\`")?;
    if name.contains('.') {
        return Ok(());
    }
    Err(AgentError::Invalid(format!("the unit {name:?} has no type suffix, such as `.service`")))
}

/// Validates the name of a system user or group.
pub(crate) fn account(name: &str) -> Result<(), AgentError> {
    let is_allowed = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || "_-".contains(it);
    check("account", name, 31, is_allowed, "lower-case letters, digits, `_` and `-`")?;
    if name.starts_with(|it: char| it.is_ascii_digit()) {
        return Err(AgentError::Invalid(format!("the account {name:?} begins with a digit")));
    }
    Ok(())
}

/// Validates the name of a distribution package.
pub(crate) fn package(name: &str) -> Result<(), AgentError> {
    let is_allowed =
        |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || "+.-".contains(it);
    check("package", name, 100, is_allowed, "lower-case letters, digits, `+`, `.` and `-`")?;
    if name.starts_with('+') {
        return Err(AgentError::Invalid(format!("the package {name:?} begins with a `+`")));
    }
    Ok(())
}

fn check(
    kind: &str,
    name: &str,
    most: usize,
    is_allowed: impl Fn(char) -> bool,
    allowed: &str,
) -> Result<(), AgentError> {
    let why = if name.is_empty() {
        "is empty".to_owned()
    } else if name.len() > most {
        format!("is longer than {most} bytes")
    } else if name.starts_with(['-', '.']) {
        "begins with `-` or `.`".to_owned()
    } else if !name.chars().all(is_allowed) {
        format!("may contain only {allowed}")
    } else {
        return Ok(());
    };
    Err(AgentError::Invalid(format!("the {kind} {name:?} {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_ordinary_names() {
        file("lock", "etcd-prod_1.x").unwrap();
        unit("etcd@a\\x2db.service").unwrap();
        account("_etcd-1").unwrap();
        package("libstdc++6").unwrap();
    }

    #[test]
    fn refuses_ambiguous_names() {
        for name in ["", "-x", ".", "..", ".x", "a/b", "a b", "a\n", "a\0", "ä", &"a".repeat(201)]
        {
            file("lock", name).unwrap_err();
            unit(&format!("{name}/.service")).unwrap_err();
            unit(name).unwrap_err();
            account(name).unwrap_err();
            package(name).unwrap_err();
        }
        for name in ["+a", "A", "a=1", "a_b", "a:amd64", "a*"] {
            package(name).unwrap_err();
        }
        for name in ["0", "Root", "a.b", "a:b"] {
            account(name).unwrap_err();
        }
        unit("etcd").unwrap_err();
    }
}
