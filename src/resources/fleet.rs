//! What types on hosts have in common when they look at their hosts and change them.
#![expect(clippy::disallowed_methods, reason = "counts from now how long hosts may take to start")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use host::Target;
use planner::name::{List, Name, TextError};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;
use tokio::time::{Instant, timeout};

use super::host::{HostModel, target};
use super::host_key_pins::{HostKeyPins, Locations, location_of};
use super::provider::{Client, Unresolved};
use crate::actions::{OwnedResource, former_key, record_name};
use crate::engine::{Converged, Fleet, Run, Stopped};

/// For a record that nothing waits for.
const RECORD_LIMIT: Duration = Duration::from_secs(5);

/// Everything that a run needs.
pub(super) struct Ready<RunConfig, HostLayout, More = ()> {
    pub(super) run_config: RunConfig,
    pub(super) layouts: BTreeMap<String, HostLayout>,
    pub(super) targets: BTreeMap<String, Target>,
    pub(super) locations: Locations,
    pub(super) more: More,
}

/// The hosts of an object, by the keys that a run has for them.
pub(super) struct HostSet<HostLayout> {
    pub(super) layouts: BTreeMap<String, HostLayout>,
    pub(super) targets: BTreeMap<String, Target>,
    pub(super) locations: Locations,
}

impl<HostLayout> HostSet<HostLayout> {
    /// From the `parts` that are wanted and, after them, those that were; `map` is where they are written. A host that is to be
    /// left has a key of its own.
    ///
    /// # Errors
    /// A way to a host or its site cannot be determined.
    pub(super) fn out<'a, Part>(
        client: &Client,
        host_key_pins: &HostKeyPins,
        map: &Path,
        parts: impl Iterator<Item = (&'a String, &'a Value<HostModel>, Part)>,
        is_wanted: impl Fn(&Name) -> bool,
        layout: impl Fn(&ResolvedHost<'_>, Part) -> Result<HostLayout, Unresolved>,
    ) -> Result<Self, Unresolved> {
        let (layouts, targets, locations) = (BTreeMap::new(), BTreeMap::new(), Locations::new());
        let mut host_set = Self { layouts, targets, locations };
        for (key, host, part) in parts {
            let (Some(host), Ok(name)) = (host.known(), key.parse::<Name>()) else { continue };
            let at = map.key(key);
            let transport =
                target(host, key, &at.attribute("host"), client, host_key_pins.of(host))?;
            // What leads to a host that is wanted needs no second way.
            if host_set.targets.values().any(|it| it.is_same_location(&transport)) {
                continue;
            }
            let is_former = host_set.targets.contains_key(key) || !is_wanted(&name);
            let fleet_key = if is_former { former_key(&name) } else { key.clone() };
            let layout =
                layout(&ResolvedHost { key, name, host, at, transport: &transport }, part)?;
            host_set.locations.insert(fleet_key.clone(), location_of(host));
            host_set.layouts.insert(fleet_key.clone(), layout);
            host_set.targets.insert(fleet_key, transport);
        }
        Ok(host_set)
    }
}

/// A host that is to have a site.
pub(super) struct ResolvedHost<'a> {
    pub(super) key: &'a str,
    pub(super) name: Name,
    pub(super) host: &'a HostModel,
    /// Where it is written.
    pub(super) at: Path,
    pub(super) transport: &'a Target,
}

impl ResolvedHost<'_> {
    /// Nothing can be put below its root.
    pub(super) fn invalid_error(&self, err: TextError) -> Unresolved {
        let error = Diagnostic::error("The root of a host cannot be used", &err);
        Unresolved::Invalid(error.at(self.at.attribute("host").attribute("root")))
    }
}

/// The end of a run.
pub(super) struct RunResult<Observed, HostObservation> {
    /// Of the object: a creation that was begun before continues under its own.
    pub(super) id: String,
    pub(super) observed: Option<Observed>,
    pub(super) stopped: Option<Stopped>,
    pub(super) observations: BTreeMap<String, HostObservation>,
    pub(super) locations: Locations,
    /// The keys that hosts have shown.
    pub(super) shown: BTreeMap<String, String>,
    pub(super) warnings: Diagnostics,
}

