//! Which flags, feature gates and admission plugins each minor of Kubernetes has. A component does not start with another one.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::replace;

use super::arguments::Component;
use super::version::{MINORS, Version};

/// Read from the binaries and their sources.
const TABLE: &str = include_str!("options.txt");

/// What a name is the name of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    /// Without dashes before it.
    Flag(Component),
    /// Of all components.
    FeatureGate,
    /// Of the API server.
    AdmissionPlugin,
}

/// A component would not start with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} 1.{minor} has no {kind}{name}{hint}", .kind.program())]
pub struct UnknownOption {
    kind: OptionKind,
    name: String,
    minor: u16,
    hint: String,
}

/// A component would not start with the other value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("in Kubernetes 1.{minor} the feature gate {gate} is always {value}: leave it out")]
pub struct LockedGate {
    gate: String,
    value: bool,
    minor: u16,
}

impl OptionKind {
    fn sections(self) -> Vec<&'static str> {
        match self {
            Self::Flag(component) => vec!["all", component.program()],
            Self::FeatureGate => vec!["feature gates"],
            Self::AdmissionPlugin => vec!["admission plugins"],
        }
    }

    fn program(self) -> &'static str {
        if let Self::Flag(component) = self { component.program() } else { "Kubernetes" }
    }

    /// All that a minor has.
    fn names(self, minor: u16) -> BTreeSet<&'static str> {
        let mut names = BTreeSet::new();
        for section in self.sections() {
            let versions = versions(section).filter(|(version, _)| version.minor <= minor);
            for word in versions.flat_map(|(_, words)| words) {
                match word.strip_prefix('-') {
                    Some(gone) => drop(names.remove(gone)),
                    None => drop(names.insert(word)),
                }
            }
        }
        names
    }
}

impl fmt::Display for OptionKind {
    /// What stands before a name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Flag(_) => "flag --",
            Self::FeatureGate => "feature gate ",
            Self::AdmissionPlugin => "admission plugin ",
        })
    }
}

/// The lines of a section, each with its version.
fn versions(section: &str) -> impl Iterator<Item = (Version, Vec<&'static str>)> {
    let start = format!("[{section}]\n");
    let text = TABLE.split_once(&start).map_or("", |(_, rest)| rest);
    let text = text.split("\n[").next().unwrap_or_default();
    let mut found: Vec<(Version, Vec<_>)> = Vec::new();
    for word in text.split_whitespace() {
        if let Ok(version) = word.parse() {
            found.push((version, Vec::new()));
        } else if let Some((_, words)) = found.last_mut() {
            words.push(word);
        }
    }
    found.into_iter()
}

/// Refuses what this version does not have; without a version, what no minor has.
///
/// # Errors
/// It certainly has none of this name. A later patch than the one that was read may have a new feature gate, so there only
/// those are refused that are nearly written as another.
pub fn check_option(
    kind: OptionKind,
    name: &str,
    version: Option<Version>,
) -> Result<(), UnknownOption> {
    let having: Vec<_> = MINORS
        .iter()
        .map(|it| it.number)
        .filter(|minor| kind.names(*minor).contains(name))
        .collect();
    let newest = MINORS.last().map(|it| Version::new(it.number, 0));
    let Some(Version { minor, patch }) = version.or(newest) else { return Ok(()) };
    let read = versions("feature gates").find(|it| it.0.minor == minor);
    let is_fine = having.contains(&minor) || version.is_none() && !having.is_empty();
    let Some((read, _)) = read.filter(|_| !is_fine) else { return Ok(()) };
    let hint = match having.as_slice() {
        [first, ..] if minor < *first => format!(": it comes with 1.{first}"),
        [.., last] => format!(": 1.{last} is the last that has it"),
        [] => match nearest(name, &kind.names(minor)) {
            Some(other) => format!(": did you mean {other}?"),
            None if kind == OptionKind::FeatureGate && read.patch < patch => return Ok(()),
            None => String::new(),
        },
    };
    Err(UnknownOption { kind, name: name.to_owned(), minor, hint })
}

/// Refuses a value that a feature gate cannot have any more in this version.
///
/// # Errors
/// It is locked to the other one.
pub fn check_gate_value(gate: &str, value: bool, version: Version) -> Result<(), LockedGate> {
    let other = format!("{gate}={}", !value);
    let mut locked = versions("locked feature gates").filter(|it| it.0.minor <= version.minor);
    // One that is gone is refused for that.
    let is_there = OptionKind::FeatureGate.names(version.minor).contains(gate);
    if is_there && locked.any(|(_, gates)| gates.contains(&other.as_str())) {
        return Err(LockedGate { gate: gate.to_owned(), value: !value, minor: version.minor });
    }
    Ok(())
}

/// The one that was most likely meant.
fn nearest<'a>(name: &str, names: &BTreeSet<&'a str>) -> Option<&'a str> {
    let lower = name.to_ascii_lowercase();
    let all = names.iter().map(|it| (distance(&lower, &it.to_ascii_lowercase()), *it));
    all.min().filter(|(distance, _)| *distance <= name.len() / 6).map(|(_, it)| it)
}

