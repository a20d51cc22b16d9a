//! Validators for the attributes of client certificates, and the error for a certificate that no host signed.

use std::collections::BTreeMap;
use std::time::Duration;

use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::parse_duration;
use tfplugin::path::Path;
use tfplugin::schema::{Check, text};

use planner::health::{CommonCause, Unusable};
use planner::pki::{Profile, Usage};

const MIN_TTL: Duration = Duration::from_mins(10);
const MAX_TTL: Duration = Duration::from_hours(24);

/// Accepts a user name that is valid as the common name of a certificate.
pub(crate) fn user() -> Check {
    text("1 to 64 printable characters", is_common_name)
}

/// Accepts the lifetime of a client certificate.
pub(crate) fn ttl() -> Check {
    text("from `10m` to `24h`", |ttl| {
        parse_duration(ttl).is_ok_and(|it| (MIN_TTL..=MAX_TTL).contains(&it))
    })
}

pub(crate) fn is_common_name(text: &str) -> bool {
    Profile::new((text, None), [""; 0], [Usage::Client], time::Duration::HOUR).is_ok()
}

/// Returns the error for a certificate that no host signed. `reasons` holds each host's failure by key, and is empty after a timeout.
/// `resource` and `host` are the nouns for the message, such as "control plane" and "node".
pub(crate) fn unsigned(
    (resource, host): (&str, &str),
    at: &Path,
    reasons: &BTreeMap<String, Unusable>,
) -> Diagnostics {
    let each: Vec<_> = CommonCause::group(reasons).iter().map(|it| format!("{it}.")).collect();
    let detail = if each.is_empty() {
        format!("No {host} answered before the timeout.")
    } else {
        each.join("\n")
    };
    Diagnostic::error(
        format!("No {host} of the {resource} could sign the client certificate"),
        detail,
    )
    .at(at.clone())
    .hint(&format!("Make sure that at least one {host} is reachable."))
    .into()
}
