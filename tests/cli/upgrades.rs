//! States that were written by other versions: each version leaves a fixture, and all must be read.

use std::fs;

use harness::engine::Engine;
use harness::workspace::Workspace;
use serde_json::{Value, json};

use crate::support::engines::for_each_engine;

for_each_engine![
    reads_states_of_all_versions,
    ignores_unknown_key_in_state,
    refuses_later_state_version,
    moves_from_other_registry,
];

/// A configuration, and the states of all versions that were stored for it.
const CONFIG: &str = include_str!("../fixtures/state/probe_thing.tf");
const STATES: [&str; 2] = [
    include_str!("../fixtures/state/probe_thing_v0.json"),
    include_str!("../fixtures/state/probe_thing_v1.json"),
];

/// Puts a stored state in place, with the object that it is about.
fn restore(at: &Workspace, state: &str) {
    let state = state.replace("registry.terraform.io", at.engine.registry());
    fs::write(at.path("terraform.tfstate"), state).unwrap();
    at.put_object(&json!({ "name": "a", "note": "hello", "size": 3, "serial": 2 }));
    at.config(CONFIG);
}

/// The state of the present version, changed.
fn restore_with(at: &Workspace, change: impl FnOnce(&mut Value)) {
    let mut state = serde_json::from_str(STATES[1]).unwrap();
    change(&mut state);
    restore(at, &state.to_string());
}

fn reads_states_of_all_versions(at: &Workspace) {
    for state in STATES {
        restore(at, state);
        at.plan_is_empty();
    }
    // What is read is stored in the present form.
    restore(at, STATES[0]);
    at.run(&["apply", "-auto-approve", "-refresh-only"]).succeeds();
    let stored = at.stored("a").unwrap();
    assert_eq!(stored["schema_version"], 1);
    assert_eq!(stored["attributes"]["name"], "a");
    assert_eq!(stored["attributes"]["size"], 3);
    assert_eq!(stored["attributes"].get("title"), None);
}

fn ignores_unknown_key_in_state(at: &Workspace) {
    restore_with(at, |state| {
        let attributes = &mut state["resources"][0]["instances"][0]["attributes"];
        attributes["gone"] = "x".into();
        attributes["settings"]["gone"] = json!({ "deep": 1 });
        attributes["members"]["x"]["gone"] = true.into();
        attributes.as_object_mut().unwrap().remove("ratio");
    });
    at.config(&CONFIG.replace("ratio", "# ratio"));
    at.plan_is_empty();
}

fn refuses_later_state_version(at: &Workspace) {
    restore_with(at, |state| state["resources"][0]["instances"][0]["schema_version"] = 2.into());
    at.plan_fails().prints("newer");
}

/// The provider came from another registry, which either engine takes that of the other one for.
fn moves_from_other_registry(at: &Workspace) {
    let others = match at.engine {
        Engine::Terraform => Engine::Tofu.registry(),
        Engine::Tofu => Engine::Terraform.registry(),
    };
    restore(at, STATES[1]);
    let state = fs::read_to_string(at.path("terraform.tfstate")).unwrap();
    fs::write(at.path("terraform.tfstate"), state.replace(at.engine.registry(), others)).unwrap();
    let moved = "moved {\n  from = probe_thing.a\n  to = probe_thing.b\n}\n";
    at.config(&format!("{}{moved}", CONFIG.replace("\"a\" {", "\"b\" {")));
    // An engine also wants the provider that the state names.
    at.run(&["init"]).succeeds();
    at.apply().prints("0 added, 0 changed, 0 destroyed");
    at.plan_is_empty();
    assert!(at.state()["resources"][0]["provider"].to_string().contains(at.engine.registry()));
}
