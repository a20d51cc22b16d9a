//! State upgrades. Each schema version has a state fixture, and the provider must read all of them.

use std::fs;

use harness::engine::Engine;
use harness::workspace::Workspace;
use serde_json::{Value, json};

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    reads_states_of_all_versions: terraform in test, tofu in ci;
    ignores_unknown_key_in_state: terraform in test, tofu in ci;
    refuses_later_state_version: terraform in test, tofu in ci;
    moves_from_other_registry: terraform in test, tofu in ci;
}

/// The configuration that all of `STATES` belong to.
const CONFIG: &str = include_str!("../../fixtures/state/probe_thing.tf");
const STATES: [&str; 2] = [
    include_str!("../../fixtures/state/probe_thing_v0.json"),
    include_str!("../../fixtures/state/probe_thing_v1.json"),
];

/// Writes a state file, the object that it describes, and the configuration.
fn restore(at: &Workspace, state: &str) {
    let state = state.replace("registry.terraform.io", at.engine.registry());
    fs::write(at.path("terraform.tfstate"), state).unwrap();
    at.put_object(&json!({ "name": "a", "note": "hello", "size": 3, "serial": 2 }));
    at.config(CONFIG);
}

/// Like `restore`, with the state of the current schema version after `change` has modified it.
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
    // A refresh stores the upgraded state in the current schema version.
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

/// Moves a resource whose state names the provider in the other engine's registry.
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
    // The engine also requires the provider that the state names.
    at.run(&["init"]).succeeds();
    at.apply().prints("0 added, 0 changed, 0 destroyed");
    at.plan_is_empty();
    assert!(at.state()["resources"][0]["provider"].to_string().contains(at.engine.registry()));
}
