//! The results of a health check, as drift, warnings and errors.
#![expect(clippy::disallowed_methods, reason = "limits the time of a check")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use formats::backup::DirectoryFault;
use planner::health::diagnosis::{Cause, Layer, diagnose};
use planner::health::{About, Advisory, Fault, Finding, Findings, Health, Problem, Unusable};
use tfplugin::api::Context;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Value;
use tokio::time::Instant;

use crate::engine::FleetKey;
use crate::provider::REQUIRE_HEALTHY;
use crate::provider::reported_facts::{Fact, HostLabel, ReportedFacts};

/// Timeout for a health check outside a refresh. The slowest check watches a unit for 8 s and then probes it for 10 s.
const LIMIT: Duration = Duration::from_secs(25);

/// The result of a resource's own refresh.
#[derive(Default)]
pub(crate) struct Refreshed {
    /// The differences that an apply would repair.
    pub(crate) drift: Vec<Finding>,
    /// Warnings, whose titles [`report`] prefixes with the name of the resource.
    pub(crate) warnings: Diagnostics,
    /// The hosts that could not be checked, each with the reason.
    pub(crate) unchecked: BTreeMap<FleetKey, Unusable>,
    /// Hosts whose service exits for a reason that `warnings` explains and that no apply repairs.
    pub(crate) explained: BTreeSet<String>,
    /// Drift by host that is reported only if the health check finds no cause on that host.
    pub(crate) symptoms: BTreeMap<String, String>,
    /// The hosts that have missed a change of the address to which they connect.
    pub(crate) lagging: Vec<String>,
}

/// Returns the deadline of a health check during a refresh. It leaves a tenth of the time unused, because a refresh that times out
/// fails.
pub(crate) fn deadline(context: &Context) -> Instant {
    Instant::now() + context.remaining() * 9 / 10
}

/// Returns the deadline of a health check that starts now, outside a refresh.
pub(crate) fn soon() -> Instant {
    Instant::now() + LIMIT
}

/// Returns the findings that an apply can repair, and warnings for the rest. `object` names the resource in the titles, as in
/// `etcd cluster "prod"`. The warnings leave out the hosts that are in `reported`.
pub(crate) fn report(
    object: &str,
    refreshed: Refreshed,
    mut health: Health,
    reported: &ReportedFacts,
) -> (Findings, Diagnostics) {
    let Refreshed { drift, warnings, mut unchecked, explained, mut symptoms, lagging } = refreshed;
    health.note_missed_change(&lagging);
    let mut drift = Findings(drift);
    // No apply repairs a host that is out of service, and the health check has reported that once.
    for host in health.out_of_service() {
        drift.0.retain(|finding| finding.host.as_ref() != Some(&host));
        symptoms.remove(&host);
        unchecked.remove(&host);
    }
    health.problems.retain(|it| {
        let is_explained = it.fault == Fault::RestartLoop && explained.contains(&it.host);
        // The resource's own refresh reports these, with the subject that its plan needs.
        let is_reported = matches!(
            it.fault,
            Fault::Lags
                | Fault::Deviates(_)
                | Fault::LockedOut
                | Fault::UnusableDirectory(DirectoryFault::Unmounted { .. })
        );
        !is_explained && !is_reported && !unchecked.contains_key(&it.host)
    });
    for (host, checked) in std::mem::take(&mut health.hosts) {
        // A missing record already says why the host has no services to check.
        let lacks_record = drift.hosts(About::NoRecord).any(|it| it == host);
        if let (Err(reason), false) = (checked, lacks_record) {
            unchecked.entry(FleetKey::from(&host)).or_insert(reason);
        }
    }
    symptoms.retain(|host, _| {
        !health.problems.iter().any(|it| it.host == *host && it.fault.is_outage())
    });
    drift.0.extend(symptoms.iter().map(|(host, symptom)| Finding::on(host, symptom)));
    let repairable = health.problems.extract_if(.., |it| it.fault.is_repairable());
    drift.0.extend(repairable.map(|it| Finding::from(&it)));

    health.hosts =
        unchecked.into_iter().map(|(host, reason)| (host.to_string(), Err(reason))).collect();
    // The refresh of etcd reports each alarm together with its repair.
    (health.alarms, health.exhausted) = (Vec::new(), None);
    omit_reported_hosts(&mut health, reported);
    let causes = diagnose(&[Layer { health: &health, lacks_api: false }]).causes;
    (drift, titled(object, causes.iter().map(warning).chain(warnings)))
}

