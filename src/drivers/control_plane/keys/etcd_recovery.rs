//! Recovery from the bundle in etcd, for a control plane whose hosts have no keys.

use formats::recovery::{Identity, open};
use planner::control_plane::{Data, UnusableBundle};
use planner::pki::rotation::CaSpecs;

use super::etcd_bundle::read;
use crate::drivers::control_plane::observe::encryption;
use crate::drivers::control_plane::{
    ControlPlane, HostObservation, LastApplied, Recovery, RecoveryError, RunConfig,
};

/// The inputs with which a run opens and checks the bundle in etcd.
#[derive(Clone, Debug)]
pub struct EtcdRecovery {
    /// The configured CAs.
    pub cas: CaSpecs,
    /// The control plane in the state, if there is one.
    pub last: Option<LastApplied>,
}

impl EtcdRecovery {
    fn open(&self, text: &str, run_config: &RunConfig) -> Result<Recovery, UnusableBundle> {
        let identity = run_config.identity.as_ref().ok_or(UnusableBundle::NoIdentity)?;
        let bundle = identity.expose().parse::<Identity>().and_then(|it| open(text, &it));
        let bundle = bundle.map_err(|why| UnusableBundle::Closed(why.to_string()))?;
        Recovery::new(bundle, &run_config.desired, &self.cas, self.last.as_ref()).map_err(|why| {
            match why {
                RecoveryError::Newer(key, sealed) => UnusableBundle::Newer { key, sealed },
                why => UnusableBundle::Unfit(why.to_string()),
            }
        })
    }
}

impl ControlPlane<'_> {
    /// Gives the run the keys of the bundle in etcd if it needs them. Returns the reason if the bundle cannot be used.
    pub(crate) async fn recover_from_etcd(&mut self) -> Option<UnusableBundle> {
        let inputs = self.run_config.etcd_recovery.as_ref()?;
        let holds_keys = |it: &HostObservation| it.has_keys() && it.facts.is_begun;
        if self.run_config.recovery.is_some() || self.observations.values().any(holds_keys) {
            return None;
        }
        // A bundle without objects was left by an earlier control plane, and a new one gets its own keys.
        if !self.run_config.is_known && !matches!(self.data, Data::Present | Data::Adoptable) {
            return None;
        }
        // The bundle in a new clone is that of its original.
        if self.data == Data::Adoptable && self.run_config.desired.etcd.clone.is_some() {
            return None;
        }
        let text = match read(self.etcd, &self.run_config).await {
            Ok(entry) => entry.text?,
            Err(cause) => return Some(UnusableBundle::Unread(cause)),
        };
        match inputs.open(&text, &self.run_config) {
            Ok(recovery) => {
                encryption::judge(&mut self.observations, Some(&recovery));
                self.run_config.recovery = Some(recovery);
                None
            }
            Err(unusable) => Some(unusable),
        }
    }

    /// Returns true if the keys were recovered from etcd, and Secrets may need a KMS plugin that is not configured.
    pub fn has_recovered_without_kms(&self) -> bool {
        self.run_config.etcd_recovery.is_some()
            && self.run_config.recovery.as_ref().is_some_and(Recovery::lacks_kms)
    }
}
