//! The keys that hosts have shown, where none was given.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::host::HostModel;

/// Host keys by where the hosts are: a key is good for the server that answers there, not for whatever something of the same name
/// will run on later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct HostKeyPins(BTreeMap<String, String>);

/// Where hosts are, by their keys in the fleet.
pub(super) type Locations = BTreeMap<String, String>;

/// Where a host is.
pub(super) fn location_of(host: &HostModel) -> String {
    let address = host.address.or_default();
    host.port.known().map_or(address.clone(), |port| format!("{address} {port}"))
}

impl HostKeyPins {
    /// The key that the host at this place has shown.
    pub(super) fn of(&self, host: &HostModel) -> Option<&str> {
        self.0.get(&location_of(host)).map(String::as_str)
    }

    /// What the hosts of a run have shown, by their keys in the fleet.
    pub(super) fn take(&mut self, locations: &Locations, shown: &BTreeMap<String, String>) {
        let shown = shown.iter().filter_map(|(key, it)| Some((locations.get(key)?, it)));
        self.0.extend(shown.map(|(placement, it)| (placement.clone(), it.clone())));
    }

    /// What a host has shown in an observation: it is trusted where nothing is known yet, as an apply does. This is how an import
    /// comes to its keys.
    pub(super) fn trust_on_first_use(
        &mut self,
        locations: &Locations,
        key: &str,
        shown: Option<&str>,
    ) {
        if let (Some(shown), Some(placement)) = (shown, locations.get(key)) {
            self.0.entry(placement.clone()).or_insert_with(|| shown.to_owned());
        }
    }

    /// Forgets those of all other hosts.
    pub(super) fn retain<'a>(&mut self, hosts: impl Iterator<Item = &'a HostModel>) {
        let locations: BTreeSet<_> = hosts.map(location_of).collect();
        self.0.retain(|it, _| locations.contains(it));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(address: &str, port: Option<u16>) -> HostModel {
        HostModel { address: address.into(), port: port.into(), ..HostModel::default() }
    }

    #[test]
    fn keeps_key_by_address() {
        let locations = Locations::from([("a".to_owned(), location_of(&host("192.0.2.1", None)))]);
        let mut host_key_pins = HostKeyPins::default();
        host_key_pins.trust_on_first_use(&locations, "a", Some("first"));
        host_key_pins.trust_on_first_use(&locations, "a", Some("second"));
        host_key_pins.trust_on_first_use(&locations, "b", Some("of nobody"));
        assert_eq!(host_key_pins.of(&host("192.0.2.1", None)), Some("first"));
        // The map was edited: another machine has this name now.
        assert_eq!(host_key_pins.of(&host("192.0.2.2", None)), None);
        assert_eq!(host_key_pins.of(&host("192.0.2.1", Some(2222))), None);
        host_key_pins.take(&locations, &BTreeMap::from([("a".to_owned(), "third".to_owned())]));
        assert_eq!(host_key_pins.of(&host("192.0.2.1", None)), Some("third"));
        host_key_pins.retain([&host("192.0.2.2", None)].into_iter());
        assert_eq!(host_key_pins, HostKeyPins::default());
    }

    #[test]
    fn stores_keys_as_map() {
        let text = r#"{"192.0.2.1":"x"}"#;
        let host_key_pins: HostKeyPins = serde_json::from_str(text).unwrap();
        assert_eq!(host_key_pins.of(&host("192.0.2.1", None)), Some("x"));
        assert_eq!(serde_json::to_string(&host_key_pins).unwrap(), text);
    }
}
