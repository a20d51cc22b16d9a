//! The flags, feature gates and admission plugins of each Kubernetes minor version. A component does not start with an unknown one.

use std::collections::BTreeSet;
use std::fmt;

use super::extra_args::Component;
use super::version::{MINORS, Version};

/// The option names, extracted from the Kubernetes binaries and their sources.
const TABLE: &str = include_str!("known_options.txt");

/// The kind of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionKind {
    /// A flag of this component, without leading dashes.
    Flag(Component),
    FeatureGate,
    AdmissionPlugin,
}

/// An option that does not exist in the Kubernetes version, so that a component would not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} 1.{minor} has no {kind}{name}{hint}", .kind.program())]
pub struct UnknownOption {
    kind: OptionKind,
    name: String,
    minor: u16,
    hint: String,
}

/// A locked feature gate that is set to the opposite value, so that a component would not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "in Kubernetes 1.{minor} the feature gate {gate} is always {value}: remove it from `feature_gates`"
)]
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

    /// Returns all options of this kind in a minor version.
    fn names(self, minor: u16) -> BTreeSet<&'static str> {
        self.sections().into_iter().flat_map(|it| names(it, minor)).collect()
    }
}

/// Returns the entries that a section of the table has for a minor version.
fn names(section: &str, minor: u16) -> BTreeSet<&'static str> {
    let mut names = BTreeSet::new();
    let versions = versions(section).filter(|(version, _)| version.minor <= minor);
    for word in versions.flat_map(|(_, words)| words) {
        match word.strip_prefix('-') {
            Some(gone) => drop(names.remove(gone)),
            None => drop(names.insert(word)),
        }
    }
    names
}

/// Returns the paths of the fields of a KubeletConfiguration in this minor version.
pub(crate) fn kubelet_fields(minor: u16) -> Vec<&'static str> {
    names("kubelet fields", minor).into_iter().collect()
}

/// Returns true if a feature gate is in its alpha stage in this minor version.
pub(crate) fn is_alpha_gate(gate: &str, minor: u16) -> bool {
    names("alpha feature gates", minor).contains(gate)
}

impl fmt::Display for OptionKind {
    /// Formats the words that precede an option's name in a message.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Flag(_) => "flag --",
            Self::FeatureGate => "feature gate ",
            Self::AdmissionPlugin => "admission plugin ",
        })
    }
}

/// Returns the entries of a section of the table, grouped by version.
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

/// Checks that an option exists in this version, or in any supported version if `version` is `None`.
///
/// A patch release newer than the table may have a new feature gate. For such a release, an unknown gate is refused only if it looks
/// like a misspelling.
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
        [first, ..] if minor < *first => format!(": it was added in 1.{first}"),
        [.., last] => format!(": it was removed after 1.{last}"),
        [] => match nearest(name, &kind.names(minor)) {
            Some(other) => format!(": did you mean {other}?"),
            None if kind == OptionKind::FeatureGate && read.patch < patch => return Ok(()),
            None => String::new(),
        },
    };
    Err(UnknownOption { kind, name: name.to_owned(), minor, hint })
}

/// Checks that a feature gate is not locked to the opposite value in this version.
pub fn check_gate_value(gate: &str, value: bool, version: Version) -> Result<(), LockedGate> {
    let other = format!("{gate}={}", !value);
    let mut locked = versions("locked feature gates").filter(|it| it.0.minor <= version.minor);
    // `check_option` already refuses a gate that was removed.
    let is_there = OptionKind::FeatureGate.names(version.minor).contains(gate);
    if is_there && locked.any(|(_, gates)| gates.contains(&other.as_str())) {
        return Err(LockedGate { gate: gate.to_owned(), value: !value, minor: version.minor });
    }
    Ok(())
}

/// Returns the name that is most similar to a misspelled one, if any is close enough.
fn nearest<'a>(name: &str, names: &BTreeSet<&'a str>) -> Option<&'a str> {
    let lower = name.to_ascii_lowercase();
    let all = names.iter().map(|it| (strsim::levenshtein(&lower, &it.to_ascii_lowercase()), *it));
    all.min().filter(|(distance, _)| *distance <= name.len() / 6).map(|(_, it)| it)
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
        let later = "kube-scheduler 1.34 has no flag --tls-curve-preferences: it was added in 1.36";
        check(Flag(Component::Scheduler), "tls-curve-preferences", "1.34.9", later);
        check(Flag(Component::Scheduler), "tls-curve-preferences", "1.37.0", "");
    }

    #[test]
    fn refuses_unknown_feature_gate() {
        check(FeatureGate, "SidecarContainers", "1.36.0", "");
        let gone =
            "Kubernetes 1.37 has no feature gate SidecarContainers: it was removed after 1.36";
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
        // A newer patch release may have added the gate.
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
        let on = "in Kubernetes 1.34 the feature gate KubeletTracing is always true: remove it from `feature_gates`";
        check("KubeletTracing", false, "1.34.0", on);
        check("GitRepoVolumeDriver", true, "1.35.9", "");
        let off = "in Kubernetes 1.37 the feature gate GitRepoVolumeDriver is always false: remove it from `feature_gates`";
        check("GitRepoVolumeDriver", true, "1.37.0", off);
        check("GitRepoVolumeDriver", false, "1.37.0", "");
        // The gate was removed in 1.35.
        check("ComponentSLIs", false, "1.35.0", "");
    }

    #[test]
    fn refuses_unknown_admission_plugin() {
        check(AdmissionPlugin, "PodNodeSelector", "1.34.99", "");
        let none = "Kubernetes 1.34 has no admission plugin PodSecurityPolicy";
        check(AdmissionPlugin, "PodSecurityPolicy", "1.34.99", none);
        let gone =
            "Kubernetes 1.37 has no admission plugin JobValidation: it was removed after 1.36";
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
        // Unsupported versions are refused by another check.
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
