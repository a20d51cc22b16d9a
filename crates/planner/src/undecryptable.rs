//! A Secret that an API server cannot decrypt. While etcd has one, no API server that starts becomes ready.

use std::fmt;

/// The texts before and after the key in an API server's error. Kubernetes 1.37 uses the second form (`storage/etcd3/store.go` and
/// `storage/errors.go` in `k8s.io/apiserver`). A log has nothing but this text.
const MARKERS: [(&str, char); 2] =
    [("unable to transform key \"", '"'), ("corrupt object, Code: 7, Key: ", ',')];

/// A Secret that an API server cannot decrypt. Displays as a clause about the server, such as "cannot decrypt the Secret shop/db".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UndecryptableSecret {
    /// The Secret has this key in etcd, such as `/registry/secrets/shop/database`.
    Named(String),
    /// The server reads other objects, but fails at the Secrets with this error.
    Unnamed(String),
}

impl UndecryptableSecret {
    /// Finds the Secret that an API server names in an error or in a line of its log.
    pub fn named_in(message: &str) -> Option<Self> {
        let message = message.replace("\\\"", "\"");
        let after = |(start, end): &(&str, char)| message.split_once(start)?.1.split_once(*end);
        let (key, _) = MARKERS.iter().find_map(after)?;
        // The key becomes part of a command that the user may copy.
        let is_plain = key.chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
        if !is_plain || !key.contains("/secrets/") {
            return None;
        }
        Some(Self::Named(key.to_owned()))
    }

    /// Explains why no ready API server is stopped.
    pub(crate) fn refusal(&self) -> String {
        format!(
            "an API server {self}, so none would become ready after a restart. {}",
            self.advice()
        )
    }

    /// Returns the next action.
    pub(crate) fn advice(&self) -> String {
        let Self::Named(key) = self else {
            return "Run `kubectl get secrets --all-namespaces`, and read the API server's log. If a KMS has the key of the Secrets, \
                repair its plugin"
                .to_owned();
        };
        format!(
            "Restore its key first. If it is an earlier key of this control plane, raise `rotations.encryption_key` and apply, which \
            loads all earlier keys. If a KMS has the key, repair its plugin. Only if the key is lost for good, delete the Secret with \
            `etcdctl del {key}`"
        )
    }
}

impl fmt::Display for UndecryptableSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(key) => {
                let name = key.split_once("/secrets/").map_or(key.as_str(), |(_, name)| name);
                write!(f, "cannot decrypt the Secret {name}")
            }
            Self::Unnamed(error) => write!(f, "cannot read the Secrets from etcd ({error})"),
        }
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
            (
                "failed to read one or more secrets from the storage: StorageError: corrupt object, Code: 7, Key: /registry/secrets/shop/db, ResourceVersion: 0",
                Some("shop/db"),
            ),
            ("storage is (re)initializing", None),
        ];
        for (message, expected) in cases {
            let found = UndecryptableSecret::named_in(message).map(|it| it.to_string());
            let expected = expected.map(|it| format!("cannot decrypt the Secret {it}"));
            assert_eq!(found, expected, "{message}");
        }
    }
}
