//! Failed operations: the state that they save, and the recovery by the next apply.

use harness::workspace::{Workspace, thing};
use serde_json::json;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    records_nothing_after_failed_create: terraform in test, tofu in soak;
    replaces_partly_created_object: terraform in test, tofu in soak;
    saves_partial_update: terraform in test, tofu in soak;
    keeps_object_after_failed_destroy: terraform in test, tofu in soak;
    keeps_state_after_failed_read: terraform in test, tofu in soak;
    stops_between_steps_at_timeout: terraform in test, tofu in soak;
    survives_panic_in_create: terraform in test, tofu in soak;
    keeps_state_after_panic_in_update: terraform in test, tofu in soak;
}

fn records_nothing_after_failed_create(at: &Workspace) {
    at.thing("fail = \"create\"");
    at.apply_fails()
        .prints("Error: The thing was not created")
        .prints("Nothing was written. Remove `fail` and apply again.");
    assert!(at.stored("a").is_none(), "nothing is recorded");
    at.thing("");
    assert_eq!(at.plan().actions("a"), "create");
    at.apply_until_clean();
    assert_eq!(at.events(), ["create a"]);
}

fn replaces_partly_created_object(at: &Workspace) {
    at.thing("fail = \"create-partial\"");
    at.apply_fails().prints("Error: The thing was only partly created");
    let stored = at.stored("a").unwrap();
    assert_eq!(stored["status"], "tainted");
    assert_eq!(stored["attributes"]["id"], "thing-a");
    at.thing("");
    let plan = at.plan();
    assert_eq!(plan.actions("a"), "delete, create");
    plan.run.prints("probe_thing.a is tainted, so");
    at.apply_until_clean();
    assert_eq!(at.events(), ["create a", "delete a", "create a"]);
    assert!(at.stored("a").unwrap().get("status").is_none(), "it is no longer tainted");
}

fn saves_partial_update(at: &Workspace) {
    at.thing("note = \"old\"");
    at.apply();
    at.thing("note = \"new\"\nsize = 5\nfail = \"update\"");
    at.apply_fails()
        .prints("Error: The update of the thing did not complete")
        .prints("note = \"new\"") // the line of the attribute that is at fault
        .prints("The size was updated, but the note was not.");
    let stored = at.stored("a").unwrap();
    assert!(stored.get("status").is_none(), "a failed update taints nothing");
    assert_eq!(stored["attributes"]["size"], 5);
    assert_eq!(stored["attributes"]["note"], "old");
    at.thing("note = \"new\"\nsize = 5");
    let plan = at.plan();
    assert_eq!(plan.actions("a"), "update");
    // The new size was saved, so the plan has no restart.
    plan.run.prints("note = \"old\" -> \"new\"").never_prints("Planned steps for");
    at.apply_until_clean();
    assert_eq!(at.object("a").unwrap()["note"], "new");
}

fn keeps_object_after_failed_destroy(at: &Workspace) {
    at.thing("fail = \"delete\"");
    at.apply_until_clean();
    let before = at.stored("a").unwrap();
    at.run(&["destroy", "-auto-approve"])
        .fails()
        .prints("Error: The thing was not destroyed")
        .prints("The file is still there.");
    let after = at.stored("a").unwrap();
    assert!(at.object("a").is_some());
    assert_eq!(after["attributes"], before["attributes"]);
    assert!(after["private"].as_str().is_some_and(|it| !it.is_empty()), "{after}");
    assert_eq!(after.get("identity"), before.get("identity"));
    assert_eq!(after.get("identity").is_some(), at.engine.knows_identity());
    at.thing("");
    at.apply_until_clean();
    at.destroy();
    assert_eq!(at.object("a"), None);
}

fn keeps_state_after_failed_read(at: &Workspace) {
    at.thing("fail = \"read\"");
    at.apply();
    let before = at.stored("a").unwrap();
    at.plan_fails()
        .prints("Error: The thing cannot be read")
        .prints("The stored state is unchanged.");
    at.apply_fails();
    assert_eq!(at.stored("a").unwrap(), before);
    at.thing("");
    at.run(&["apply", "-auto-approve", "-refresh=false"]).succeeds();
    at.plan_is_empty();
}

fn stops_between_steps_at_timeout(at: &Workspace) {
    at.thing("note = \"old\"");
    at.apply();
    at.thing("note = \"new\"\ndelay = \"20s\"\ntimeouts = { update = \"200ms\" }");
    at.apply_fails()
        .prints("Error: The operation timed out")
        .prints("of 400 steps were done. Apply again.")
        .prints("Raise `timeouts.create` or `timeouts.update`.");
    assert_eq!(at.attributes()["note"], "old");
    at.thing("note = \"new\"\ntimeouts = { update = \"5m\" }");
    at.apply_until_clean();
}

fn survives_panic_in_create(at: &Workspace) {
    // The same provider process is still creating `b` when the creation of `a` panics.
    at.config(&(thing("a", "fail = \"panic\"") + &thing("b", "delay = \"500ms\"")));
    at.run(&["apply", "-auto-approve"])
        .fails_and_lives()
        .prints("Error: The provider crashed in this operation")
        .prints("the fault was injected")
        .prints("with probe_thing.a,");
    assert!(at.stored("a").is_none(), "nothing is recorded");
    assert_eq!(at.stored("b").unwrap()["attributes"]["id"], "thing-b");
    at.config(&(thing("a", "") + &thing("b", "delay = \"500ms\"")));
    at.apply_until_clean();
}

fn keeps_state_after_panic_in_update(at: &Workspace) {
    at.thing("note = \"old\"");
    at.apply_until_clean();
    let before = at.attributes();
    at.thing("note = \"new\"\nfail = \"panic\"");
    at.run(&["apply", "-auto-approve"])
        .fails_and_lives()
        .prints("Error: The provider crashed in this operation");
    assert_eq!(at.attributes(), before);
    assert_eq!(at.object("a").unwrap()["note"], json!("old"));
    at.thing("note = \"new\"");
    at.apply_until_clean();
}