/// Removes the hosts that another resource has reported, and the failed connections to those that do not answer. Notes the other hosts
/// as reported.
fn omit_reported_hosts(health: &mut Health, reported: &ReportedFacts) {
    health.problems.retain(|problem| match &problem.fault {
        Fault::Unreached { peer, .. } => !reported.has(&Fact::Silent(peer.address.ip())),
        _ => true,
    });
    let addresses = &health.topology.addresses;
    health.hosts.retain(|host, checked| {
        let Err(reason) = checked else { return true };
        if let Some(address) = addresses.get(host).filter(|_| reason.is_silent) {
            reported.is_new(Fact::Silent(*address));
        }
        reported.is_new(Fact::Unchecked(HostLabel::new(host, reason)))
    });
}

/// Says when the warnings of a refresh were true. Terraform prints them at the end of an apply, which may have repaired their causes.
pub(crate) fn dated(warnings: Diagnostics) -> Diagnostics {
    let when = "The refresh found this with the settings of the last apply, so an edit that you have made since may already deal with it. `terraform-provider-ha status` shows the present state.";
    warnings.into_iter().map(|it| it.hint(when)).collect()
}

/// Returns the warnings for the advice of a check. Unlike those of [`report`], they never make a refresh fail.
pub(crate) fn advice(object: &str, health: &Health) -> Diagnostics {
    let advisories = health.advisories.iter().filter_map(advisory_warning);
    titled(object, Cause::of_each(&health.advice).iter().map(warning))
        .into_iter()
        .chain(advisories)
        .collect()
}

/// Returns the warning for a piece of advice, unless only `status` gives it.
pub(crate) fn advisory_warning(advisory: &Advisory) -> Option<Diagnostic> {
    Some(Diagnostic::warning(advisory.title()?, format!("{advisory}.")).hint(advisory.advice()))
}

fn titled(object: &str, warnings: impl IntoIterator<Item = Diagnostic>) -> Diagnostics {
    let titled =
        |it: Diagnostic| retitled(&it, Diagnostic::warning, format!("{object}: {}", it.summary()));
    warnings.into_iter().map(titled).collect()
}

fn warning(cause: &Cause) -> Diagnostic {
    let effects: Vec<_> = cause.effects().iter().map(|it| format!("Effect: {it}")).collect();
    let paragraphs = [lines(&cause.details), lines(&effects), cause.action.clone()];
    let paragraphs: Vec<_> = paragraphs.into_iter().filter(|it| !it.is_empty()).collect();
    Diagnostic::warning(&cause.title, paragraphs.join("\n\n"))
}

/// Returns the error of a refresh under [`REQUIRE_HEALTHY`], or `None` if the refresh has found nothing.
pub(crate) fn unhealthy(
    object: &str,
    drift: &[String],
    warnings: &Diagnostics,
) -> Option<Diagnostics> {
    let hint = format!(
        "This is an error because {REQUIRE_HEALTHY} is set. Without it, `terraform apply` shows the repairs and performs them."
    );
    let drift = (!drift.is_empty())
        .then(|| Diagnostic::error(format!("{object}: drift detected"), lines(drift)).hint(&hint));
    let warnings =
        warnings.iter().map(|it| retitled(it, Diagnostic::error, it.summary().to_owned()));
    Some(warnings.chain(drift).collect::<Diagnostics>()).filter(Diagnostics::has_errors)
}

/// Describes the services that are still down after an apply, with the next actions. Returns `None` if there is none.
pub(crate) fn still_down(health: &Health) -> Option<String> {
    let down: Vec<_> = health.problems.iter().filter(|it| it.fault.is_outage()).collect();
    let advice = |it: &&Problem| {
        let (service, host) = (&it.service, &it.host);
        if it.fault.is_repairable() {
            return format!(
                "`journalctl -u {service}` on {host} shows the whole log. Correct the cause, and apply again."
            );
        }
        it.fault.advice(service)
    };
    let advice: BTreeSet<_> = down.iter().map(advice).collect();
    (!down.is_empty())
        .then(|| format!("{}\n\n{}", lines(&down), lines(&advice.iter().collect::<Vec<_>>())))
}

/// Removes the services that exit because of their disk from `health`, and returns a warning for each. An error would keep Terraform
/// from repairing the resources that depend on this one.
pub(crate) fn excuse_disks(object: &str, health: &mut Health) -> Diagnostics {
    let excused: Vec<_> = health.problems.extract_if(.., |it| it.fault.is_about_disk()).collect();
    titled(object, Cause::of_each(&excused).iter().map(warning))
}

/// Returns the error of an apply whose steps succeeded, with the description from [`still_down`].
pub(crate) fn stays_down(object: &str, description: String) -> Diagnostic {
    Diagnostic::error(format!("{object}: a service does not keep running"), description)
}

/// Adds to such an error the step at which the apply gave up.
pub(crate) fn without_effect(error: Diagnostic, step: &str) -> Diagnostic {
    error.hint(&format!("The apply ended because this step had no lasting effect: {step}."))
}

/// Returns the attributes `tolerated_failures` and `problems` of a status data source.
pub(crate) fn attributes(health: &Health) -> (Value<u64>, Value<Vec<String>>) {
    (Value::Known(health.tolerated_failures as u64), Value::Known(health.sentences()))
}

