//! The nodes as holders of the control plane's CAs, for a CA rotation.

use std::collections::{BTreeMap, BTreeSet};

use planner::control_plane::CaKind;
use planner::pki::transition::CaStatuses;

use crate::drivers::ca_rotation::{self, Holders, HostCas, Rotates};
use crate::drivers::control_plane::{ControlPlane, HostObservation, profiles};
use crate::engine::FleetKey;

impl Rotates for ControlPlane<'_> {
    async fn observe_cas(&mut self) {
        if !self.is_destroy {
            self.observe_hosts().await;
        }
    }

    fn holders(&mut self) -> Option<Holders<'_>> {
        self.credentials = None;
        let (observations, run_config) = (&self.observations, &self.run_config);
        let is_unreachable = |key: &&FleetKey| !key.is_former() && !observations.contains_key(*key);
        let holders = Holders {
            set: run_config.cas(),
            fleet: self.fleet,
            hosts: host_cas(observations),
            unreachable: self.layouts.keys().find(is_unreachable).map(FleetKey::to_string),
            profiles: profiles(&run_config.desired, &run_config.certificates),
            clients: None,
        };
        (!self.is_destroy).then_some(holders)
    }
}

fn host_cas(
    observations: &BTreeMap<FleetKey, HostObservation>,
) -> BTreeMap<&FleetKey, HostCas<'_>> {
    let holders = observations.iter().filter(|(_, it)| it.signs());
    holders
        .map(|(key, it)| {
            let signer = |which: &CaKind| Some((which.file(), &it.pki.get(which)?.ca.certificate));
            let signers = CaKind::OWN.iter().filter_map(signer).collect();
            (key, HostCas { rotation: &it.ca_rotation, signers })
        })
        .collect()
}

/// Returns the status of each CA. The result is empty if no node that answered holds the CAs.
pub fn ca_statuses(observations: &BTreeMap<FleetKey, HostObservation>) -> CaStatuses {
    ca_rotation::statuses(host_cas(observations).values())
}

/// Returns the CA rotation state of the hosts that can sign and of the hosts in `keys`.
pub(crate) fn rotations<'a>(
    observations: &'a BTreeMap<FleetKey, HostObservation>,
    keys: &BTreeSet<FleetKey>,
) -> ca_rotation::Seen<'a> {
    observations
        .iter()
        .filter(|it| it.1.signs() || keys.contains(it.0))
        .map(|it| (it.0, &it.1.ca_rotation))
        .collect()
}
