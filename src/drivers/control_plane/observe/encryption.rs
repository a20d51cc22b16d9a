//! Detection of unmanaged keys in a host's encryption configuration. An administrator may have added keys, and overwriting the file
//! would make every object that they encrypt unreadable.

use std::collections::BTreeMap;

use planner::control_plane::UnmanagedEncryption;

use crate::drivers::control_plane::{HostObservation, Recovery};
use crate::engine::FleetKey;

/// Sets `facts.unmanaged` of each host to the entries of its encryption configuration that are in no node's keyring and not in the
/// recovery bundle.
pub(crate) fn judge(
    observations: &mut BTreeMap<FleetKey, HostObservation>,
    recovery: Option<&Recovery>,
) {
    let keyrings = observations.values().filter(|it| it.is_ours()).map(|it| &it.keyring);
    let mut ours = Vec::new();
    for keyring in keyrings.chain(recovery.map(Recovery::keyring)) {
        ours.extend(keyring.decrypting_keys());
        let files = observations.values().filter_map(|it| it.encryption.1.as_ref().ok());
        ours.extend(files.flat_map(|file| keyring.returned_in(file)));
    }
    for observation in observations.values_mut() {
        let (path, file) = &observation.encryption;
        let path = path.clone();
        observation.facts.unmanaged = match file {
            Err(cause) => Some(UnmanagedEncryption::Unreadable { path, cause: cause.clone() }),
            Ok(file) => {
                let found = file.unmanaged(&ours);
                (!found.is_empty()).then_some(UnmanagedEncryption::Keys { path, found })
            }
        };
    }
}
