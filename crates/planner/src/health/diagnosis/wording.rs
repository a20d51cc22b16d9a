//! The titles and next actions of the causes that concern a whole machine or a whole cluster.

use std::collections::BTreeSet;

use super::Cause;
use crate::etcd::MAX_QUOTA;
use crate::health::{CommonCause, Fault, Health, Space};
use crate::name::List;

/// The knowledge of other hosts about a machine that could not be checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Machine {
    Down,
    Running,
    Unknown,
}

impl Machine {
    pub(super) fn cause(self, groups: &[CommonCause]) -> Cause {
        let all: BTreeSet<_> = groups.iter().flat_map(|it| &it.hosts).collect();
        let hosts = List(&Vec::from_iter(&all)).to_string();
        let replace = format!(
            "If a machine is gone for good, an apply drops it once its entry is replaced or removed and {} is set.",
            lost_hosts(all.iter().copied())
        );
        let (verdict, action) = match self {
            Self::Down if all.len() == 1 => (
                ": the host is down or cut off",
                format!(
                    "If the machine is to stay in the cluster, start it or repair its network. {replace}"
                ),
            ),
            Self::Down => (
                ": the hosts are down or cut off",
                format!(
                    "If the machines are to stay in the cluster, start them or repair their network. {replace}"
                ),
            ),
            Self::Running => {
                ("", format!("Connections still reach {hosts}, so no machine has to be replaced."))
            }
            Self::Unknown if groups.iter().all(|it| it.reason.is_silent) => ("", replace),
            // The error of the connection has its own advice.
            Self::Unknown => ("", String::new()),
        };
        let details = match groups {
            [only] => vec![only.reason.to_string()],
            _ => groups.iter().map(|it| format!("{}: {}", it.names(), it.reason)).collect(),
        };
        let title = format!("{hosts} cannot be checked{verdict}");
        Cause { title, details, action, is_outage: true, effects: Vec::new() }
    }
}

/// Returns the one cause for all hosts of a zone.
pub(super) fn zone_is_down(zone: &str, groups: &[CommonCause]) -> Cause {
    let hosts: BTreeSet<_> = groups.iter().flat_map(|group| &group.hosts).collect();
    let title = format!(
        "the zone {zone} is down or cut off: {} cannot be checked",
        List(&Vec::from_iter(&hosts))
    );
    let action = format!(
        "Check the power and the network of that zone. Its hosts rejoin by themselves. If they are gone for good, replace or remove their entries, and set {} in the same edit.",
        lost_hosts(hosts)
    );
    Cause { title, action, ..Machine::Down.cause(groups) }
}

fn lost_hosts<'a>(hosts: impl IntoIterator<Item = &'a String>) -> String {
    let quoted: Vec<_> = hosts.into_iter().map(|it| format!("{it:?}")).collect();
    format!("`lost_hosts = [{}]`", List(&quoted))
}

/// Returns the next action for a cluster that has lost its quorum with these hosts.
pub(super) fn regain_quorum(hosts: &[&String]) -> String {
    format!(
        "Start the machines, or repair their network: etcd continues by itself once most members are back. Only if the machines are gone for good, replace their entries, and in the same edit set {} and `restore = {{ generation = 1, from = \"survivor\" }}`, with a higher `generation` than that of any earlier restore.",
        lost_hosts(hosts.iter().copied())
    )
}

/// Returns the next action for a host that is cut off. `ports` has those of the cause, to which this adds those of its effects.
pub(super) fn open_ports(host: &str, mut ports: BTreeSet<u16>, cause: &Cause) -> String {
    ports.extend(cause.effects.iter().filter_map(|it| match &it.fault {
        Fault::Unreached { peer, .. } => Some(peer.address.port()),
        _ => None,
    }));
    format!(
        "Check the firewall and the routes of {host}, with `nft list ruleset` or `iptables -S`. These TCP ports are blocked: {}. The services reconnect without an apply.",
        List(&Vec::from_iter(ports))
    )
}

/// Returns the cause for the alarms of etcd, if it has any.
pub(super) fn alarms(health: &Health) -> Option<Cause> {
    let mut details: Vec<_> =
        health.alarms.iter().map(|it| format!("etcd has an alarm for {it}")).collect();
    let mut action =
        "Run `terraform apply`, which repairs the members and clears the alarm.".to_owned();
    if let Some(Space { file, in_use, quota }) = health.exhausted {
        let [file_mib, in_use_mib, quota_mib] = [file, in_use, quota].map(|it| it >> 20);
        details.push(format!(
            "the database has reached its quota of {quota_mib} MiB: its file has {file_mib} MiB, of which data and history use {in_use_mib} MiB"
        ));
        let apply =
            "`terraform apply`, which discards the history, frees the space and clears the alarm.";
        action = match quota.saturating_mul(2).min(MAX_QUOTA) {
            higher if quota < higher && quota / 2 < in_use => format!(
                "Raise `quota_backend_bytes` (in the module, `etcd_quota_backend_bytes`) to {higher}. Then run {apply}"
            ),
            _ => format!("Run {apply}"),
        };
    }
    let title = "etcd refuses writes".to_owned();
    (!details.is_empty()).then_some(Cause {
        title,
        details,
        action,
        is_outage: true,
        effects: Vec::new(),
    })
}
