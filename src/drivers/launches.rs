//! The record of each service's launches on its host, and the facts about its process. [`planner::launch`] has the rules.

use formats::service::{Definition, Secrets};
use host::messages::{FactsReply, FactsRequest, Unit, file};
use host::{File, Host, HostError, HostName, Locked};
use planner::launch::{DropIn, FileFacts, Launch, Launched, Launches, Process, digests};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha256::hex;

/// The directory of the records, and of the stamps of services that need no record.
pub(super) const DIRECTORY: &str = "/var/lib/ha";

/// The version of the stored format.
const FORMAT: u32 = 1;

/// The precision with which a host knows the start of a process, in nanoseconds.
const START_PRECISION: i64 = 20_000_000;

/// The settings of any service, for code that does not compare them.
pub(super) type AnySettings = serde_json::Value;

#[derive(Serialize, Deserialize)]
struct Stored<L> {
    format: u32,
    #[serde(flatten)]
    launches: L,
}

/// Returns the path of a unit's record.
pub(crate) fn path(unit: &str) -> String {
    format!("{DIRECTORY}/{unit}.launch.json")
}

/// Describes the launch of a service with these files.
pub(super) fn launch<'a, S>(
    settings: S,
    definition: &Definition,
    secrets: &Secrets,
    files: impl IntoIterator<Item = &'a File>,
) -> Launch<S> {
    Launch {
        settings,
        arguments: definition.arguments.clone(),
        environment: digests(definition.environment.iter().chain(&secrets.values)),
        files: digests(files.into_iter().map(|file| (&file.path, &file.content))),
    }
}

/// Reads the record of a unit. A damaged record counts as absent, so the service is compared with the configuration anew.
pub(super) async fn read<S: DeserializeOwned>(
    host: &Host,
    unit: &str,
) -> Result<Option<Launches<S>>, HostError> {
    let content = host.read(&path(unit), 0).await?.content;
    let stored = serde_json::from_slice::<Stored<Launches<S>>>(&content).ok();
    Ok(stored.filter(|it| it.format == FORMAT).map(|it| it.launches))
}

/// Writes the record of a unit. Only root may read it, because it has digests of secrets.
pub(super) async fn put<S: Serialize>(
    host: &Locked,
    unit: &str,
    launches: &Launches<S>,
) -> Result<(), HostError> {
    let path = path(unit);
    let content = serde_json::to_vec_pretty(&Stored { format: FORMAT, launches });
    let content = content.map_err(|error| HostError::Failed {
        host: host.name().clone(),
        call: format!("write {path}"),
        reason: error.to_string(),
    })?;
    host.make_shared_directory(DIRECTORY).await?;
    host.put(File { path, content, mode: 0o600, ..File::default() }).await.map(drop)
}

/// Changes a setting in the record of a unit, if the unit has one.
pub(super) async fn amend<S: Serialize + DeserializeOwned>(
    host: &Locked,
    unit: &str,
    change: impl Fn(&mut S),
) -> Result<(), HostError> {
    let Some(mut launches) = read(host, unit).await? else { return Ok(()) };
    launches.amend(change);
    put(host, unit, &launches).await
}

/// Records the process that the provider has just started. Nothing is lost if this is interrupted, because the process is newer than
/// its files.
pub(super) async fn note_start(host: &Locked, unit: &str) -> Result<(), HostError> {
    let record = read::<AnySettings>(host, unit).await?;
    let mut request = FactsRequest { units: vec![unit.to_owned()], ..FactsRequest::default() };
    add_files(&mut request, record.as_ref());
    let facts = host.facts(request).await?;
    match launched(record, &facts, unit).after_start() {
        Some(launches) => put(host, unit, &launches).await,
        None => Ok(()),
    }
}

/// Adds the files of a record to a request for facts.
pub(super) fn add_files<S>(request: &mut FactsRequest, record: Option<&Launches<S>>) {
    for path in record.into_iter().flat_map(Launches::paths) {
        if !request.files.iter().any(|it| it == path.as_bytes()) {
            request.files.push(path.to_owned().into());
        }
    }
}

/// Combines the record of a unit with facts that include the unit and the files of the record.
pub(super) fn launched<S: Clone>(
    record: Option<Launches<S>>,
    facts: &FactsReply,
    unit: &str,
) -> Launched<S> {
    let absent = Unit::default();
    let unit = facts.units.iter().find(|it| it.name == unit).unwrap_or(&absent);
    let files = facts.files.iter().filter(|it| it.kind() == file::Kind::Regular).map(|it| {
        // A time in the future shows only that the clock was set back.
        let since_start = unit.started.saturating_add(START_PRECISION)..=facts.clock;
        let is_newer = !unit.process_id.is_empty() && since_start.contains(&it.modified);
        let path = String::from_utf8_lossy(&it.path).into_owned();
        (path, FileFacts { digest: hex(&it.digest), is_newer })
    });
    let drop_ins = unit.drop_ins.iter();
    let process = Process {
        id: unit.process_id.clone(),
        arguments: own_arguments(unit),
        environment: unit.environment.iter().map(|(name, it)| (name.clone(), hex(it))).collect(),
        files: files.collect(),
        drop_ins: drop_ins
            .map(|it| DropIn { path: it.path.clone(), settings: it.settings.clone() })
            .collect(),
    };
    Launched::new(record, process)
}

/// Returns the arguments of a process, without those that HAProxy adds to its own command line at a reload.
fn own_arguments(unit: &Unit) -> Vec<String> {
    let is_haproxy = unit.name.starts_with("haproxy-");
    let mut is_added = false;
    let mut arguments = unit.arguments.clone();
    arguments.retain(|word| {
        if word.starts_with('-') {
            is_added = is_haproxy && ["-sf", "-st", "-x"].contains(&word.as_str());
        }
        !is_added
    });
    arguments
}

/// Refuses to restart a working service for new settings while a drop-in would keep them from taking effect.
pub(super) fn require_effect<S: Clone>(
    host: &HostName,
    unit: &str,
    launched: &Launched<S>,
) -> Result<(), HostError> {
    let Some(path) = launched.overriding_drop_in() else { return Ok(()) };
    Err(HostError::Failed {
        host: host.clone(),
        call: format!("give {unit} its new settings"),
        reason: format!(
            "the drop-in {path} overrides its command or its environment. Move what you need from that file into the configuration. \
             Then delete the file, run `systemctl daemon-reload` on that host, and apply again"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_arguments_of_reload() {
        let arguments = |name: &str| {
            let words = "-sf 71 72 -x sockpair@4 -Ws -f a.cfg".split(' ').map(str::to_owned);
            let unit =
                Unit { name: name.to_owned(), arguments: words.collect(), ..Unit::default() };
            own_arguments(&unit).join(" ")
        };
        assert_eq!(arguments("haproxy-a.service"), "-Ws -f a.cfg");
        assert!(arguments("etcd-a.service").starts_with("-sf"));
    }
}
