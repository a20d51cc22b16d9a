//! The differences between the hosts of a cluster and its configuration. The health check reports services that fail.

use std::collections::BTreeMap;

use planner::etcd::{Owner, Version};
use planner::health::Finding;
use planner::pki;

use crate::drivers::ca_rotation::unfinished;
use crate::drivers::etcd::perform::certificates;
use crate::drivers::etcd::{HostLayout, HostObservation, RunConfig};
use crate::engine::FleetKey;

/// Lists the differences in files, settings and certificates that an apply would repair.
pub fn drift(
    run_config: &RunConfig,
    layouts: &BTreeMap<FleetKey, HostLayout>,
    observations: &BTreeMap<FleetKey, HostObservation>,
) -> Vec<Finding> {
    let hosts = layouts.iter().filter_map(|(key, layout)| Some((layout, observations.get(key)?)));
    let mut found: Vec<_> = hosts
        .flat_map(|(layout, seen)| of_host(layout, seen, run_config.desired.version))
        .collect();
    if !observations.is_empty()
        && let Ok(desired) = certificates::desired(run_config, layouts, observations)
    {
        found.extend(pki::drift(
            &desired,
            &certificates::observed(layouts, observations),
            "the CA",
        ));
    }
    found
}

fn of_host(layout: &HostLayout, seen: &HostObservation, wanted: Version) -> Vec<Finding> {
    let (name, unit, facts) = (&layout.name, layout.unit(), &seen.facts);
    if !facts.is_ours() {
        return vec![Finding::not_owned(name, &facts.owner, "the cluster")];
    }
    let mut found = Vec::new();
    if let Some((runs, called)) = seen.mislabeled {
        found.push(Finding::on(name, format!("{unit} runs etcd {runs} instead of {called}")));
    } else if let Some(newer) = seen.facts.on_disk.map(|it| it.version).filter(|it| wanted < *it) {
        // The refresh warns of a version from which no apply leads back.
        if newer.check_change(wanted).is_ok() {
            found.push(Finding::on(name, format!("{unit} has etcd {newer} instead of {wanted}")));
        }
    } else if let Some(older) = facts.on_disk.map(|it| it.version).filter(|it| *it < wanted) {
        found.push(Finding::on(name, format!("{unit} has etcd {older} instead of {wanted}")));
    } else if let Some(deviation) = seen.launched.deviation() {
        found.push(Finding::on(name, deviation.finding(&unit)));
    } else if !seen.is_unit_legacy && facts.on_disk.is_none_or(|it| !it.is_current) {
        found.push(Finding::on(name, format!("{unit} was edited")));
    } else if facts.running.is_some_and(|it| !it.is_current) {
        found.push(Finding::on(name, format!("{unit} runs with outdated settings")));
    } else if seen.is_unit_legacy {
        found.push(Finding::on(name, format!("{unit} was written by an earlier provider version")));
    }
    found.extend(seen.pin_drift.iter().map(|it| Finding::on(name, it)));
    let misowned = facts.misowned.iter();
    found.extend(
        misowned.map(|path| Finding::on(name, format!("{path} is not owned by the user etcd"))),
    );
    found.extend((!seen.ca_rotation.is_finished).then(|| unfinished(name)));
    found.extend(seen.renewal.drift().map(|it| Finding::on(name, it)));
    found.extend(seen.defragmentation.drift().map(|it| Finding::on(name, it)));
    if !matches!(facts.owner, Owner::Ours { is_current: true }) {
        found.push(Finding::on(name, "the provider's record on the host is outdated"));
    }
    found
}
