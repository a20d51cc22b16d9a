//! The content of a database that decides whether another cluster can use it.

use std::collections::BTreeMap;

use serde::Deserialize;
use sha256::Sha256;

use super::walk::Leaf;
use super::{Damage, Source};
use crate::recovery::is_etcd_key;

/// Prefix of the keys of Kubernetes objects.
const OBJECTS: &str = "/registry";
/// Prefix of the keys of Kubernetes Secrets.
const SECRETS: &[u8] = b"/registry/secrets/";
/// Start of an encrypted value, which continues with `PROVIDER:VERSION:KEY:` (`k8s.io/apiserver/pkg/server/options/encryptionconfig`).
const ENCRYPTED: &[u8] = b"k8s:enc:";
/// Maximum length of the text after [`ENCRYPTED`] that is searched for the provider and the key.
const MAX_PREFIX: usize = 512;

/// A number of Kubernetes Secrets that are stored with the same encryption key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretEncryption {
    /// The provider of Kubernetes' encryption configuration. `identity` means no encryption, and `unknown` a malformed prefix.
    pub provider: String,
    /// Name of the key or of the KMS plugin. Empty for `identity`.
    pub key: String,
    /// Number of Secrets.
    pub count: u64,
}

/// Result of [`super::survey()`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The encryption of the current Secrets, sorted by provider and key. Older revisions and deleted Secrets do not count.
    pub secrets: Vec<SecretEncryption>,
    /// The sealed recovery bundle of the control plane that owns these Secrets.
    pub recovery_bundle: Option<String>,
    /// True if etcd's own authentication is enabled.
    pub has_auth: bool,
    /// Target version of a downgrade that is in progress.
    pub downgrade: Option<String>,
}

/// The value of the key `downgrade` in the bucket `cluster` (`DowngradeInfo` of etcd).
#[derive(Deserialize)]
struct Downgrade {
    #[serde(rename = "target-version")]
    target: String,
    enabled: bool,
}

/// Builder of a [`Survey`].
#[derive(Debug, Default)]
pub(super) struct Surveyor {
    survey: Survey,
    /// A number for each pair of provider and key name.
    numbers: BTreeMap<(String, String), usize>,
    /// The number of each Secret's encryption. A Secret is identified by a digest of its key, which is much shorter than the key.
    current: BTreeMap<[u8; 12], usize>,
}

impl Surveyor {
    /// Records a change of a key. `value` is `None` for a deletion. Changes must arrive in the order of their revisions.
    pub(super) fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        if is_etcd_key(key, OBJECTS) {
            self.survey.recovery_bundle = value.map(|it| String::from_utf8_lossy(it).into_owned());
        }
        if !key.starts_with(SECRETS) {
            return;
        }
        let mut secret = [0; 12];
        secret.copy_from_slice(&Sha256::digest(key)[..12]);
        if let Some(value) = value {
            let next = self.numbers.len();
            self.current.insert(secret, *self.numbers.entry(encryption(value)).or_insert(next));
        } else {
            self.current.remove(&secret);
        }
    }

    /// Records an entry of one of etcd's own buckets.
    pub(super) fn setting<S: Source>(
        &mut self,
        bucket: &str,
        leaf: &Leaf<'_, S>,
    ) -> Result<(), Damage> {
        match (bucket, leaf.key) {
            ("auth", b"authEnabled") => self.survey.has_auth = leaf.value()? == [1_u8],
            ("cluster", b"downgrade") => {
                let found = serde_json::from_slice::<Downgrade>(&leaf.value()?).ok();
                self.survey.downgrade = found.filter(|it| it.enabled).map(|it| it.target);
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Survey {
        let mut counts = vec![0_u64; self.numbers.len()];
        for number in self.current.into_values() {
            counts[number] += 1;
        }
        let all = self.numbers.into_iter();
        let all =
            all.map(|((provider, key), it)| SecretEncryption { provider, key, count: counts[it] });
        Survey { secrets: all.filter(|it| it.count != 0).collect(), ..self.survey }
    }
}

/// Returns the provider and the key name with which a value is encrypted.
fn encryption(value: &[u8]) -> (String, String) {
    let Some(rest) = value.strip_prefix(ENCRYPTED) else {
        return ("identity".to_owned(), String::new());
    };
    let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
    let parts: Vec<_> = rest[..rest.len().min(MAX_PREFIX)].splitn(4, |it| *it == b':').collect();
    match parts[..] {
        [provider, _, key, _] => (text(provider), text(key)),
        _ => ("unknown".to_owned(), String::new()),
    }
}
