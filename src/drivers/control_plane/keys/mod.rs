//! The shared keys for service accounts and Secrets, and the copies of keys and CAs that the components read.

pub(super) mod bundled_keys;
pub(super) mod ca_holders;
pub(super) mod certificates;
pub(super) mod etcd_bundle;
pub(super) mod etcd_ca;
pub(super) mod etcd_recovery;
mod original;
pub(super) mod recovery;
pub(super) mod retired_cas;
mod rewrite;
pub(super) mod rotation;
pub(super) mod sealed_bundle;
pub(super) mod snapshot;

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use host::{File, HostError};
use planner::control_plane::{CaKind, Component, Encryption, EncryptionKey, KeysId};
use planner::pki::{Digest, Found, Seen};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256};
use sha256::{Sha256, hex};

use super::layout::user;
use super::observe::host_facts::HostReply;
use super::{ControlPlane, HostObservation};
use crate::drivers::batch::put_all;
use crate::drivers::identity::random_bytes;
use crate::engine::{FleetKey, most_severe};

/// The file with the first encryption key for Secrets, in base64. Only the agent reads it; the API server has the key in its own file.
pub(super) const SECRETBOX: &str = "secretbox.key";

/// The result of comparing the copies of keys and CAs with their originals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Copies {
    is_right: bool,
}

impl Copies {
    /// The copies of CA certificates and of the public service account key, relative to `pki`.
    pub(super) const FILES: [&str; 4] = ["ca.crt", "front-proxy-ca.crt", "etcd/ca.crt", "sa.pub"];
    /// The service account key and the controller manager's copies of private keys, relative to `pki`.
    pub(super) const KEYS: [&str; 3] =
        ["sa.key", "controller-manager/sa.key", "controller-manager/ca.key"];

    pub(super) fn of(
        raw: &HostReply<'_>,
        pki: &BTreeMap<CaKind, Seen>,
        cas: &BTreeMap<CaKind, Vec<u8>>,
    ) -> Self {
        let is_copy = |file: &str, of: CaKind| {
            let own = cas.get(&of).map(|it| Sha256::digest(it).to_vec());
            own.as_deref() == raw.digest(&raw.layout.pki(file)) && own.is_some()
        };
        let [accounts, theirs, signer] = Self::KEYS.map(|it| raw.key(&raw.layout.pki(it)));
        let ca = pki.get(&CaKind::Cluster).map(|it| &it.ca.key);
        let is_right = is_copy("ca.crt", CaKind::Cluster)
            && is_copy("front-proxy-ca.crt", CaKind::FrontProxy)
            && Self::has_etcd_ca(raw)
            && matches!(accounts, Found::Is(_))
            && accounts == theirs
            && ca == Some(&signer)
            && raw.digest(&raw.layout.pki("sa.pub")).is_some();
        Self { is_right }
    }

    /// Returns true if the host's copy of the etcd CA matches the configured one.
    pub(super) fn has_etcd_ca(raw: &HostReply<'_>) -> bool {
        let own = Sha256::digest(&raw.run_config.etcd.ca);
        raw.digest(&raw.layout.pki("etcd/ca.crt")) == Some(&own[..])
    }

    pub(super) fn are_right(self) -> bool {
        self.is_right
    }
}

/// Parses the content of the [`SECRETBOX`] file.
pub(super) fn secret(content: &[u8]) -> Option<EncryptionKey> {
    EncryptionKey::new(std::str::from_utf8(content).ok()?.trim_end())
}

/// Returns the fingerprint of all keys that the nodes share, or `None` if the host lacks one of them.
pub(super) fn keys_id(
    raw: &HostReply<'_>,
    pki: &BTreeMap<CaKind, Seen>,
    key: Option<&EncryptionKey>,
) -> Option<KeysId> {
    let mut cas = BTreeMap::new();
    for which in CaKind::OWN {
        let pair = &pki.get(&which)?.ca;
        let (Found::Is(digest), Found::Is(_)) = (&pair.key, &pair.certificate) else {
            return None;
        };
        cas.insert(
            which,
            raw.ca_rotation.ring.cas.get(which.file()).map_or(*digest, |it| it.identity),
        );
    }
    let Found::Is(accounts) = raw.key(&raw.layout.pki("sa.key")) else { return None };
    let secret = match raw.run_config.desired.encryption {
        Encryption::Secretbox | Encryption::Kms => Some(key?),
        Encryption::None => None,
    };
    Some(Shared { cas, accounts, secret }.id())
}

