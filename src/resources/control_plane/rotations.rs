//! Which keys encrypt Secrets and sign tokens, and how that may change.

use std::time::Duration;

use planner::kubernetes::{Generations, Kms};
use planner::name::DirPath;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model;
use tfplugin::model::same_duration;
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::model::ControlPlaneModel;
use super::spec::WHAT;
use crate::resources::refused;

model! {
    /// Generations of keys.
    pub(crate) struct RotationsModel {
        /// Generation of the key that encrypts Secrets. All Secrets are encrypted again for a higher one. Default: 1.
        encryption_key: Value<i64> = optional().check(between(1, 1_000_000_000)),
        /// Generation of the key that signs tokens of service accounts. Default: 1.
        service_account_key: Value<i64> = optional().check(between(1, 1_000_000_000)),
        /// Generation of the CA of the API. See `trust_previous_ca`. Default: 1.
        ca: Value<i64> = optional().check(between(1, 1_000_000_000)),
        /// Generation of the CA by which aggregated APIs know the API servers. Default: 1.
        front_proxy_ca: Value<i64> = optional().check(between(1, 1_000_000_000)),
    }
}

model! {
    /// A plugin of KMS v2.
    pub(crate) struct KmsModel {
        /// Path of its socket on each node, such as `/run/kms/plugin.sock`. The user `kube-apiserver` must be able to write to it.
        socket: Value<String> = required().check(text("an absolute path without `unix://`, such as `/run/kms/plugin.sock`", |it| it.parse::<DirPath>().is_ok())),
        /// How long a call may take. Default: `3s`.
        timeout: Value<Duration> = optional().same_when(same_duration),
    }
}

/// None while they are not known.
pub(super) fn generations(model: &ControlPlaneModel) -> Option<Generations> {
    let number =
        |it: &Value<i64>| if it.is_null() { Some(1) } else { (*it.known()?).try_into().ok() };
    if model.rotations.is_null() {
        return Some(Generations::default());
    }
    let written = model.rotations.known()?;
    Some(Generations {
        encryption_key: number(&written.encryption_key)?,
        service_account_key: number(&written.service_account_key)?,
    })
}

pub(super) fn kms(model: &ControlPlaneModel) -> Option<Kms> {
    let written = model.kms.known()?;
    let timeout = written.timeout.known().copied().unwrap_or(Duration::from_secs(3));
    Some(Kms { socket: written.socket.known()?.parse().ok()?, timeout })
}

/// Changes that no sequence of phases makes safe.
pub(super) fn check_change(prior: &ControlPlaneModel, planned: &ControlPlaneModel) -> Diagnostics {
    let mut errors = Diagnostics::new();
    if let (Some(before), Some(after)) =
        (prior.encryption_at_rest.known(), planned.encryption_at_rest.known())
        && (before == "none") != (after == "none")
    {
        let why = format!(
            "`encryption_at_rest` is {before:?} and cannot become {after:?}. Set it back, or create a second resource next to this one and move over."
        );
        errors.push(refused(WHAT, Some(Path::root("encryption_at_rest")), why));
    }
    if let (Some(before), Some(after)) = (generations(prior), generations(planned))
        && before.service_account_key < after.service_account_key
        && planned.trust_previous_service_account_key.known() == Some(&false)
    {
        let why = "It is false while `rotations.service_account_key` rises, so the tokens of all pods would be refused at once. Set it to true for this apply, and to false when they have new tokens.";
        errors.push(refused(WHAT, Some(Path::root("trust_previous_service_account_key")), why));
    }
    errors
}
