//! Sensitive values, which are never printed, and write-only values, which are never stored.

use std::fs;

use harness::workspace::Workspace;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    hides_sensitive_value: terraform in test, tofu in ci;
    never_stores_write_only_value: terraform in test, tofu in ci;
}

fn hides_sensitive_value(at: &Workspace) {
    let with = |secret: &str| {
        at.thing(&format!(
            r#"
            secret  = "{secret}"
            members = {{ x = {{ address = "10.0.0.1", host = {{ key = "{secret}" }} }} }}
            "#
        ));
    };
    with("open-sesame");
    at.plan().run.never_prints("open-sesame").prints("secret = (sensitive value)");
    at.apply_until_clean().never_prints("open-sesame");
    with("shut-sesame");
    at.apply().never_prints("open-sesame").never_prints("shut-sesame");
    assert_eq!(at.attributes()["secret"], "shut-sesame", "it is in the state, as documented");
}

fn never_stores_write_only_value(at: &Workspace) {
    at.thing("password = \"first-word\"\npassword_version = 1");
    at.plan().run.never_prints("first-word").prints("password = (write-only attribute)");
    // Applies a saved plan, because the configuration then reaches the provider by a different path.
    at.run(&["apply", "plan.out"]).succeeds().never_prints("first-word");
    at.plan_is_empty();
    assert_eq!(at.object("a").unwrap()["password"], "first-word");

    // A change of the password alone cannot be detected. Raising `password_version` triggers the update.
    at.thing("password = \"other-word\"\npassword_version = 1");
    at.plan_is_empty();
    at.thing("password = \"other-word\"\npassword_version = 2");
    at.apply_until_clean().never_prints("other-word");
    assert_eq!(at.object("a").unwrap()["password"], "other-word");

    assert!(at.attributes()["password"].is_null());
    for file in ["terraform.tfstate", "terraform.tfstate.backup"] {
        let text = fs::read_to_string(at.path(file)).unwrap();
        assert!(!text.contains("-word"), "{file}: {text}");
    }
}
