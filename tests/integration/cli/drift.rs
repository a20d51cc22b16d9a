//! Drift: changes made to an object outside of Terraform.

use harness::workspace::Workspace;
use serde_json::json;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    reports_and_repairs_drift: terraform in test, tofu in soak;
}

fn reports_and_repairs_drift(at: &Workspace) {
    at.thing("note = \"hello\"");
    at.apply();
    let mut object = at.object("a").unwrap();
    object["edited"] = true.into();
    at.put_object(&object);

    let seen = at.run(&["plan", "-refresh-only"]).succeeds();
    seen.prints("probe_thing.a has changed").prints("drift = [ + \"a.json was edited\", ]");

    let plan = at.plan();
    assert_eq!(plan.actions("a"), "update");
    let change = plan.change("a");
    assert_eq!(change["before"]["drift"], json!(["a.json was edited"]));
    assert_eq!(change["after"]["drift"], json!([]));
    plan.run.prints("drift = [ - \"a.json was edited\", ]");

    at.apply_until_clean();
    assert_eq!(at.object("a").unwrap()["edited"], false);
    assert_eq!(at.attributes()["drift"], json!([]));
}
