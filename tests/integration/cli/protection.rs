//! The `protected` attribute, which blocks every way to destroy or replace an object.

use harness::workspace::Workspace;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    refuses_destroy_in_plan: terraform in test, tofu in soak;
    refuses_replacement_in_plan: terraform in test, tofu in soak;
    refuses_forced_replacement_in_apply: terraform in test, tofu in soak;
}

const REFUSAL: &str = "Error: The thing is protected";

fn protected(at: &Workspace) {
    at.thing("protected = true");
    at.apply();
}

fn is_untouched(at: &Workspace) {
    assert_eq!(at.events(), ["create a"]);
    assert_eq!(at.attributes()["protected"], true);
}

fn refuses_destroy_in_plan(at: &Workspace) {
    protected(at);
    at.run(&["plan", "-destroy"])
        .fails()
        .prints(REFUSAL)
        .prints("Set `protected` to false and apply, then destroy.");
    // Removing the resource block is refused too.
    at.config("");
    at.plan_fails().prints(REFUSAL);
    is_untouched(at);
    at.thing("protected = false");
    at.apply_until_clean();
    at.destroy();
}

fn refuses_replacement_in_plan(at: &Workspace) {
    protected(at);
    at.config("resource \"probe_thing\" \"a\" {\n  name = \"b\"\n  protected = true\n}");
    at.plan_fails().prints(REFUSAL).prints("protected = true");
    // The stored value decides, so one apply cannot both remove the protection and destroy the object.
    at.config("resource \"probe_thing\" \"a\" {\n  name = \"b\"\n  protected = false\n}");
    at.plan_fails().prints(REFUSAL);
    is_untouched(at);
}

fn refuses_forced_replacement_in_apply(at: &Workspace) {
    protected(at);
    at.run(&["apply", "-auto-approve", "-replace=probe_thing.a"]).fails().prints(REFUSAL);
    is_untouched(at);
    at.run(&["taint", "probe_thing.a"]).succeeds();
    at.apply_fails().prints(REFUSAL);
    is_untouched(at);
    at.run(&["untaint", "probe_thing.a"]).succeeds();
    at.plan_is_empty();
}
