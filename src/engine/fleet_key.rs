//! The key of a host in a fleet, which tells a configured host from one that is being removed.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

use planner::name::Name;

/// The prefix in the spelling of a former host's key. It cannot occur in the name of a host.
const FORMER_PREFIX: &str = "former/";

/// A *current* host is in the configuration, and its key is spelled like its name. A *former* host had that name before, and still has to
/// be cleaned up. Both can be in one fleet. Code that is only for current hosts takes a [`Name`], which it gets from [`current_hosts`] or
/// [`FleetKey::as_current`].
///
/// Keys are compared and sorted by their spelling, which is also what the private state and the certificate planner hold.
#[derive(Clone)]
pub struct FleetKey {
    spelling: String,
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Current(Name),
    Former(Name),
    /// A machine that is no member or node, and whose label is no valid [`Name`], such as an IPv6 address.
    Labelled,
}

impl FleetKey {
    /// Returns the key of the configured host of the member or node `name`.
    pub fn current(name: &Name) -> Self {
        Self { spelling: name.to_string(), kind: Kind::Current(name.clone()) }
    }

    /// Returns the key of the previous host of the member or node `name`.
    pub fn former(name: &Name) -> Self {
        Self { spelling: format!("{FORMER_PREFIX}{name}"), kind: Kind::Former(name.clone()) }
    }

    /// Returns the name of a current host, or `None` for any other.
    pub fn as_current(&self) -> Option<&Name> {
        match &self.kind {
            Kind::Current(name) => Some(name),
            Kind::Former(_) | Kind::Labelled => None,
        }
    }

    /// Returns the name of a current or former host.
    pub fn name(&self) -> Option<&Name> {
        match &self.kind {
            Kind::Current(name) | Kind::Former(name) => Some(name),
            Kind::Labelled => None,
        }
    }

    /// Returns true if the host is no longer configured.
    pub fn is_former(&self) -> bool {
        matches!(self.kind, Kind::Former(_))
    }

    /// Returns the spelling under which the key is stored and logged.
    pub fn as_str(&self) -> &str {
        &self.spelling
    }

    /// Returns the words for the host in a message.
    pub fn in_words(&self) -> String {
        match &self.kind {
            Kind::Former(name) => format!("the previous host of {name}"),
            Kind::Current(_) | Kind::Labelled => self.spelling.clone(),
        }
    }
}

/// Lists the entries of the current hosts with their names.
pub fn current_hosts<T>(
    hosts: &BTreeMap<FleetKey, T>,
) -> impl Iterator<Item = (&Name, &T)> + Clone {
    hosts.iter().filter_map(|(key, value)| Some((key.as_current()?, value)))
}

/// Indexes a map by the spelling of its keys, for the private state, a planner or an attribute.
pub fn by_spelling<T>(hosts: impl IntoIterator<Item = (FleetKey, T)>) -> BTreeMap<String, T> {
    hosts.into_iter().map(|(key, value)| (key.spelling, value)).collect()
}

impl From<&str> for FleetKey {
    /// Reads the spelling of a key.
    fn from(spelling: &str) -> Self {
        let kind = match spelling.strip_prefix(FORMER_PREFIX) {
            Some(name) => name.parse().map(Kind::Former),
            None => spelling.parse().map(Kind::Current),
        };
        Self { spelling: spelling.to_owned(), kind: kind.unwrap_or(Kind::Labelled) }
    }
}

impl From<&String> for FleetKey {
    fn from(spelling: &String) -> Self {
        spelling.as_str().into()
    }
}

impl From<&Self> for FleetKey {
    fn from(key: &Self) -> Self {
        key.clone()
    }
}

impl PartialEq for FleetKey {
    fn eq(&self, other: &Self) -> bool {
        self.spelling == other.spelling
    }
}

impl Eq for FleetKey {}

impl PartialOrd for FleetKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for FleetKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.spelling.cmp(&other.spelling)
    }
}

impl Borrow<str> for FleetKey {
    fn borrow(&self) -> &str {
        &self.spelling
    }
}

impl Borrow<String> for FleetKey {
    fn borrow(&self) -> &String {
        &self.spelling
    }
}

impl fmt::Display for FleetKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.spelling.fmt(f)
    }
}

impl fmt::Debug for FleetKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.spelling, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_spelling_and_order() {
        let stored = ["a", "fd00::1", "former/a", "former/z", "g"];
        let hosts: BTreeMap<FleetKey, usize> =
            stored.map(FleetKey::from).into_iter().zip(0..).collect();
        assert_eq!(hosts.keys().map(FleetKey::as_str).collect::<Vec<_>>(), stored);
        assert_eq!(hosts["a"], 0);
        assert_eq!(hosts[&FleetKey::former(&"a".parse().unwrap())], 2);
        let current: Vec<_> = current_hosts(&hosts).map(|(name, _)| name.as_str()).collect();
        assert_eq!(current, ["a", "g"]);
        let former: Vec<_> =
            hosts.keys().filter(|key| key.is_former()).map(FleetKey::in_words).collect();
        assert_eq!(former, ["the previous host of a", "the previous host of z"]);
    }
}
