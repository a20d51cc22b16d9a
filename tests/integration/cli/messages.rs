//! Diagnostics for configuration mistakes. Each is reported before any change, points to the attribute and gives advice.

use harness::workspace::Workspace;
use serde_json::json;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    explains_refused_change: terraform in test, tofu in soak;
    names_attribute_of_invalid_value: terraform in test, tofu in soak;
    checks_late_value_in_apply: terraform in test, tofu in soak;
    names_nested_path: terraform in test, tofu in soak;
    warns_of_deprecated_attribute: terraform in test, tofu in soak;
    refuses_move_from_other_type: terraform in test, tofu in ci;
    names_missing_provider_attribute: terraform in test, tofu in soak;
}

fn explains_refused_change(at: &Workspace) {
    at.thing("");
    at.apply();
    let before = at.stored("a");
    at.thing("kind = \"large\"");
    at.apply_fails()
        .prints("Error: `kind` is immutable")
        .prints("kind = \"large\"")
        .prints("It is \"small\" and would become \"large\".")
        .prints("Create a second thing of the other kind.");
    assert_eq!(at.stored("a"), before);
    assert_eq!(at.events(), ["create a"]);
}

fn names_attribute_of_invalid_value(at: &Workspace) {
    at.thing(
        r#"
        size     = 11
        settings = { mode = "odd" }
        members  = { x = { address = "" } }
        "#,
    );
    at.run(&["validate"])
        .fails()
        .prints("Error: Invalid value for `size`")
        .prints("size = 11")
        .prints("`size` must be from 1 to 10, but is 11.")
        .prints("`settings.mode` must be one of")
        .prints("Error: Invalid value for `members[\"x\"].address`");
}

fn checks_late_value_in_apply(at: &Workspace) {
    at.config(
        r#"
        resource "probe_thing" "a" {
          name = "a"
        }
        resource "probe_thing" "b" {
          name = "b"
          size = probe_thing.a.serial + 10
        }
        "#,
    );
    let refused =
        at.apply_fails().prints("Error: Invalid value for `size`").prints("with probe_thing.b,");
    assert_eq!(refused.text.matches("Invalid value for").count(), 1, "{}", refused.text);
    assert!(at.stored("b").is_none(), "nothing is recorded");
    assert_eq!(at.events(), ["create a"]);
}

fn names_nested_path(at: &Workspace) {
    at.thing(
        r#"
        members = {
          x = { address = "10.0.0.1" }
          y = { address = "10.0.0.1" }
        }
        "#,
    );
    at.run(&["validate"])
        .fails()
        .prints("Error: Two members share an address")
        .prints("`members[\"x\"].address` is also used by another member. Each member needs its own address.");
}

fn warns_of_deprecated_attribute(at: &Workspace) {
    at.thing("old = \"x\"");
    at.apply_until_clean()
        .prints("Warning: `old` is deprecated")
        .prints("old = \"x\"")
        .prints("Use `note` instead.");
    at.thing("");
    at.apply_until_clean().never_prints("deprecated");
}

fn refuses_move_from_other_type(at: &Workspace) {
    at.config("resource \"terraform_data\" \"a\" {}");
    at.apply();
    at.config(
        r#"
        moved {
          from = terraform_data.a
          to   = probe_thing.a
        }
        resource "probe_thing" "a" {
          name = "a"
        }
        "#,
    );
    at.plan_fails()
        .prints("Error: Moving between resource types is not supported")
        .prints("A resource of type terraform_data cannot be moved to type probe_thing.")
        .prints("Remove the `moved` block; import the object under its new type instead.");
    assert_eq!(at.state()["resources"][0]["type"], json!("terraform_data"));
}

fn names_missing_provider_attribute(at: &Workspace) {
    at.provider(
        r#"
        terraform {
          required_providers {
            probe = { source = "terraform-ha/probe" }
          }
        }
        provider "probe" {}
        "#,
    );
    at.thing("");
    at.plan_fails()
        .prints("Error: No object directory is configured")
        .prints("provider[\"")
        .prints("provider \"probe\" {}")
        .prints("Set `directory`, or the environment variable PROBE_DIRECTORY.");
}
