//! Unknown values, which become known only when another resource is applied.

use harness::workspace::{Workspace, thing};
use serde_json::json;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    plans_dependent_objects: terraform in test, tofu in ci;
    accepts_unknown_elements: terraform in test, tofu in ci;
    accepts_unknown_objects: terraform in test, tofu in ci;
    accepts_unknown_provider_configuration: terraform in test, tofu in ci;
    keeps_state_while_provider_is_unknown: terraform in test, tofu in ci;
}

fn plans_dependent_objects(at: &Workspace) {
    let chain = |note: &str| {
        at.config(
            &(thing("a", &format!("note = \"{note}\""))
                + &thing("b", "note = probe_thing.a.fingerprint")
                + &thing("c", "note = probe_thing.b.fingerprint\nsize = probe_thing.a.serial + 1")),
        );
    };
    chain("x");
    let plan = at.plan();
    assert_eq!(plan.change("c")["after_unknown"]["note"], true);
    at.apply_until_clean();
    assert_eq!(at.stored("c").unwrap()["attributes"]["note"], "b:5:1");

    // In an update, known values become unknown in the plan and known again in the apply.
    chain("longer");
    let plan = at.plan();
    assert_eq!([plan.actions("a"), plan.actions("b"), plan.actions("c")], ["update"; 3]);
    at.apply_until_clean();
    assert_eq!(at.stored("c").unwrap()["attributes"]["size"], 3);
}

fn accepts_unknown_elements(at: &Workspace) {
    at.config(
        &(thing("a", "")
            + &thing(
                "b",
                r#"
                tags    = { known = "x", unknown = probe_thing.a.id }
                labels  = ["x", probe_thing.a.id]
                parts   = ["x", probe_thing.a.id]
                rules   = [{ match = "x" }, { match = probe_thing.a.id, weight = probe_thing.a.serial }]
                groups  = [{ title = "x" }, { title = probe_thing.a.id, roles = [probe_thing.a.id] }]
                members = { x = { address = probe_thing.a.id, host = { user = probe_thing.a.id } } }
                anything = { list = [probe_thing.a.id, 1] }
                "#,
            )),
    );
    let planned = at.plan().change("b");
    assert_eq!(planned["after"]["parts"], json!(["x", null]));
    assert_eq!(planned["after_unknown"]["parts"], json!([false, true]));
    at.apply_until_clean();
    let stored = at.stored("b").unwrap()["attributes"].clone();
    assert_eq!(stored["tags"]["unknown"], "thing-a");
    assert_eq!(stored["labels"], json!(["thing-a", "x"]));
    assert_eq!(stored["rules"][1], json!({ "match": "thing-a", "weight": 1 }));
    assert_eq!(stored["members"]["x"]["endpoint"], "thing-a:2380");
    assert_eq!(stored["members"]["x"]["host"]["user"], "thing-a");
}

fn accepts_unknown_objects(at: &Workspace) {
    at.config(
        &(thing("a", "")
            + r#"
            locals {
              is_first = probe_thing.a.serial == 1
              settings = local.is_first ? { mode = "fast", depth = 2 } : { mode = "slow", depth = 1 }
              members  = local.is_first ? tomap({ x = { address = "10.0.0.1" } }) : tomap({})
              rules    = local.is_first ? tolist([{ match = "x" }]) : tolist([])
              groups   = local.is_first ? toset([{ title = "x" }]) : toset([])
              tags     = local.is_first ? tomap({ x = "y" }) : tomap({})
              anything = local.is_first ? { deep = ["x"] } : { deep = ["y"] }
            }
            "#
            + &thing(
                "b",
                r"
                settings = local.settings
                members  = local.members
                rules    = local.rules
                groups   = local.groups
                tags     = local.tags
                anything = local.anything
                ",
            )),
    );
    let unknown = at.plan().change("b")["after_unknown"].clone();
    for name in ["settings", "members", "rules", "groups", "tags"] {
        assert_eq!(unknown[name], true, "{name}: {unknown}");
    }
    at.apply_until_clean();
    let stored = at.stored("b").unwrap()["attributes"].clone();
    let settings = json!({ "mode": "fast", "depth": 2, "effective": "fast/2" });
    assert_eq!(stored["settings"], settings);
    assert_eq!(stored["members"]["x"]["endpoint"], "10.0.0.1:2380");
    assert_eq!(stored["groups"][0]["title"], "x");
}

/// Configures thing `a`, and thing `b` with a provider whose directory is named after the ID of `a`.
fn a_directory_named_after_a_thing(at: &Workspace, name: &str) {
    at.config(&format!(
        r#"
            resource "probe_thing" "a" {{
              name = "{name}"
            }}
            provider "probe" {{
              alias     = "second"
              directory = "${{path.module}}/${{probe_thing.a.id}}"
            }}
            resource "probe_thing" "b" {{
              provider = probe.second
              name     = "b"
            }}
            "#
    ));
}

fn accepts_unknown_provider_configuration(at: &Workspace) {
    a_directory_named_after_a_thing(at, "a");
    at.apply_until_clean();
    assert!(at.path("thing-a/b.json").exists());
}

fn keeps_state_while_provider_is_unknown(at: &Workspace) {
    a_directory_named_after_a_thing(at, "a");
    at.apply();
    // Thing `a` is replaced, so the directory of `b` is unknown in the plan.
    a_directory_named_after_a_thing(at, "c");
    let plan = at.plan();
    assert_eq!([plan.actions("a"), plan.actions("b")], ["delete, create", "no-op"]);
    plan.run.prints("Warning: The thing was not checked").prints("with probe_thing.b,");
    // The apply leaves `b` alone, as planned. The next plan reads the new directory and does not find `b` there.
    at.apply();
    assert_eq!(at.plan().actions("b"), "create");
    at.apply_until_clean();
    assert!(at.path("thing-c/b.json").exists());
}
