//! Diagnostics about hosts that cannot be used. Each distinct cause is stated once, with all hosts that have it.

use std::collections::BTreeMap;

use host::HostError;
use planner::health::{CommonCause, Unusable};
use planner::name::Name;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};

use crate::engine::FleetKey;
use crate::engine::stated_causes;
use crate::provider::reported_facts::{Fact, HostLabel, ReportedFacts};

/// The failures of hosts, by the words that a message uses for the host.
pub(crate) type UnusableHosts = BTreeMap<String, Unusable>;

/// Returns one warning for each distinct cause. `title` gets the names of the hosts, separated by commas.
pub(crate) fn warnings<'a>(
    failures: impl IntoIterator<Item = (impl ToString, &'a Unusable)>,
    title: impl Fn(&str) -> String,
) -> impl Iterator<Item = Diagnostic> {
    let warning =
        move |it: CommonCause| Diagnostic::warning(title(&it.names()), format!("{}.", it.reason));
    CommonCause::group(failures).into_iter().map(warning)
}

/// Returns the warnings for the hosts without which a run has finished, unless another resource has reported them. `object` names the
/// resource, as in `etcd cluster "prod"`. `leaving` has the hosts that the run was to clean up.
pub(crate) fn skipped<'a>(
    object: &str,
    failures: &UnusableHosts,
    leaving: impl Iterator<Item = &'a FleetKey>,
    reported: &ReportedFacts,
) -> Diagnostics {
    let (mut staying, mut left) = (failures.clone(), UnusableHosts::new());
    for key in leaving {
        let name = key.name().map_or(key.as_str(), Name::as_str);
        left.extend(staying.remove(&key.in_words()).map(|reason| (name.to_owned(), reason)));
    }
    staying.retain(|host, reason| reported.is_new(Fact::Skipped(HostLabel::new(host, reason))));
    left.retain(|host, reason| reported.is_new(Fact::Uncleaned(HostLabel::new(host, reason))));
    let staying = warnings(&staying, |hosts| format!("{object}: the apply could not use {hosts}"))
        .map(|it| {
            it.hint(
                "Any change for such a host is still to be made. Apply again when it can be used.",
            )
        });
    let left = warnings(&left, |hosts| format!("The machine of {hosts} was not cleaned up")).map(|it| {
        it.hint("It has left the cluster, but still has the services, data and private keys that the provider has put there. Wipe it before it runs again.")
    });
    staying.chain(left).collect()
}

/// Appends the causes to the error of a run, except for the cause of `stated`, the host error that the message already shows.
pub(crate) fn with_causes(
    error: Diagnostic,
    stated: Option<&HostError>,
    failures: &UnusableHosts,
) -> Diagnostic {
    let (stated, mut causes) =
        (stated.map(stated_causes).unwrap_or_default(), CommonCause::group(failures));
    causes.retain(|it| !stated.contains(&it.reason.cause));
    let paragraph = |it: &CommonCause| format!("{} cannot be used: {}.", it.names(), it.reason);
    causes.iter().fold(error, |error, it| error.hint(&paragraph(it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_each_missing_cause_once() {
        let failures = [("a", "no key"), ("b", "no route"), ("c", "no key"), ("d", "no sudo")];
        let failures = failures.map(|(key, cause)| (key.to_owned(), cause.into())).into();
        let stated =
            HostError::Unreachable { host: "b".parse().unwrap(), source: "no route".into() };
        let error =
            with_causes(Diagnostic::error("Failed", "b: no route"), Some(&stated), &failures);
        assert_eq!(
            error.detail(),
            "b: no route\n\na, c cannot be used: no key.\n\nd cannot be used: no sudo."
        );
    }
}