impl<Observed, HostObservation> RunResult<Observed, HostObservation> {
    /// Of hosts whose places and keys are defined later.
    pub(super) fn ended<Step>(
        (id, observations): (&str, &BTreeMap<String, HostObservation>),
        converged: Converged<Observed, Step>,
        warnings: Diagnostics,
    ) -> Self
    where
        HostObservation: Clone,
    {
        let Converged { observed, stopped, .. } = converged;
        let (locations, shown) = (Locations::new(), BTreeMap::new());
        Self {
            id: id.to_owned(),
            observed,
            stopped,
            observations: observations.clone(),
            locations,
            shown,
            warnings,
        }
    }

    /// Nothing was checked.
    pub(super) fn nothing(id: String, stopped: Stopped) -> Self {
        Self {
            id,
            observed: None,
            stopped: Some(stopped),
            observations: BTreeMap::new(),
            locations: Locations::new(),
            shown: BTreeMap::new(),
            warnings: Diagnostics::new(),
        }
    }
}

/// The hosts of an object, which nothing has contacted yet.
pub(super) fn fleet(
    client: &Client,
    targets: BTreeMap<String, Target>,
    own: &OwnedResource,
) -> Fleet {
    Fleet::new(Arc::clone(&client.hosts), targets, &record_name(&own.claim))
}

/// The same, locked for a run. Those that are `awaited` are waited for as long as their connections specify.
pub(super) async fn locked(
    client: &Client,
    targets: BTreeMap<String, Target>,
    own: &OwnedResource,
    awaited: &BTreeSet<String>,
    run: &Run,
) -> Result<Fleet, Stopped> {
    let wait_policy = targets.values().map(Target::boot_wait).max().unwrap_or_default();
    let by = run.by.min(Instant::now() + wait_policy);
    let mut fleet = fleet(client, targets, own);
    fleet.lock(awaited, by).await?;
    Ok(fleet)
}

/// The keys that were not there before. A host that was is not waited for: it may have died, and others continue without it.
pub(super) fn new_members<'a>(
    before: impl Iterator<Item = &'a str>,
    wanted: impl Iterator<Item = &'a str>,
) -> BTreeSet<String> {
    let before: BTreeSet<_> = before.collect();
    wanted.filter(|it| !before.contains(it)).map(str::to_owned).collect()
}

/// Writes what is only recorded to the hosts that answer soon. Whatever goes wrong: the state has it, and an apply that
/// does more brings it there.
pub(super) async fn record_only(
    client: &Client,
    targets: BTreeMap<String, Target>,
    own: &OwnedResource,
) {
    let mut fleet = fleet(client, targets, own);
    let keys = fleet.keys().map(str::to_owned).collect();
    let written = fleet.some(&keys, async |_, host| own.update_record(&host).await);
    if timeout(RECORD_LIMIT, written).await.is_err() {
        tracing::warn!("the record of some hosts is not up to date, for they do not answer");
    }
    fleet.release().await;
}

/// Returns a warning for the hosts that could not be checked, one for each reason.
pub(super) fn unobserved(
    unreachable: &BTreeMap<String, String>,
) -> impl Iterator<Item = Diagnostic> {
    let mut by_reason: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, reason) in unreachable {
        by_reason.entry(reason).or_default().push(key);
    }
    by_reason.into_iter().map(|(reason, keys)| {
        let detail = format!("{reason}. The state keeps what is known. Plan again when this is resolved, or replace a host that is lost.");
        Diagnostic::warning(format!("{} cannot be checked", List(&keys)), detail)
    })
}

/// One warning of everything, in its order, or none of nothing. Of several with one summary OpenTofu shows the first, and
/// that there are others ("and one more similar warning elsewhere"; `-consolidate-warnings` is on unless set otherwise).
pub(super) fn as_one(
    summary: &str,
    all: impl IntoIterator<Item = impl fmt::Display>,
) -> Option<Diagnostic> {
    let detail = all.into_iter().map(|it| format!("{it}.")).collect::<Vec<_>>().join("\n\n");
    (!detail.is_empty()).then(|| Diagnostic::warning(summary, detail))
}

/// The way to a host was edited while no host could be asked what that leads to.
pub(super) fn recorded_only(stopped: &Stopped) -> Diagnostic {
    Diagnostic::warning("The connection to a host was recorded, but not tested", stopped)
        .hint("Once hosts answer, the next plan shows what is to be done.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_warnings() {
        let reported = as_one("Much", ["b runs", "c hangs"]);
        assert_eq!(reported, Some(Diagnostic::warning("Much", "b runs.\n\nc hangs.")));
        assert_eq!(as_one("Much", [""; 0]), None);
    }
}
