//! Parser for the units that the provider writes. It rejects all other units, because a setting that it does not understand would be
//! silently ignored.

use std::time::Duration;

use super::environment::{is_in_file, parse_environment};
use super::{Definition, DefinitionError, Hardening, Restart, Service, Signal, Start, render};
use super::{inherited_proxy, sandbox};

/// The settings that a stored unit may lack, in addition to its sandbox.
const LATER_SETTINGS: [&str; 2] = ["LimitCORE=", "RestartForceExitStatus="];

/// A reason why a unit is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The unit has a setting that the provider never writes.
    #[error("line {line} of the unit has a setting that only systemd supports")]
    Unknown {
        /// Line number, starting at 1.
        line: usize,
    },
    /// A value fails validation.
    #[error("the unit does not define a valid service")]
    Invalid(#[source] DefinitionError),
    /// All settings are known, but the text differs from what the provider would write. systemd might interpret it differently.
    #[error("line {line} of the unit was changed outside Terraform")]
    Changed {
        /// Number of the first line that differs, starting at 1.
        line: usize,
    },
}

/// Parses the unit of the service `name` and its environment file. Pass an empty `environment` if the file is absent or irrelevant.
///
/// # Guarantees
/// [`render`] turns the result into `text`, apart from the settings that earlier releases did not write.
///
/// # Errors
/// The text is not a unit that the provider could have written.
pub fn parse(name: &str, text: &str, environment: &str) -> Result<Definition, ParseError> {
    let mut service = Service::new(name, "", "");
    service.avoids_inherited_proxy = text.lines().any(|it| it == inherited_proxy::HEADING);
    // The settings after these headings are derived from the lines before them, and are compared below.
    let headings = [inherited_proxy::HEADING, sandbox::HEADING];
    let lines = text.lines().take_while(|it| !headings.contains(it));
    for (line, number) in lines.zip(1..) {
        if line.is_empty() || line.starts_with(['#', '[']) {
            continue;
        }
        let read = line.split_once('=').and_then(|(key, value)| set(&mut service, key, value));
        read.ok_or(ParseError::Unknown { line: number })?;
        if line.starts_with("EnvironmentFile=") {
            service.has_environment_file = true;
            let variables = parse_environment(environment).into_iter();
            service.environment.extend(variables.filter(|(name, _)| is_in_file(name)));
        }
    }
    let definition = Definition::new(service).map_err(ParseError::Invalid)?;
    let ours = without_absent_settings(&render(&definition), text);
    if ours == text {
        return Ok(definition);
    }
    let same = ours.lines().zip(text.lines()).take_while(|(ours, theirs)| ours == theirs).count();
    Err(ParseError::Changed { line: same + 1 })
}

/// Removes those settings from a rendered unit that earlier releases did not write, and that `found` lacks.
fn without_absent_settings(rendered: &str, found: &str) -> String {
    let lacks = |beginning: &str| !found.lines().any(|line| line.starts_with(beginning));
    let absent: Vec<_> = LATER_SETTINGS.into_iter().filter(|it| lacks(it)).collect();
    let mut is_in_absent_sandbox = false;
    let mut text = String::new();
    for line in rendered.lines() {
        if line == sandbox::HEADING || line.is_empty() {
            is_in_absent_sandbox = line == sandbox::HEADING && lacks(sandbox::HEADING);
        }
        if !is_in_absent_sandbox && !absent.iter().any(|it| line.starts_with(it)) {
            text.extend([line, "\n"]);
        }
    }
    text
}

/// Lists the names of the settings in any unit or drop-in.
pub fn setting_names(text: &str) -> Vec<String> {
    let names = text.lines().filter_map(|line| Some(line.split_once('=')?.0.trim()));
    names.filter(|name| name.chars().all(char::is_alphanumeric)).map(str::to_owned).collect()
}

