//! The plan of a change of the minor version: what it refuses, and what the user should know before the apply.

use std::time::Duration;

use formats::backup::Upgrade;
use planner::control_plane::upgrade_advice::{emulated_alphas, is_kubelet_skewed, removed_apis};
use planner::control_plane::{Desired, Version, VersionError, check_minor_change, parse_minor};
use planner::name::List;
use tfplugin::api::Planning;
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::timeout;

use crate::attributes::{control_plane_access, etcd_access};
use crate::drivers::backup::backups_of;
use crate::drivers::control_plane::{Usage, usage};
use crate::engine::FleetKey;
use crate::lifecycle::host_resource::{OnHosts, is_edited};
use crate::provider::Client;
use crate::resources::control_plane::model::ControlPlaneModel;
use crate::resources::control_plane::{ControlPlane, spec};

/// The time for which a plan waits for the hosts.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The specs before and after a plan, as far as their versions are concerned.
pub(crate) struct Change {
    before: Desired,
    after: Desired,
    /// True if the same apply may restore etcd.
    may_restore: bool,
}

impl Change {
    /// Returns `None` for a creation, and while a version is unknown.
    pub(crate) fn of(
        prior: Option<&ControlPlaneModel>,
        planned: &ControlPlaneModel,
    ) -> Option<Self> {
        let generation = |it: &ControlPlaneModel| it.etcd.or_default().generation;
        let may_restore = generation(prior?) != generation(planned);
        Some(Self {
            before: spec::for_versions(prior?)?,
            after: spec::for_versions(planned)?,
            may_restore,
        })
    }

    /// Returns true if the plan goes back a minor version together with a restore.
    pub(crate) fn is_way_back(&self) -> bool {
        self.may_restore && self.after.minor() + 1 == self.before.minor()
    }

    /// Returns the refusal that follows from the versions alone.
    pub(crate) fn error(&self) -> Option<VersionError> {
        let minors = check_minor_change(self.before.minor(), self.after.minor()).err();
        let binaries = self.before.version.check_change(self.after.version).err();
        match minors {
            Some(VersionError::Irreversible { .. }) if !self.is_way_back() => minors,
            Some(VersionError::SkipsEmulated { .. }) => binaries.or(minors),
            _ => binaries,
        }
    }

    fn completes(&self) -> bool {
        self.before.minor() < self.after.minor()
    }
}

/// Plans `previous_version`.
pub(crate) fn plan(prior: Option<&ControlPlaneModel>, planned: &mut ControlPlaneModel) {
    let minor = |it: &Value<String>| Some(it.known()?.parse::<Version>().ok()?.minor);
    let emulated = planned.emulated_version.known().and_then(|it| parse_minor(it));
    let is_open =
        planned.emulated_version.is_unknown() || emulated.is_some() && planned.version.is_unknown();
    let mut earlier = prior.into_iter().flat_map(|it| [&it.version, &it.previous_version]);
    let last = earlier.find(|it| emulated.is_some() && minor(it) == emulated);
    planned.previous_version = match last {
        _ if is_open => Value::Unknown,
        Some(last) if emulated != minor(&planned.version) => last.clone(),
        _ => Value::Null,
    };
}

/// Returns the warnings that need no host.
pub(crate) fn warnings(
    prior: Option<&ControlPlaneModel>,
    planned: &ControlPlaneModel,
) -> Diagnostics {
    let desired = spec::for_versions(planned).filter(|_| is_edited(prior, planned));
    let change = Change::of(prior, planned).filter(|it| it.completes() && it.error().is_none());
    desired
        .as_ref()
        .and_then(alphas)
        .into_iter()
        .chain(change.as_ref().map(point_of_no_return))
        .collect()
}

fn alphas(desired: &Desired) -> Option<Diagnostic> {
    let enabled = emulated_alphas(desired);
    let detail = format!(
        "The configuration enables {}. Kubernetes does not keep alpha features compatible between versions, so going back to 1.{} may lose their data. Turn them off before the upgrade, if you can.",
        List(&enabled),
        desired.minor()
    );
    let warning = Diagnostic::warning("Emulation does not support alpha features", detail);
    (!enabled.is_empty()).then(|| warning.at(Path::root("emulated_version")))
}

fn point_of_no_return(Change { before, after, .. }: &Change) -> Diagnostic {
    let (from, to) = (before.minor(), after.minor());
    let detail = format!(
        "Once an API server has run as Kubernetes 1.{to}, only a restore leads back to 1.{from}. It discards all writes since this apply."
    );
    let warning =
        Diagnostic::warning(format!("The upgrade to Kubernetes 1.{to} cannot be reverted"), detail);
    if to <= before.version.minor {
        return warning.at(Path::root("emulated_version"));
    }
    warning.at(Path::root("version")).hint(&format!(
        "It is safer to set `emulated_version = \"1.{from}\"` together with the new version, and to remove it in a later apply. Until then, you can go back without losing data."
    ))
}

