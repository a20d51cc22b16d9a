//! A Secret that an API server cannot decrypt. While etcd has one, no API server that starts becomes ready.

use std::fmt;

/// The words before the quoted key in an API server's error (`storage/etcd3/errors.go` in `k8s.io/apiserver`).
const MARKER: &str = "unable to transform key \"";

/// A Secret that an API server cannot decrypt. Displays as `namespace/name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndecryptableSecret {
    /// The key in etcd, such as `/registry/secrets/shop/database`.
    key: String,
}

impl UndecryptableSecret {
    /// Finds the Secret that an API server names in an error or in a line of its log.
    pub fn named_in(message: &str) -> Option<Self> {
        let message = message.replace("\\\"", "\"");
        let (_, rest) = message.split_once(MARKER)?;
        let (key, _) = rest.split_once('"')?;
        // The key becomes part of a command that the user may copy.
        let is_plain = key.chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
        if !is_plain || !key.contains("/secrets/") {
            return None;
        }
        Some(Self { key: key.to_owned() })
    }

    /// Explains why no ready API server is stopped.
    pub(crate) fn refusal(&self) -> String {
        format!(
            "an API server cannot decrypt the Secret {self}, so none would become ready after a restart. {}",
            self.advice()
        )
    }

    /// Returns the next action.
    pub(crate) fn advice(&self) -> String {
        format!(
            "Restore its key first. If it is an earlier key of this control plane, raise `rotations.encryption_key` and apply, which \
            loads all earlier keys. If a KMS has the key, repair its plugin. Only if the key is lost for good, delete the Secret with \
            `etcdctl del {}`",
            self.key
        )
    }
}

impl fmt::Display for UndecryptableSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key.split_once("/secrets/").map_or(&self.key, |(_, name)| name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_secret_in_errors_and_logs() {
        let cases = [
            (
                r#"Internal error occurred: unable to transform key "/registry/secrets/shop/db": no matching prefix found"#,
                Some("shop/db"),
            ),
            (
                r#""Failed to watch" err="unable to transform key \"/prod/secrets/shop/db.v1\": invalid padding""#,
                Some("shop/db.v1"),
            ),
            (
                r#"unable to transform key "/registry/configmaps/shop/db": no matching prefix found"#,
                None,
            ),
            (
                r#"unable to transform key "/registry/secrets/shop/$(id)": no matching prefix found"#,
                None,
            ),
            ("storage is (re)initializing", None),
        ];
        for (message, expected) in cases {
            let found = UndecryptableSecret::named_in(message).map(|it| it.to_string());
            assert_eq!(found.as_deref(), expected, "{message}");
        }
    }
}
