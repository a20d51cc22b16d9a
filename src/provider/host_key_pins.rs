//! SSH host keys that were pinned on first use, for hosts without a configured `host_key`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::host_model::HostModel;
use crate::engine::FleetKey;

/// Pinned host keys, indexed by SSH address and port. They are not indexed by the host's key in the configuration, because the user may
/// point that key to another machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct HostKeyPins(BTreeMap<String, String>);

/// The SSH address and port of each host, indexed by its key in the fleet.
pub(crate) type Locations = BTreeMap<FleetKey, String>;

/// Returns the SSH address and port under which the host's key is pinned.
pub(crate) fn location_of(host: &HostModel) -> String {
    let address = host.address.or_default();
    host.port.known().map_or(address.clone(), |port| format!("{address} {port}"))
}

impl HostKeyPins {
    /// Returns the key that is pinned for the host's address and port.
    pub(crate) fn of(&self, host: &HostModel) -> Option<&str> {
        self.0.get(&location_of(host)).map(String::as_str)
    }

    /// Returns the key that is pinned for the previous address and port of `host`, given its `earlier` entries. Returns `None` if the
    /// host has not moved, or if `host_key` names its key.
    pub(crate) fn previous<'a>(
        &self,
        host: &HostModel,
        earlier: impl Iterator<Item = &'a HostModel>,
    ) -> Option<&str> {
        let mut moved = earlier.filter(|it| location_of(it) != location_of(host));
        moved.find_map(|it| self.of(it)).filter(|_| host.host_key.is_null())
    }

    /// Pins the keys that the hosts presented during a run, replacing earlier pins. Both maps are indexed by the hosts' keys in the
    /// fleet.
    pub(crate) fn take(&mut self, locations: &Locations, shown: &BTreeMap<FleetKey, String>) {
        let shown = shown.iter().filter_map(|(key, it)| Some((locations.get(key)?, it)));
        self.0.extend(shown.map(|(location, it)| (location.clone(), it.clone())));
    }

    /// Pins the key that a host presented during a refresh, unless a key is already pinned. An imported resource gets its pins this way.
    pub(crate) fn trust_on_first_use(
        &mut self,
        locations: &Locations,
        key: &FleetKey,
        shown: Option<&str>,
    ) {
        if let (Some(shown), Some(location)) = (shown, locations.get(key)) {
            self.0.entry(location.clone()).or_insert_with(|| shown.to_owned());
        }
    }

    /// Returns a copy without the pins at these locations.
    pub(crate) fn without(&self, locations: &BTreeSet<String>) -> Self {
        let mut pins = self.clone();
        pins.0.retain(|it, _| !locations.contains(it));
        pins
    }

    /// Removes the pins of all hosts except `hosts`.
    pub(crate) fn retain<'a>(&mut self, hosts: impl Iterator<Item = &'a HostModel>) {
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
        let locations = Locations::from([("a".into(), location_of(&host("192.0.2.1", None)))]);
        let mut host_key_pins = HostKeyPins::default();
        host_key_pins.trust_on_first_use(&locations, &"a".into(), Some("first"));
        host_key_pins.trust_on_first_use(&locations, &"a".into(), Some("second"));
        host_key_pins.trust_on_first_use(&locations, &"b".into(), Some("of nobody"));
        assert_eq!(host_key_pins.of(&host("192.0.2.1", None)), Some("first"));
        // The configuration now points the key `a` to another machine.
        assert_eq!(host_key_pins.of(&host("192.0.2.2", None)), None);
        assert_eq!(host_key_pins.of(&host("192.0.2.1", Some(2222))), None);
        host_key_pins.take(&locations, &BTreeMap::from([("a".into(), "third".to_owned())]));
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
