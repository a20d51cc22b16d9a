//! The comparison of a recovery bundle with the keys on a host that is about to be destroyed.

use std::collections::{BTreeMap, BTreeSet};

use formats::recovery::Bundle;
use host::{Host, HostError};
use planner::control_plane::Encryption;
use planner::name::ClusterName;

use super::rotation::{self, KEYRING};
use super::sealed_bundle::files;
use crate::drivers::ca_rotation::{ROTATION_FILE, RotationFile, read_text};
use crate::drivers::control_plane::KIND;
use crate::drivers::control_plane::layout::dir;

/// Returns true if the bundle has every key that the host has. The phases of their rotations may differ, as they do after a recovery.
pub(crate) async fn has_all_keys(
    bundle: &Bundle,
    host: &Host,
    name: &ClusterName,
) -> Result<bool, HostError> {
    let directory = format!("{}/pki", dir(name));
    let mut on_host = BTreeMap::new();
    for file in
        files(Encryption::Secretbox).into_iter().chain([KEYRING, ROTATION_FILE].map(str::to_owned))
    {
        let text = read_text(host, &directory, &file).await?;
        on_host.insert(file, text);
    }
    Ok(bundle.kind == KIND
        && bundle.name == name.as_str()
        && keys(&on_host).is_subset(&keys(&bundle.files)))
}

/// Lists the keys and CA certificates in these files.
fn keys(files: &BTreeMap<String, String>) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for (name, text) in files.iter().filter(|(_, text)| !text.is_empty()) {
        if name == KEYRING
            && let Some(keyring) = rotation::parse(text.as_bytes())
        {
            keys.extend(keyring.encryption_keys.values().map(|key| key.base64().to_owned()));
            keys.extend(keyring.account_keys.into_values().map(|key| key.private));
            keys.extend(
                keyring.inherited.into_iter().chain(keyring.borrowed).map(|key| key.secret),
            );
        } else if name == ROTATION_FILE
            && let Some(ring) = RotationFile::parse(text.as_bytes())
        {
            let signers =
                ring.cas.into_values().flat_map(|ca| ca.previous.into_iter().chain([ca.newest]));
            keys.extend(signers.flat_map(|signer| [signer.key, signer.certificate]));
        } else {
            keys.insert(text.clone());
        }
    }
    keys
}
