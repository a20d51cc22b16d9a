//! Errors and warnings that all resources on hosts share.

use std::time::Duration;

use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model::{Model as _, Timeouts};
use tfplugin::path::Path;
use tfplugin::value::{Datum, Value};

use super::HostResource;
use crate::provider::Unresolved;

/// The advice for a plan that destroys or creates a resource only because its address has changed. The provider never sees addresses.
pub(super) const IF_RENAMED: &str = "If you have renamed the resource or its module, or changed its `count` or `for_each`, add a `moved` block from the old address to the new one.";

/// Returns an error if `deletion_protection` forbids destroying the resource.
pub(crate) fn protects<R: HostResource>(state: &R::Model) -> Diagnostics {
    let is_off = state.encode_object().get("deletion_protection") == Some(&Datum::Bool(false));
    let Some(consequence) = R::DESTROY_CONSEQUENCE.filter(|_| !is_off) else {
        return Diagnostics::new();
    };
    let detail =
        format!("`deletion_protection` is enabled. If the resource were destroyed, {consequence}.");
    Diagnostic::error(format!("The {} is protected from deletion", R::DISPLAY_NAME), detail)
        .at(Path::root("deletion_protection"))
        .hint(IF_RENAMED)
        .hint("Only if you do want to destroy it, set `deletion_protection = false` and apply, then destroy again.")
        .into()
}

/// Unwraps the desired state of a resource, which is `None` while it depends on unknown values.
///
/// # Errors
/// Fails if the desired state is not known yet, or with its first error if it is invalid.
pub(crate) fn known<R: HostResource, D>(
    desired: Option<Result<D, Diagnostics>>,
) -> Result<D, Unresolved> {
    let desired = desired.ok_or_else(unknown::<R>)?;
    desired
        .map_err(|errors| errors.into_iter().next().map_or_else(unknown::<R>, Unresolved::Invalid))
}

/// Returns the error for a run that needs a value which is not known yet.
pub(crate) fn unknown<R: HostResource>() -> Unresolved {
    let detail = format!("An attribute of the {} is known only after apply.", R::DISPLAY_NAME);
    let error =
        Diagnostic::error(format!("The {} depends on an unknown value", R::DISPLAY_NAME), detail);
    Unresolved::Invalid(error.hint("First apply the resources that it depends on, with `-target`."))
}

/// Returns an error if `timeouts.create` is below one second, which usually means that `ms` was written for minutes. The timeout is
/// ignored once the resource exists.
pub(crate) fn check_create_timeout<R: HostResource>(
    prior: Option<&R::Model>,
    timeouts: &Value<Timeouts>,
) -> Option<Diagnostic> {
    let create = timeouts.known()?.create.known().filter(|_| prior.is_none())?;
    if Duration::from_secs(1) <= *create {
        return None;
    }
    let detail = format!(
        "`timeouts.create` is {create:?}, but creating the {} takes longer than a second.",
        R::DISPLAY_NAME
    );
    let error = Diagnostic::error("The create timeout is too short", detail);
    let path = Path::root("timeouts").attribute("create");
    Some(error.at(path).hint("For minutes, write `30m`; `ms` means milliseconds."))
}
