//! How certificates are made, from what is written.

use std::time::Duration;

use planner::pki::rotation::CaSpecs;
use planner::pki::{CertificateSpec, Profile, ProfileError, Usage};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::model::same_duration;
use tfplugin::path::Path;
use tfplugin::value::{Datum, Value};

/// A CA lives for whole days.
const DAY: Duration = Duration::from_hours(24);

model! {
    /// How certificates are made.
    pub(crate) struct CertificatesModel {
        /// Lifetime of the certificates of hosts.
        validity: Value<Duration> = optional().default("8760h").same_when(same_duration).changes_online(),
        /// Names and addresses of servers in addition to those of their hosts, such as virtual IPs.
        extra_sans: Value<Vec<String>> = optional().default(Datum::List(Vec::new())).changes_online(),
        /// Whether a service on each host renews its certificates between applies, before two thirds of their lifetime are over.
        /// Default: `true`, on local hosts `false`.
        auto_renew: Value<bool> = optional().changes_online(),
        /// Lifetime of the CA.
        ca_validity: Value<Duration> = optional().default("87600h").same_when(same_duration).refuses_change(),
        /// Algorithm of all keys.
        key_algorithm: Value<String> = optional().default("ecdsa-p256").refuses_change().check(one_of(&["ecdsa-p256"])),
    }
}

/// How they are to be made. None while it is not known.
pub(super) fn certificate_spec(
    model: &Value<CertificatesModel>,
    cas: CaSpecs,
) -> Option<CertificateSpec> {
    let CertificatesModel { validity, extra_sans, ca_validity, auto_renew, .. } = model.known()?;
    let lifetime = |it: &Value<Duration>| time::Duration::try_from(*it.known()?).ok();
    Some(CertificateSpec {
        cas,
        validity: lifetime(validity)?,
        ca_validity: lifetime(ca_validity)?,
        auto_renew: auto_renew.known().copied(),
        extra_sans: extra_sans.known()?.clone(),
    })
}

/// Everything that no certificate can be, as far as it is known.
pub(super) fn errors(model: &Value<CertificatesModel>) -> Diagnostics {
    let mut errors = Diagnostics::new();
    let Some(CertificatesModel { validity, extra_sans, ca_validity, .. }) = model.known() else {
        return errors;
    };
    let at = || Path::root("certificates");
    let mut refuse = |why: &ProfileError, at: Path, hint: &str| {
        let summary = format!("`{at}` cannot be applied");
        errors.push(Diagnostic::error(summary, why).at(at).hint(hint));
    };
    let profile = |name: &str, lifetime: Duration| {
        let lifetime = time::Duration::try_from(lifetime).unwrap_or(time::Duration::MAX);
        Profile::new(("x", None), [name], [Usage::Server], lifetime)
    };
    for (what, value) in [("validity", validity), ("ca_validity", ca_validity)] {
        let lifetime = value.known().copied().unwrap_or(DAY);
        if let Err(why) = profile("localhost", lifetime) {
            refuse(&why, at().attribute(what), "Choose a lifetime between them.");
        }
    }
    for (index, name) in extra_sans.known().into_iter().flatten().enumerate() {
        if let Err(why) = profile(name, DAY) {
            let at = at().attribute("extra_sans").index(index);
            refuse(&why, at, "Leave it out, or write it as clients will ask for it.");
        }
    }
    if let (Value::Known(leaf), Value::Known(ca)) = (validity, ca_validity) {
        let detail = match () {
            () if *ca < DAY => "A CA lives for at least `24h`.",
            () if ca < leaf => "No certificate outlives the CA that signs it.",
            () => return errors,
        };
        let error = Diagnostic::error("The CA would end too early", detail);
        errors.push(
            error.at(at().attribute("ca_validity")).hint("Raise it, and not below `validity`."),
        );
    }
    errors
}