fn lines(all: &[impl ToString]) -> String {
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

fn retitled(
    diagnostic: &Diagnostic,
    new: fn(String, String) -> Diagnostic,
    title: String,
) -> Diagnostic {
    new(title, diagnostic.detail().to_owned()).at(diagnostic.path().clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: &str = "etcd-prod.service";

    fn reported(refreshed: Refreshed, problems: &[(&str, Fault)]) -> (Vec<String>, Vec<String>) {
        let health = Health {
            hosts: [("a", Ok(())), ("b", Ok(())), ("c", Err("too slow".into()))]
                .map(|(host, checked)| (host.to_owned(), checked))
                .into(),
            problems: problems.iter().map(|it| Problem::new(it.0, UNIT, it.1.clone())).collect(),
            ..Health::default()
        };
        let (drift, warnings) =
            report("etcd cluster \"prod\"", refreshed, health, &ReportedFacts::default());
        (drift.lines(), warnings.iter().map(|it| it.summary().to_owned()).collect())
    }

    #[test]
    fn separates_drift_from_warnings() {
        let problems = [
            ("a", Fault::Disabled),
            ("a", Fault::QuotaNearlyFull(81)),
            ("b", Fault::QuotaNearlyFull(89)),
        ];
        let (drift, titles) = reported(Refreshed::default(), &problems);
        assert_eq!(drift, ["a: etcd-prod.service is disabled and will not start at the next boot"]);
        assert_eq!(
            titles,
            [
                "etcd cluster \"prod\": c cannot be checked",
                "etcd cluster \"prod\": etcd-prod.service on a, b is close to its quota",
            ]
        );
    }

    #[test]
    fn warns_of_unchecked_host_that_has_drift() {
        let titles =
            |finding| reported(Refreshed { drift: vec![finding], ..Refreshed::default() }, &[]).1;
        assert_eq!(
            titles(Finding::on("c", "a file was edited")),
            ["etcd cluster \"prod\": c cannot be checked"]
        );
        assert_eq!(titles(Finding::on("c", "no record").about(About::NoRecord)), [""; 0]);
    }

    #[test]
    fn reports_cause_instead_of_symptom() {
        let not_ready = |host: &str| (host.to_owned(), "its node is not Ready".to_owned());
        let symptoms = ["a", "b"].map(not_ready).into();
        let (drift, _) =
            reported(Refreshed { symptoms, ..Refreshed::default() }, &[("a", Fault::Frozen)]);
        assert_eq!(drift, ["b: its node is not Ready", "a: etcd-prod.service is frozen"]);
    }

    #[test]
    fn plans_no_repair_of_host_without_its_disk() {
        let unchecked = [("a".into(), "its disk is not mounted".into())].into();
        let refreshed = Refreshed { unchecked, ..Refreshed::default() };
        let (drift, titles) = reported(refreshed, &[("a", Fault::RestartLoop)]);
        assert!(
            drift.is_empty() && titles[0].ends_with("a cannot be checked"),
            "{drift:?} {titles:?}"
        );
    }

    #[test]
    fn reports_dead_host_for_first_resource_only() {
        use planner::health::{Evidence, Peer};

        let (reported, address) =
            (ReportedFacts::default(), std::net::SocketAddr::from(([10, 0, 0, 11], 6443)));
        let titles = |is_own_host: bool, other: Option<Fault>| {
            let peer = Peer { role: "backend", name: "a".to_owned(), address };
            let unreached =
                Fault::Unreached { peer, detail: String::new(), evidence: Evidence::NoAnswer };
            let problems =
                [unreached].into_iter().chain(other).map(|it| Problem::new("b", "x", it)).collect();
            let mut health = Health { problems, ..Health::default() };
            if is_own_host {
                health.hosts.insert("a".to_owned(), Err(Unusable::silent("no answer")));
                health.topology.addresses.insert("a".to_owned(), address.ip());
            }
            let (_, warnings) = report("it", Refreshed::default(), health, &reported);
            warnings.iter().map(|it| it.summary().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(titles(true, None), ["it: a cannot be checked: the host is down or cut off"]);
        assert_eq!(titles(true, None), [""; 0]);
        assert_eq!(
            titles(false, Some(Fault::VrrpFault)),
            ["it: x on b cannot take over the virtual IP"]
        );
    }

    #[test]
    fn fails_for_drift_and_for_warnings() {
        let warning = Diagnostics::from(Diagnostic::warning("c is off", "It does not answer."));
        assert!(unhealthy("x", &[], &Diagnostics::new()).is_none());
        assert!(unhealthy("x", &[], &warning).unwrap().has_errors());
        assert!(
            unhealthy("x", &["a: stopped".to_owned()], &Diagnostics::new()).unwrap().has_errors()
        );
    }
}
