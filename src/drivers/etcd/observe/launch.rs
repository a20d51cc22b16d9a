//! The settings in a member's unit, and those with which it runs.

use host::messages::FactsReply;
use host::{Facts, Host, HostError};
use planner::etcd::{Settings, StartSettings, Version};
use planner::launch::{Launched, Launches};

use super::host_facts::request;
use crate::drivers::etcd::layout::{HostLayout, UnitOnDisk, listen_address};
use crate::drivers::etcd::run_config::RunConfig;
use crate::drivers::installed_versions::actual;
use crate::drivers::launches;

/// Reads the record of the member, and then the facts of its host.
pub(super) async fn read_facts(
    host: &Host,
    layout: &HostLayout,
) -> Result<(Facts, Option<Launches<StartSettings>>), HostError> {
    let (record, mut request) = (launches::read(host, &layout.unit()).await?, request(layout));
    launches::add_files(&mut request, record.as_ref());
    Ok((host.facts(request).await?, record))
}

/// Combines the record with the process. A member without a record is adopted if its unit has the configured command.
pub(super) fn launched(
    record: Option<Launches<StartSettings>>,
    facts: &FactsReply,
    unit: Option<&UnitOnDisk>,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> Launched<StartSettings> {
    let mut launched = launches::launched(record, facts, &layout.unit());
    if let Some(unit) = unit.filter(|it| it.has_command && !launched.is_stored())
        && let Ok(launch) = layout.launch(&run_config.desired, unit.settings.version, &[])
    {
        launched.adopt(launch, false);
    }
    launched
}

/// Returns the settings that the unit starts, with the version that its binary reports. The flag is true if the unit has the configured
/// settings, and has to be written again only because an earlier provider version has written it.
pub(super) fn judge_unit(
    unit: Option<&UnitOnDisk>,
    launched: &Launched<StartSettings>,
    facts: &FactsReply,
    layout: &HostLayout,
    run_config: &RunConfig,
) -> (Option<Settings>, bool) {
    let Some(UnitOnDisk { settings, has_command, .. }) = unit else { return (None, false) };
    let wanted = layout.start_settings(&run_config.desired, settings.version);
    let is_recorded = launched.settings_on_disk() == Some(&wanted);
    let is_current = settings.is_current && is_recorded;
    let has_settings = if launched.is_stored() { is_recorded } else { *has_command };
    let version = actual(&facts.projects, &settings.version.to_string(), "etcd");
    let is_legacy = has_settings && !is_current && version.is_none_or(|it| it == settings.version);
    (Some(Settings { is_current, ..*settings }.with_actual(version)), is_legacy)
}

/// Returns the settings of the running process, with the version that its binary reports, if known.
pub(super) fn running(
    launched: &Launched<StartSettings>,
    layout: &HostLayout,
    run_config: &RunConfig,
    actual: Option<Version>,
) -> Settings {
    let (desired, found) = (&run_config.desired, launched.settings());
    let version = found.and_then(StartSettings::version).or(actual).unwrap_or(desired.version);
    let address = listen_address(&launched.process().arguments).filter(|it| !it.is_unspecified());
    let address = address.or(found.and_then(|it| it.address)).unwrap_or(layout.placement.address);
    let is_current =
        found == Some(&layout.start_settings(desired, version)) && launched.deviation().is_none();
    Settings { version, address, is_current }.with_actual(actual)
}

/// Returns the version that the process reports and the one that it was started as, if they differ.
pub(super) fn mislabeled(
    launched: &Launched<StartSettings>,
    runs: Option<Version>,
) -> Option<(Version, Version)> {
    let started = launched.settings()?.version()?;
    runs.filter(|it| *it != started).zip(Some(started))
}
