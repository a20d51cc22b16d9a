//! Comparison of the keys that the Secrets in a snapshot need with the keys of the control planes that use the cluster.

use formats::backup::Manifest;
use formats::consumers::Consumers;
use host::messages::SecretEncryption;
use planner::control_plane::{Kms, NamedKey};

/// The reason why a clone could not read the Secrets of a snapshot.
pub(super) const CLONE_NEEDS_BUNDLE: &str = "a clone takes the keys of the Secrets from the recovery bundle in the snapshot. Set `recovery_identity` of the provider, or HA_RECOVERY_IDENTITY, to the private key of one of the original's `recovery_recipients`. If the original has none, add one there, apply, and use the snapshot of that apply";

/// The Secrets of a snapshot, by their chance of being readable after the restore. Each entry describes the Secrets of one key, such
/// as `3 with the aescbc key "key1"`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Secrets {
    /// The number of unencrypted Secrets. Every API server reads them.
    pub(super) unencrypted: u64,
    /// Secrets whose key no control plane has.
    pub(super) unreadable: Vec<String>,
    /// Secrets whose key has a name that a control plane may use. All control planes name their keys alike, so the name proves nothing.
    pub(super) uncertain: Vec<String>,
}

impl Secrets {
    pub(super) fn of(stored: &[SecretEncryption], known: &Consumers) -> Self {
        let keyrings = known.encryption_keys();
        let mut found = Self::default();
        for SecretEncryption { provider, key, count } in stored {
            if provider == "identity" {
                found.unencrypted += count;
                continue;
            }
            let text = format!("{count} with the {provider} key {key:?}");
            if keyrings.values().any(|it| may_have(it, provider, key)) {
                found.uncertain.push(text);
            } else {
                found.unreadable.push(text);
            }
        }
        found
    }

    pub(super) fn are_all_unencrypted(&self) -> bool {
        self.unreadable.is_empty() && self.uncertain.is_empty()
    }
}

/// Returns true if a control plane with these comma-separated key fingerprints may have a key of that name. Its keys are named `k1`,
/// `k2` and so on after their generation, and a rotation may skip generations.
fn may_have(fingerprints: &str, provider: &str, key: &str) -> bool {
    if fingerprints.split(',').any(|it| it == NamedKey::label(provider, key)) {
        return true;
    }
    let keys = fingerprints.split(',').filter(|it| *it != Kms::NAME && !it.contains(':')).count();
    match (provider, key.strip_prefix('k').map(str::parse::<u32>)) {
        ("kms", _) => key == Kms::NAME && fingerprints.split(',').any(|it| it == Kms::NAME),
        ("secretbox", Some(Ok(1))) => 1 <= keys,
        ("secretbox", Some(Ok(2..))) => 2 <= keys,
        _ => false,
    }
}

/// Returns a warning for each encryption key in the manifest that the control plane no longer has. Both key lists are comma-separated.
pub(super) fn missing_keys(manifest: &Manifest, known: &Consumers) -> Vec<String> {
    let (known, snapshot) = (known.encryption_keys(), &manifest.name);
    let is_of_other_cluster =
        !known.is_empty() && !manifest.encryption_keys.keys().any(|it| known.contains_key(it));
    let mut found = Vec::new();
    for (control_plane, keys) in &manifest.encryption_keys {
        let now = match known.get(control_plane) {
            Some(now) => now.clone(),
            None if is_of_other_cluster => known.values().cloned().collect::<Vec<_>>().join(","),
            None => continue,
        };
        let missing = keys.split(',').filter(|key| !now.split(',').any(|it| it == *key));
        found.extend(missing.map(|key| match key {
            Kms::NAME => format!(
                "the Secrets of {control_plane} in {snapshot} are encrypted by a KMS plugin. Run the plugin, and keep `kms.socket` set until an apply has re-encrypted them"
            ),
            key => format!(
                "the Secrets of {control_plane} in {snapshot} are encrypted with the key {key}, but the nodes only have {now}. To read them, restore that key from a recovery bundle that was made at the time of the snapshot. To copy another cluster, set `restore.clone_of`"
            ),
        }));
    }
    found
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use formats::consumers::Consumer;

    use super::*;

    #[test]
    fn reports_changed_secrets_key() {
        let key = |it: &str| BTreeMap::from([("prod".to_owned(), it.to_owned())]);
        let of = |keys| Manifest {
            name: "p.n.1".to_owned(),
            encryption_keys: keys,
            ..Manifest::empty()
        };
        let known = |key: Option<&str>| {
            let (name, hosts) = ("prod".to_owned(), serde_json::Map::new());
            let encryption_key = key.map(str::to_owned);
            Consumers([("1".to_owned(), Consumer { name, hosts, encryption_key })].into())
        };
        let reported = missing_keys(&of(key("old")), &known(Some("new")));
        assert!(
            reported[0].starts_with("the Secrets of prod in p.n.1 are encrypted with"),
            "{reported:?}"
        );
        let reported = missing_keys(&of(key("ha-kms,one")), &known(Some("one")));
        assert!(matches!(&reported[..], [it] if it.contains("`kms.socket`")), "{reported:?}");
        assert_eq!(missing_keys(&of(key("two,one")), &known(Some("one"))).len(), 1);
        let of_other = BTreeMap::from([("other".to_owned(), "old".to_owned())]);
        assert_eq!(missing_keys(&of(of_other), &known(Some("new"))).len(), 1);
        for (manifest, known) in [
            (of(key("one")), known(Some("two,one"))),
            (of(key("one")), known(Some("one"))),
            (of(key("one")), known(None)),
            (of(key("one")), Consumers::default()),
            (of(BTreeMap::new()), known(Some("one"))),
        ] {
            assert_eq!(missing_keys(&manifest, &known), [""; 0]);
        }
    }

    #[test]
    fn judges_keys_by_name() {
        let check = |keys: Option<&str>, provider: &str, key: &str| {
            let (name, hosts) = ("prod".to_owned(), serde_json::Map::new());
            let consumer = Consumer { name, hosts, encryption_key: keys.map(str::to_owned) };
            let (provider, key) = (provider.to_owned(), key.to_owned());
            let stored = [SecretEncryption { provider, key, count: 3 }];
            let found = Secrets::of(&stored, &Consumers([("1".to_owned(), consumer)].into()));
            (found.unencrypted, found.uncertain.len(), found.unreadable.len())
        };
        let (uncertain, unreadable) = ((0, 1, 0), (0, 0, 1));
        assert_eq!(check(None, "identity", ""), (3, 0, 0));
        assert_eq!(check(None, "secretbox", "k1"), unreadable);
        assert_eq!(check(Some("one"), "secretbox", "k1"), uncertain);
        assert_eq!(check(Some("ha-kms,one"), "secretbox", "k2"), unreadable);
        assert_eq!(check(Some("five,one"), "secretbox", "k5"), uncertain);
        assert_eq!(check(Some("one"), "secretbox", "key1"), unreadable);
        assert_eq!(check(Some("one"), "aescbc", "k1"), unreadable);
        assert_eq!(check(Some("one"), "kms", "ha-kms"), unreadable);
        assert_eq!(check(Some("one,ha-kms"), "kms", "ha-kms"), uncertain);
        assert_eq!(check(Some("one,ha-kms"), "kms", "vault"), unreadable);
    }
}