/// The keys that all nodes share: the digests of the public keys, and the symmetric key for Secrets.
pub(super) struct Shared<'a> {
    pub(super) cas: BTreeMap<CaKind, Digest>,
    pub(super) accounts: Digest,
    /// The encryption key, or `None` if Secrets are not encrypted.
    pub(super) secret: Option<&'a EncryptionKey>,
}

impl Shared<'_> {
    pub(super) fn id(&self) -> KeysId {
        let mut all = Sha256::new();
        for which in CaKind::OWN {
            all.update(self.cas.get(&which).unwrap_or(&[0; 32]));
        }
        all.update(self.accounts);
        if let Some(secret) = self.secret {
            all.update(Sha256::digest(secret.base64()));
        }
        KeysId(hex(&all.finalize()[..16]))
    }
}

impl ControlPlane<'_> {
    /// Distributes the service account key and the encryption key, and writes the copies that the components read. Returns the
    /// encryption key.
    ///
    /// The keys come from a host that has started an API server, or else from any host that has them. They are generated only if no host
    /// has them. The observations must show the CAs as they are now.
    pub(super) async fn share_keys(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<Option<EncryptionKey>, HostError> {
        let (accounts, secret) = (self.service_account_key(keys).await?, self.secret()?);
        let public = derive_public_key(&accounts).map_err(|reason| self.key_error(reason))?;
        let (layouts, observations) = (&self.layouts, &self.observations);
        let signers = self.fleet.some(keys, async |key, host| {
            let path = format!("{}/ca.key", layouts[&key].ca(CaKind::Cluster));
            Ok(host.read(&path, 1 << 16).await?.content)
        });
        let signers = most_severe(signers.await)?;
        let put = self.fleet.some(keys, async |key, host| {
            let layout = &layouts[&key];
            let (server, manager) =
                (user(Component::ApiServer), user(Component::ControllerManager));
            let own =
                |file: &str, content: &[u8], user| private_file(layout.pki(file), content, user);
            let open = |file: &str, content: &[u8]| File { mode: 0o644, ..own(file, content, "") };
            let mut files = vec![
                own("sa.key", &accounts, server),
                own("controller-manager/sa.key", &accounts, manager),
                own("controller-manager/ca.key", &signers[&key], manager),
                open("sa.pub", public.as_bytes()),
                open("etcd/ca.crt", self.run_config.etcd.ca.as_bytes()),
            ];
            let cas = observations.get(&key).map(|it| &it.cas);
            for (which, content) in cas.into_iter().flatten() {
                files.push(open(&format!("{}.crt", which.file()), content));
            }
            let content = secret.as_ref().map(|it| format!("{}\n", it.base64()));
            files.extend(content.map(|it| own(SECRETBOX, it.as_bytes(), "")));
            // The encryption key comes last, because a host that has it counts as having the keys of the control plane.
            let (last, first): (Vec<_>, Vec<_>) =
                files.into_iter().partition(|it| it.path == layout.pki(SECRETBOX));
            put_all(&host, first).await?;
            put_all(&host, last).await
        });
        most_severe(put.await).map(|_| secret)
    }

    /// Returns the key of an owned host that satisfies `has`, preferring a host that has started an API server.
    fn source(&self, has: impl Fn(&HostObservation) -> bool) -> Option<FleetKey> {
        let ours = self.observations.iter().filter(|(_, it)| it.is_ours() && has(it));
        ours.min_by_key(|(_, it)| !it.facts.is_begun).map(|(key, _)| key.clone())
    }

    /// Returns the private service account key in PEM, and generates it if no host has one.
    pub(super) async fn service_account_key(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<Vec<u8>, HostError> {
        let from = if let Some(key) = self.source(|it| it.has_accounts) {
            key
        } else {
            let Some(first) = keys.first().cloned() else {
                return Err(self.key_error("no node has the service account key".to_owned()));
            };
            let (one, layouts) = (BTreeSet::from([first.clone()]), &self.layouts);
            let pem = generate_account_key().map_err(|it| self.key_error(it))?.serialize_pem();
            let made = self.fleet.some(&one, async |key, host| {
                let owner = user(Component::ApiServer);
                host.put(private_file(layouts[&key].pki("sa.key"), pem.as_bytes(), owner)).await
            });
            most_severe(made.await)?;
            first
        };
        let (from, layouts) = (BTreeSet::from([from]), &self.layouts);
        let read = self.fleet.some(&from, async |key, host| {
            Ok(host.read(&layouts[&key].pki("sa.key"), 1 << 16).await?.content.to_vec())
        });
        let read = most_severe(read.await)?.into_values().next();
        read.ok_or_else(|| self.key_error("no node has the service account key".to_owned()))
    }

    /// Returns the first encryption key, and generates it if no host has one. Returns `None` if Secrets are not encrypted.
    fn secret(&self) -> Result<Option<EncryptionKey>, HostError> {
        if self.run_config.desired.encryption == Encryption::None {
            return Ok(None);
        }
        let from = self.source(|it| it.keyring.first.is_some());
        let found = from.and_then(|it| self.observations[&it].keyring.first.clone());
        found
            .map_or_else(|| generate_encryption_key().map_err(|it| self.key_error(it)), Ok)
            .map(Some)
    }

    pub(super) fn key_error(&self, reason: String) -> HostError {
        let (host, call) =
            (self.run_config.called.clone(), "distribute the keys to the nodes".to_owned());
        HostError::Failed { host, call, reason }
    }
}

/// Describes a file that only `user` may read.
fn private_file(path: String, content: &[u8], user: &str) -> File {
    let user = user.to_owned();
    File { path, content: content.to_vec(), mode: 0o600, group: user.clone(), user }
}

/// Generates a key that signs service account tokens. It is RSA, because some systems verify only RS256, such as Microsoft Entra.
pub(super) fn generate_account_key() -> Result<KeyPair, String> {
    // The tests on simulated hosts need thousands of keys, and an RSA key takes a tenth of a second.
    let algorithm = if cfg!(test) { &PKCS_ECDSA_P256_SHA256 } else { &PKCS_RSA_SHA256 };
    KeyPair::generate_for(algorithm).map_err(|it| it.to_string())
}

/// Generates a random 32-byte key.
pub(super) fn generate_encryption_key() -> Result<EncryptionKey, String> {
    let bytes: [u8; 32] = random_bytes()?;
    let key = EncryptionKey::new(&BASE64_STANDARD.encode(bytes));
    key.ok_or_else(|| "the generated encryption key is invalid".to_owned())
}

/// Derives the public key from a private key. Both are in PEM.
pub(super) fn derive_public_key(key: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(key).map_err(|it| it.to_string())?;
    KeyPair::from_pem(text).map(|it| it.public_key_pem()).map_err(|it| it.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_unprintable_key() {
        let [one, other] = [(); 2].map(|()| generate_encryption_key().unwrap());
        assert_ne!(one, other);
        assert_eq!(secret(format!("{}\n", one.base64()).as_bytes()), Some(one.clone()));
        assert!(!format!("{one:?}").contains(one.base64()));
        assert_eq!(secret(b"edited"), None);
    }

    #[test]
    fn derives_public_key() {
        let key = KeyPair::generate().unwrap();
        let public = derive_public_key(key.serialize_pem().as_bytes()).unwrap();
        assert_eq!(public, key.public_key_pem());
        assert!(public.starts_with("-----BEGIN PUBLIC KEY-----"), "{public}");
        derive_public_key(b"no key").unwrap_err();
    }
}