/// Asks the hosts about the clients, the nodes and the backups, if the plan changes a minor version.
pub(crate) async fn preview(
    client: &Client,
    change: &Planning<OnHosts<ControlPlane>>,
) -> Diagnostics {
    let prior = change.prior.as_ref().map(|it| &it.state);
    let versions = Change::of(prior, &change.planned).filter(|it| {
        it.completes() || it.is_way_back() || it.before.version.minor < it.after.version.minor
    });
    let (Some(prior), Some(versions)) = (prior, versions) else { return Diagnostics::new() };
    let (name, minor) = (prior.name.or_default(), versions.after.minor());
    let upgrade = Upgrade { control_plane: name, from_minor: minor };
    if versions.is_way_back()
        && client.restores.misses(&prior.etcd.or_default().name.or_default(), &upgrade)
    {
        return other_snapshot(minor).into();
    }
    let usage = async {
        let (access, fleet) =
            control_plane_access::open(&prior.access, &Path::root("access"), client).ok()?;
        let silent = fleet.keys().map(FleetKey::to_string).collect();
        let found = timeout(TIMEOUT, usage(&fleet, &access)).await;
        let mut found = found.unwrap_or(Usage { silent, ..Usage::default() });
        // On the way back, the apply plans again when the restore has stopped the API servers.
        found.silent.retain(|_| !versions.is_way_back());
        Some(found)
    };
    let lacks_backup = async {
        let (access, fleet) = etcd_access::open(&prior.etcd, &Path::root("etcd"), client)
            .ok()
            .filter(|_| versions.completes())?;
        let backups =
            timeout(TIMEOUT, backups_of(&fleet, access.name.as_str())).await.ok()?.ok()?;
        backups.is_empty().then(|| no_way_back(versions.before.minor()))
    };
    let (usage, lacks_backup) = tokio::join!(Box::pin(usage), Box::pin(lacks_backup));
    // An upgrade that begins with emulation ends at the version of the binaries.
    let target = if versions.is_way_back() { minor } else { versions.after.version.minor };
    let mut found = usage.map(|it| in_use(&it, target)).unwrap_or_default();
    found.extend(lacks_backup);
    found
}

/// Warns of the clients and the nodes that do not work with Kubernetes 1.`minor`.
pub(crate) fn in_use(usage: &Usage, minor: u16) -> Diagnostics {
    let mut found = Vec::new();
    let apis =
        Vec::from_iter(removed_apis(usage.deprecated_apis.iter().map(String::as_str), minor));
    if !apis.is_empty() {
        let detail = format!(
            "Since the API servers were last started, clients have requested {}. Update those clients first. The audit log names them, in events with the annotation `k8s.io/removed-release`.",
            List(&apis)
        );
        found.push(Diagnostic::warning(
            format!("Clients use APIs that Kubernetes 1.{minor} removes"),
            detail,
        ));
    }
    let skewed = usage.kubelets.iter().filter(|it| is_kubelet_skewed(it.1, minor));
    let skewed: Vec<_> = skewed.map(|(node, version)| format!("{node} ({version})")).collect();
    if !skewed.is_empty() {
        let detail = format!(
            "A kubelet must have the minor version of the API servers, or one of the three before it. These nodes would not: {}. Change their version first, in an apply of its own.",
            List(&skewed)
        );
        found.push(Diagnostic::warning(
            format!("Nodes are incompatible with Kubernetes 1.{minor}"),
            detail,
        ));
    }
    if !usage.silent.is_empty() {
        let detail = format!(
            "The API servers on {} did not report which deprecated APIs and kubelet versions are in use, so this plan may \
             miss removed APIs and incompatible nodes. Plan again when they answer.",
            List(&usage.silent)
        );
        found.push(Diagnostic::warning(
            "The change of the version was not checked completely",
            detail,
        ));
    }
    found.into_iter().map(|it| it.at(Path::root("version"))).collect()
}

pub(crate) fn no_way_back(minor: u16) -> Diagnostic {
    let detail = format!(
        "The etcd cluster has no backup, so the apply takes no snapshot, and nothing leads back to Kubernetes 1.{minor}. Add an `ha_etcd_backup`, or remove `backup = null` from the module, in an earlier apply."
    );
    Diagnostic::warning("There is no way back from this upgrade", detail).at(Path::root("version"))
}

pub(crate) fn other_snapshot(minor: u16) -> Diagnostic {
    let detail = format!(
        "This plan restores etcd, but not from the snapshot that was taken when this control plane left Kubernetes \
         1.{minor}. Any other source may contain objects that a later Kubernetes version wrote. Set `restore.snapshot = \
         \"before-upgrade\"`."
    );
    Diagnostic::error("The restore does not lead back to that Kubernetes version", detail)
        .at(Path::root("version"))
}
