//! Hosts on which an apply that was stopped has begun something, and which the state does not name: the edit that wanted them
//! may have been taken back since.

use std::collections::BTreeMap;

use planner::name::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use tfplugin::model::{Model, configured};

use super::host_key_pins::Locations;
use crate::actions::{SeenHost, former_key, is_former};

/// Their parts of the object, by key, as the records of hosts have them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Begun(Map<String, Json>);

impl Begun {
    /// The parts, for a run or an observation.
    pub(super) fn parts<Part: Model>(&self) -> BTreeMap<String, Part> {
        let part = |(key, it): (&String, &Json)| Some((key.clone(), configured(it).ok()?));
        self.0.iter().filter_map(part).collect()
    }

    /// Takes those that were checked out of `observations`. What an apply would clean there, in sentences.
    pub(super) fn drift<HostObservation: SeenHost>(
        &mut self,
        observations: &mut BTreeMap<String, HostObservation>,
    ) -> Vec<String> {
        let former: BTreeMap<_, _> = observations.extract_if(.., |key, _| is_former(key)).collect();
        // The same machine by another way is no second host.
        let is_left = |it: &HostObservation| {
            it.is_ours() && !observations.values().any(|other| other.machine() == it.machine())
        };
        self.0.retain(|key, _| fleet_key(key).and_then(|it| former.get(&it)).is_none_or(is_left));
        let seen =
            self.0.keys().filter(|key| fleet_key(key).is_some_and(|it| former.contains_key(&it)));
        seen.map(|key| format!("{key}: an apply that was stopped has left it half set up"))
            .collect()
    }

    /// What is left after a run over the hosts at these `locations`. `states` are the parts of the present state and, where the run
    /// was stopped, those that were planned.
    pub(super) fn after<HostObservation: SeenHost>(
        &mut self,
        states: &[Json],
        locations: &Locations,
        observations: &BTreeMap<String, HostObservation>,
    ) {
        let is_in_state = |key: &str, part: &Json| {
            states.first().and_then(|it| it.get(key)).is_some_and(|it| it["host"] == part["host"])
        };
        let planned = states.get(1).and_then(Json::as_object);
        self.0.retain(|key, part| {
            let Some(former) = fleet_key(key) else { return false };
            let is_left = match observations.get(&former) {
                Some(observation) => observation.is_ours(),
                // One that does not answer to the end of a whole run is left behind.
                None => planned.is_some() || !locations.contains_key(&former),
            };
            is_left && !is_in_state(key, part)
        });
        for (key, part) in planned.into_iter().flatten() {
            if observations.get(key).is_some_and(SeenHost::is_ours) && !is_in_state(key, part) {
                self.0.insert(key.clone(), part.clone());
            }
        }
    }
}

/// What a host that is not wanted is called in the fleet.
fn fleet_key(key: &str) -> Option<String> {
    key.parse::<Name>().ok().map(|it| former_key(&it))
}

#[cfg(test)]
mod tests {
    use planner::host::MachineId;
    use serde_json::json;

    use super::*;

    struct HostObservation(bool, MachineId);

    impl SeenHost for HostObservation {
        fn is_ours(&self) -> bool {
            self.0
        }

        fn machine(&self) -> &MachineId {
            &self.1
        }
    }

    /// `+a`: something is there.
    fn observations(text: &str) -> BTreeMap<String, HostObservation> {
        let observe = |it: &str| {
            let (sign, key) = it.split_at(1);
            let machine = key.trim_start_matches("former/").to_owned();
            (key.to_owned(), HostObservation(sign == "+", MachineId(machine)))
        };
        text.split_whitespace().map(observe).collect()
    }

    fn parts(keys: &str) -> Json {
        let part = |it: &str| (it.to_owned(), json!({"host": {"address": it}}));
        Json::Object(keys.split_whitespace().map(part).collect())
    }

    fn locations(observations: &BTreeMap<String, HostObservation>) -> Locations {
        observations.keys().map(|it| (it.clone(), String::new())).collect()
    }

    #[test]
    fn remembers_hosts_of_stopped_runs() {
        let mut begun = Begun::default();
        let check = |begun: &mut Begun, seen: &str, states: &[&str], expected: &str| {
            let observations = observations(seen);
            let states: Vec<_> = states.iter().map(|it| parts(it)).collect();
            begun.after(&states, &locations(&observations), &observations);
            assert_eq!(begun.0.keys().cloned().collect::<Vec<_>>().join(" "), expected, "{seen}");
        };
        // Nothing was done on c yet.
        check(&mut begun, "+a +b -c", &["a", "a b c"], "b");
        // Stopped before anything was seen.
        check(&mut begun, "", &["a", "a"], "b");
        assert_eq!(begun.drift(&mut observations("+a +former/b")).len(), 1);
        check(&mut begun, "+a +b", &["a b"], "");
        check(&mut begun, "+a +b", &["a", "a b"], "b");
        check(&mut begun, "+a -former/b", &["a"], "");
    }

    #[test]
    fn forgets_hosts_that_are_clean() {
        let mut begun = Begun(parts("b").as_object().unwrap().clone());
        let mut seen = observations("+a -former/b");
        assert_eq!(begun.drift(&mut seen), [""; 0]);
        assert_eq!((seen.len(), begun), (1, Begun::default()));
    }

    #[test]
    fn forgets_hosts_that_never_answer() {
        let mut begun = Begun(parts("b").as_object().unwrap().clone());
        assert_eq!(begun.drift(&mut observations("+a")), [""; 0]);
        let locations = Locations::from([("former/b".to_owned(), String::new())]);
        begun.after(&[parts("a")], &locations, &observations("+a"));
        assert_eq!(begun, Begun::default());
    }
}
