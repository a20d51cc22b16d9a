//! The lifecycle of a resource without faults: create, update, replace and destroy.

use std::fs;

use harness::workspace::Workspace;
use serde_json::json;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    creates_updates_and_destroys: terraform in test, tofu in ci;
    plans_defaults: terraform in test, tofu in soak;
    replaces_for_other_name: terraform in test, tofu in soak;
    creates_before_destroy: terraform in test, tofu in soak;
    replaces_on_taint_and_flag: terraform in test, tofu in soak;
    recreates_deleted_object: terraform in test, tofu in soak;
    reads_data_source: terraform in test, tofu in soak;
}

fn creates_updates_and_destroys(at: &Workspace) {
    at.thing("note = \"hello\"");
    at.apply_until_clean().prints("1 added, 0 changed, 0 destroyed");
    let object = at.object("a").unwrap();
    assert_eq!((&object["note"], &object["size"]), (&json!("hello"), &json!(1)));

    at.thing("note = \"hello again\"\nsize = 3");
    at.apply_until_clean()
        .prints("0 added, 1 changed, 0 destroyed")
        .prints("Planned steps for probe_thing \"a\"")
        .prints("1. restart the thing, one host at a time: `size` changed");
    let object = at.object("a").unwrap();
    assert_eq!((&object["note"], &object["size"]), (&json!("hello again"), &json!(3)));
    let stored = at.attributes();
    assert_eq!(stored["id"], "thing-a");
    assert_eq!(stored["serial"], 2);
    assert_eq!(stored["fingerprint"], "a:11:3");

    at.destroy().prints("1 destroyed");
    assert_eq!(at.object("a"), None);
    assert_eq!(at.state()["resources"], json!([]));
    assert_eq!(at.events(), ["create a", "update a", "delete a"]);
}

fn plans_defaults(at: &Workspace) {
    at.thing(
        r#"
        settings = {}
        members  = { x = { address = "10.0.0.1", host = {} } }
        "#,
    );
    let plan = at.plan();
    let plan_text = &plan.run;
    for line in ["+ kind = \"small\"", "+ size = 1", "+ protected = false", "+ drift = []"] {
        assert!(plan_text.has(line), "{line} is not shown:\n{}", plan_text.text);
    }
    let after = &plan.change("a")["after"];
    assert_eq!(after["settings"], json!({ "mode": "slow", "depth": null }));
    let member =
        json!({ "address": "10.0.0.1", "port": 2380, "host": { "user": "root", "key": null } });
    assert_eq!(after["members"]["x"], member);
    let unknown = &plan.change("a")["after_unknown"];
    for path in ["/id", "/fingerprint", "/serial", "/settings/effective", "/members/x/endpoint"] {
        assert_eq!(unknown.pointer(path), Some(&json!(true)), "{path}");
    }
}

fn replaces_for_other_name(at: &Workspace) {
    at.thing("");
    at.apply();
    at.config("resource \"probe_thing\" \"a\" {\n  name = \"b\"\n}");
    let plan = at.plan();
    assert_eq!(plan.actions("a"), "delete, create");
    assert_eq!(plan.change("a")["replace_paths"], json!([["name"]]));
    plan.run.prints("name = \"a\" -> \"b\" # forces replacement");
    at.apply_until_clean();
    assert_eq!(at.events(), ["create a", "delete a", "create b"]);
    assert_eq!(at.attributes()["id"], "thing-b");
}

fn creates_before_destroy(at: &Workspace) {
    let with = |name: &str| {
        at.config(&format!(
            r#"
            resource "probe_thing" "a" {{
              name = "{name}"
              lifecycle {{ create_before_destroy = true }}
            }}
            "#
        ));
    };
    with("a");
    at.apply();
    with("b");
    at.apply_until_clean();
    assert_eq!(at.events(), ["create a", "create b", "delete a"]);
}

fn replaces_on_taint_and_flag(at: &Workspace) {
    at.thing("");
    at.apply();
    at.run(&["taint", "probe_thing.a"]).succeeds();
    at.apply().prints("1 added, 0 changed, 1 destroyed");
    at.run(&["apply", "-auto-approve", "-replace=probe_thing.a"])
        .succeeds()
        .prints("1 added, 0 changed, 1 destroyed");
    assert_eq!(at.events(), ["create a", "delete a", "create a", "delete a", "create a"]);
    at.plan_is_empty();
}

fn recreates_deleted_object(at: &Workspace) {
    at.thing("");
    at.apply();
    fs::remove_file(at.object_path("a")).unwrap();
    assert_eq!(at.plan().actions("a"), "create");
    at.apply_until_clean();
    assert!(at.object("a").is_some());
}

fn reads_data_source(at: &Workspace) {
    at.put_object(&json!({ "name": "web-1", "size": 1, "serial": 1 }));
    at.put_object(&json!({ "name": "web-2", "size": 1, "serial": 1 }));
    at.put_object(&json!({ "name": "db-1", "size": 1, "serial": 1 }));
    at.config(
        r#"
        data "probe_things" "all" {}
        data "probe_things" "web" { prefix = "web-" }
        output "all" { value = data.probe_things.all.names }
        output "web" { value = data.probe_things.web.names }
        "#,
    );
    at.apply_until_clean();
    let outputs = &at.state()["outputs"];
    assert_eq!(outputs["all"]["value"], json!(["db-1", "web-1", "web-2"]));
    assert_eq!(outputs["web"]["value"], json!(["web-1", "web-2"]));
}
