//! Imports of existing objects.

use std::fs;

use harness::workspace::{Workspace, thing};
use serde_json::{Value, json};

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    imports_by_command: terraform in test, tofu in ci;
    imports_by_block: terraform in test, tofu in ci;
    imports_by_identity: terraform in test, tofu in ci;
    generates_matching_configuration: terraform in test, tofu in ci;
    refuses_import_of_missing_object: terraform in test, tofu in ci;
}

/// Creates an object, deletes the state file, and returns the object's configuration.
fn existing(at: &Workspace) -> String {
    let config = thing(
        "a",
        r#"
        note     = "hello"
        size     = 3
        ratio    = 0.1
        tags     = { x = "y" }
        settings = { depth = 1 }
        members  = { x = { address = "10.0.0.1", host = {} } }
        rules    = [{ match = "x" }]
        groups   = [{ title = "t", roles = ["r"] }]
        anything = { a = [1, "two"] }
        "#,
    );
    at.config(&config);
    at.apply();
    fs::remove_file(at.path("terraform.tfstate")).unwrap();
    config
}

/// Asserts that the import did not modify the object and that the plan is empty.
fn is_imported(at: &Workspace) {
    at.plan_is_empty();
    assert_eq!(at.events(), ["create a"]);
    let stored = at.stored("a").unwrap();
    assert_eq!(stored["attributes"]["id"], "thing-a");
    assert_eq!(stored["attributes"]["members"]["x"]["endpoint"], "10.0.0.1:2380");
    let identity = if at.engine.knows_identity() { json!("a") } else { Value::Null };
    assert_eq!(stored["identity"]["name"], identity);
}

fn imports_by_command(at: &Workspace) {
    existing(at);
    at.run(&["import", "probe_thing.a", "a"]).succeeds().prints("Import successful!");
    is_imported(at);
}

fn imports_by_block(at: &Workspace) {
    let config = existing(at);
    at.config(&format!("import {{\n  to = probe_thing.a\n  id = \"a\"\n}}\n{config}"));
    at.apply().prints("1 imported, 0 added, 0 changed, 0 destroyed");
    is_imported(at);
}

fn imports_by_identity(at: &Workspace) {
    if !at.engine.knows_identity() {
        let reason = format!("{:?} before 1.12 does not support resource identity", at.engine);
        return harness::skipped::record(&reason);
    }
    let config = existing(at);
    at.config(&format!(
        "import {{\n  to = probe_thing.a\n  identity = {{ name = \"a\" }}\n}}\n{config}"
    ));
    at.apply().prints("1 imported, 0 added, 0 changed, 0 destroyed");
    is_imported(at);
}

fn generates_matching_configuration(at: &Workspace) {
    existing(at);
    at.config("import {\n  to = probe_thing.a\n  id = \"a\"\n}\n");
    at.run(&["plan", "-generate-config-out=generated.tf"])
        .succeeds()
        .prints("1 to import, 0 to add, 0 to change, 0 to destroy");
    at.apply().prints("1 imported, 0 added, 0 changed, 0 destroyed");
    is_imported(at);
}

fn refuses_import_of_missing_object(at: &Workspace) {
    at.thing("");
    at.run(&["import", "probe_thing.a", "a"])
        .fails()
        .prints("Error: The thing does not exist")
        .prints("There is no a.json in");
    assert!(!at.path("terraform.tfstate").exists() || at.stored("a").is_none());
}