/// Applies one setting to `service`. The caller verifies its position and spelling by rendering the unit again.
fn set(service: &mut Service, key: &str, value: &str) -> Option<()> {
    let it = service;
    match key {
        "Description" => it.description = literal(value),
        "After" => it.after = list(value),
        "Wants" => it.wants = list(value),
        "Type" => {
            it.start = match value {
                "simple" => Start::Simple,
                "notify" => Start::Notify,
                _ => return None,
            }
        }
        "User" => it.user = Some(value.to_owned()),
        "Group" => it.group = Some(value.to_owned()),
        "WorkingDirectory" => it.working_directory = Some(literal(value)),
        "Environment" => {
            let word = words(value)?.pop()?;
            let (name, value) = word.split_once('=')?;
            it.environment.insert(name.to_owned(), value.to_owned());
        }
        "ExecStartPre" => it.start_pre.push(command(value)?),
        "ExecStart" => {
            it.arguments = command(value)?;
            it.program = it.arguments.remove(0);
        }
        "ExecReload" => {
            let name = value.strip_prefix("/bin/kill -")?.strip_suffix(" $MAINPID")?;
            it.reload = Some(signal(name)?);
        }
        "ExecStopPost" => it.stop_post.push(command(value)?),
        "Restart" => {
            it.restart = match value {
                "always" => Restart::Always,
                "on-failure" => Restart::OnFailure,
                _ => return None,
            }
        }
        "RestartSec" => it.restart_delay = time(value)?,
        "KillSignal" => it.stop_signal = signal(value.strip_prefix("SIG")?)?,
        "TimeoutStopSec" => it.stop_timeout = time(value)?,
        "LimitNOFILE" => it.open_files = Some(value.parse().ok()?),
        "OOMScoreAdjust" => it.is_killed_last = true,
        "StateDirectory" => it.state_directories = list(value),
        "RuntimeDirectory" => it.runtime_directories = list(value),
        "LogsDirectory" => it.log_directories = list(value),
        "ReadWritePaths" => it.writable.push(words(value)?.pop()?),
        "CapabilityBoundingSet" => it.capabilities = Some(list(value)),
        // These settings are constant, or derived from another setting.
        "EnvironmentFile"
        | "StartLimitIntervalSec"
        | "RestartForceExitStatus"
        | "LimitCORE"
        | "KillMode"
        | "StateDirectoryMode"
        | "LogsDirectoryMode"
        | "AmbientCapabilities"
        | "WantedBy" => {}
        _ => {
            let known = Hardening::ALL.iter().find(|it| it.setting() == (key, value));
            it.hardening.insert(*known?);
        }
    }
    Some(())
}

fn literal(value: &str) -> String {
    value.replace("%%", "%")
}

fn list(value: &str) -> Vec<String> {
    value.split(' ').filter(|it| !it.is_empty()).map(str::to_owned).collect()
}

/// Parses a command line, which has at least one word.
fn command(value: &str) -> Option<Vec<String>> {
    Some(words(value)?.iter().map(|it| it.replace("$$", "$")).collect())
}

/// Parses quoted words that are separated by single spaces.
fn words(value: &str) -> Option<Vec<String>> {
    let (mut signs, mut words) = (value.chars(), Vec::new());
    loop {
        if signs.next()? != '"' {
            return None;
        }
        let mut word = String::new();
        loop {
            match signs.next()? {
                '"' => break,
                '\\' => word.push(signs.next()?),
                sign => word.push(sign),
            }
        }
        words.push(literal(&word));
        match signs.next() {
            None => return Some(words),
            Some(' ') => {}
            Some(_) => return None,
        }
    }
}

fn signal(name: &str) -> Option<Signal> {
    Signal::ALL.iter().copied().find(|it| it.name() == name)
}

fn time(value: &str) -> Option<Duration> {
    if let Some(number) = value.strip_suffix("ms") {
        return Some(Duration::from_millis(number.parse().ok()?));
    }
    Some(Duration::from_secs(value.strip_suffix('s')?.parse().ok()?))
}
