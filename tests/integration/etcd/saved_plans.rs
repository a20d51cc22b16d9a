//! A test that a saved plan lists its steps.

use std::fs;

use harness::local_etcd::Local;

use super::repairs::end;
use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    shows_steps_of_saved_repair: terraform in ci, tofu in soak;
}

fn shows_steps_of_saved_repair(on: &Local) {
    on.spec(&["a", "b", "c"], "deletion_protection = false\n  on_destroy = \"purge\"");
    on.apply();
    let first = repair(on);
    // The engines hide unchanged elements, and the state now has the same list as the next plan.
    assert_eq!(on.attributes()["planned_steps"], serde_json::json!(first));
    assert_eq!(repair(on), first);

    on.plan_is_empty();
    on.run(&["plan", "-refresh-only"]).succeeds().never_prints("planned_steps");
    on.destroy();
}

/// Deletes the data of b, and repairs the member with a saved plan. Returns the steps, all of which `show` must display.
fn repair(on: &Local) -> Vec<String> {
    end(on, "b");
    fs::remove_dir_all(on.root("b").join("var/lib/etcd/prod")).unwrap();
    let has_leader = (0..20).any(|_| on.serves("a") && on.serves("c"));
    assert!(has_leader, "the others elect no leader");

    on.run(&["plan", "-out=repair.plan"]).succeeds();
    let plan = on.run(&["show", "-json", "repair.plan"]).succeeds().json();
    let listed = &plan["resource_changes"][0]["change"]["after"]["planned_steps"];
    let steps: Vec<String> = serde_json::from_value(listed.clone()).unwrap();
    for expected in ["remove b from the cluster", "promote learner b to voting member"] {
        assert!(steps.iter().any(|it| it.starts_with(expected)), "{steps:?}");
    }
    let shown = on.run(&["show", "repair.plan"]).succeeds();
    for step in &steps {
        assert!(shown.has(&format!("+ {step:?},")), "{step:?} is hidden:\n{}", shown.text);
    }

    on.run(&["apply", "repair.plan"]).succeeds();
    assert!(on.serves("b"));
    steps
}