/// How many letters have to be put in, left out or replaced.
fn distance(one: &str, other: &str) -> usize {
    let mut row: Vec<_> = (0..=other.len()).collect();
    for (above, a) in (1..).zip(one.bytes()) {
        let mut diagonal = replace(&mut row[0], above);
        for (at, b) in other.bytes().enumerate() {
            let replaced = diagonal + usize::from(a != b);
            let least = replaced.min(row[at] + 1).min(row[at + 1] + 1);
            diagonal = replace(&mut row[at + 1], least);
        }
    }
    row[other.len()]
}

#[cfg(test)]
mod tests {
    use super::OptionKind::{AdmissionPlugin, FeatureGate, Flag};
    use super::*;

    fn check(kind: OptionKind, name: &str, version: &str, expected: &str) {
        let found = check_option(kind, name, version.parse().ok()).err();
        let found = found.map(|it| it.to_string()).unwrap_or_default();
        assert_eq!(found, expected, "{name} {version}");
    }

    #[test]
    fn refuses_unknown_flag() {
        let server = Flag(Component::ApiServer);
        check(server, "max-requests-inflight", "1.34.0", "");
        check(server, "v", "1.37.9", "");
        check(server, "kubelet-port", "1.34.4", "");
        let meant = "kube-apiserver 1.35 has no flag --max-request-inflight: did you mean max-requests-inflight?";
        check(server, "max-request-inflight", "1.35.0", meant);
        let none = "kube-scheduler 1.34 has no flag --max-requests-inflight";
        check(Flag(Component::Scheduler), "max-requests-inflight", "1.34.9", none);
        let later = "kube-scheduler 1.34 has no flag --tls-curve-preferences: it comes with 1.36";
        check(Flag(Component::Scheduler), "tls-curve-preferences", "1.34.9", later);
        check(Flag(Component::Scheduler), "tls-curve-preferences", "1.37.0", "");
    }

    #[test]
    fn refuses_unknown_feature_gate() {
        check(FeatureGate, "SidecarContainers", "1.36.0", "");
        let gone =
            "Kubernetes 1.37 has no feature gate SidecarContainers: 1.36 is the last that has it";
        check(FeatureGate, "SidecarContainers", "1.37.0", gone);
        let meant =
            "Kubernetes 1.36 has no feature gate sidecarContainer: did you mean SidecarContainers?";
        check(FeatureGate, "sidecarContainer", "1.36.99", meant);
        check(
            FeatureGate,
            "NoSuchThing",
            "1.34.4",
            "Kubernetes 1.34 has no feature gate NoSuchThing",
        );
        // It may have come with a patch.
        check(FeatureGate, "NoSuchThing", "1.34.99", "");
    }

    #[test]
    fn refuses_value_of_locked_feature_gate() {
        let check = |gate: &str, value, version: &str, expected: &str| {
            let found = check_gate_value(gate, value, version.parse().unwrap()).err();
            let found = found.map(|it| it.to_string()).unwrap_or_default();
            assert_eq!(found, expected, "{gate}={value} {version}");
        };
        check("KubeletTracing", true, "1.34.0", "");
        let on = "in Kubernetes 1.34 the feature gate KubeletTracing is always true: leave it out";
        check("KubeletTracing", false, "1.34.0", on);
        check("GitRepoVolumeDriver", true, "1.35.9", "");
        let off =
            "in Kubernetes 1.37 the feature gate GitRepoVolumeDriver is always false: leave it out";
        check("GitRepoVolumeDriver", true, "1.37.0", off);
        check("GitRepoVolumeDriver", false, "1.37.0", "");
        // It went with 1.35.
        check("ComponentSLIs", false, "1.35.0", "");
    }

    #[test]
    fn refuses_unknown_admission_plugin() {
        check(AdmissionPlugin, "PodNodeSelector", "1.34.99", "");
        let none = "Kubernetes 1.34 has no admission plugin PodSecurityPolicy";
        check(AdmissionPlugin, "PodSecurityPolicy", "1.34.99", none);
        let gone =
            "Kubernetes 1.37 has no admission plugin JobValidation: 1.36 is the last that has it";
        check(AdmissionPlugin, "JobValidation", "1.37.0", gone);
    }

    #[test]
    fn accepts_what_any_minor_has_without_version() {
        for name in ["SidecarContainers", "WatchListCompression"] {
            check(FeatureGate, name, "", "");
        }
        let newest = MINORS.last().unwrap().number;
        let none = format!("Kubernetes 1.{newest} has no feature gate NoSuchThing");
        check(FeatureGate, "NoSuchThing", "", &none);
        // Which minors there are is defined elsewhere.
        check(FeatureGate, "NoSuchThing", "1.33.0", "");
    }

    #[test]
    fn lists_options_once() {
        for minor in MINORS {
            assert!(versions("feature gates").any(|it| it.0.minor == minor.number), "{minor:?}");
        }
        for section in
            ["all", "kube-scheduler", "feature gates", "locked feature gates", "admission plugins"]
        {
            let mut seen = BTreeSet::new();
            for word in versions(section).flat_map(|it| it.1) {
                let is_new = match word.strip_prefix('-') {
                    Some(gone) => seen.remove(gone),
                    None => seen.insert(word),
                };
                assert!(is_new, "{section}: {word}");
            }
        }
    }
}
