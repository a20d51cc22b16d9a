//! Validated names and paths that are safe to print anywhere, and small types that several planners share.

use std::fmt;

use super::text::texts;

/// The reason why a name or a path is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// Invalid member or node name.
    #[error("the name must consist of 1 to 63 letters, digits, `-`, `_` and `.`")]
    Name,
    /// Invalid cluster name.
    #[error(
        "the cluster name must consist of 1 to 40 lower-case letters, digits and `-`, and must not begin or end with `-`"
    )]
    ClusterName,
    /// Invalid directory path.
    #[error(
        "the directory must be an absolute path of letters, digits, `-`, `_`, `.` and `/`, without `..`"
    )]
    DirPath,
}

/// The treatment of a resource's data on its hosts when the resource is destroyed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDestroy {
    /// The data is moved aside.
    Keep,
    /// The data is deleted.
    Purge,
}

texts! { TextError:
    /// The name of a member or a node, which is its key in the configured map. It is only a label, never part of a path.
    Name else Name if |it| (1..=63).contains(&it.len()) && it.bytes().all(|it| is_plain(it, b"-_."));
    /// The name of a cluster or a control plane. It is part of unit names and paths.
    ClusterName else ClusterName if |it| {
        let is_fine = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
        (1..=40).contains(&it.len())
            && it.bytes().all(is_fine)
            && !it.starts_with('-')
            && !it.ends_with('-')
    };
    /// A normalised absolute path: no `..`, spaces, trailing slash, or characters that a unit file would expand.
    DirPath else DirPath if |it| {
        let is_part = |it: &str| !it.is_empty() && it != "." && it != "..";
        it.bytes().all(|it| is_plain(it, b"-_./"))
            && it.strip_prefix('/').is_some_and(|it| it.split('/').all(is_part))
    };
}

fn is_plain(it: u8, signs: &[u8]) -> bool {
    it.is_ascii_alphanumeric() || signs.contains(&it)
}

/// Returns true if this environment variable is safe in a unit file. A control character in the value could end the line.
pub fn is_variable(name: &str, value: &str) -> bool {
    name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
        && name.starts_with(|it: char| !it.is_ascii_digit())
        && !value.contains(char::is_control)
}

/// A slice that is displayed as a comma-separated list.
pub struct List<'a, T = Name>(pub &'a [T]);

impl<T: fmt::Display> fmt::Display for List<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, name) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{name}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::str::FromStr;

    use super::*;

    #[test]
    fn normalizes_names_and_directories() {
        fn check<T: FromStr + fmt::Display>(good: &[&str], bad: &[&str]) {
            for text in good {
                assert_eq!(text.parse::<T>().ok().map(|it| it.to_string()).as_deref(), Some(*text));
            }
            for text in bad {
                assert!(text.parse::<T>().is_err(), "{text:?}");
            }
        }
        check::<Name>(&["a", "node-1.example", "A_b"], &["", "a=b", "a,b", "a b", &"a".repeat(64)]);
        check::<ClusterName>(&["prod", "a-1"], &["", "-a", "a-", "Prod", "a_b", &"a".repeat(41)]);
        check::<DirPath>(
            &["/var/lib/etcd/prod"],
            &["", "/", "var", "/a/../b", "/a//b", "/a/", "/a b", "/a%b", "/a\n"],
        );
    }

    #[test]
    fn refuses_line_break_in_variable() {
        for (name, value, is_fine) in [
            ("GOMEMLIMIT", "2GiB", true),
            ("GOGC", "1\nETCD_NAME=x", false),
            ("A B", "", false),
            ("1A", "", false),
            ("", "", false),
        ] {
            assert_eq!(is_variable(name, value), is_fine, "{name}={value}");
        }
    }
}
