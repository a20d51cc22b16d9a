//! Tests of conflicts with records that were created or changed outside Terraform.

use crate::dns::workspace::{Workspace, record};
use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    refuses_foreign_record_with_import_command: terraform in test, tofu in soak;
    overwrites_foreign_record_on_request: terraform in test, tofu in soak;
    adopts_matching_record_with_warning: terraform in test, tofu in soak;
    refuses_record_next_to_alias: terraform in test, tofu in soak;
    keeps_record_changed_after_plan: terraform in test, tofu in soak;
}

fn refuses_foreign_record_with_import_command(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    bind.put("api", "A", 120, &["10.0.0.9"]);
    at.record("records = [\"10.0.0.1\"]");
    at.apply_fails()
        .prints("The DNS record was not created")
        .prints("the record set already exists with 10.0.0.9 (TTL 120 s)")
        .prints("import it with the ID `example.test/api/a`");
    assert_eq!(bind.shows("api", "A"), "120: 10.0.0.9");
    assert_eq!(at.stored("api"), None);
    at.run(&["import", "ha_dns_record.api", "example.test/api/a"]).succeeds();
    at.apply_until_clean().prints("0 added, 1 changed, 0 destroyed");
    assert_eq!(bind.shows("api", "A"), "30: 10.0.0.1");
}

fn overwrites_foreign_record_on_request(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    bind.put("api", "A", 120, &["10.0.0.9"]);
    at.record("records = [\"10.0.0.1\"]\non_conflict = \"adopt\"");
    at.apply_until_clean().prints("1 added");
    assert_eq!(bind.shows("api", "A"), "30: 10.0.0.1");
}

fn adopts_matching_record_with_warning(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    bind.put("api", "A", 30, &["10.0.0.1"]);
    at.record("records = [\"10.0.0.1\"]");
    at.apply_until_clean().prints("Warning: An existing DNS record was adopted");
    at.destroy();
    assert_eq!(bind.shows("api", "A"), "-");
}

fn refuses_record_next_to_alias(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    bind.put("api", "CNAME", 60, &["web.example.test."]);
    at.record("records = [\"10.0.0.1\"]");
    at.apply_fails().prints("the name is an alias (CNAME) of web.example.test");
    bind.put("api", "CNAME", 0, &[]);
    bind.put("api", "A", 60, &["10.0.0.9"]);
    at.config(&record("api", "type = \"CNAME\"\nrecords = [\"web.example.test\"]"));
    at.apply_fails().prints("the name has records of other types");
    assert_eq!(bind.shows("api", "A"), "60: 10.0.0.9");
}

fn keeps_record_changed_after_plan(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    at.record("records = [\"10.0.0.1\"]");
    at.apply();
    at.record("records = [\"10.0.0.2\"]");
    at.run(&["plan", "-out=plan.out"]).succeeds();
    bind.put("api", "A", 30, &["10.0.0.9"]);
    at.run(&["apply", "plan.out"])
        .fails()
        .prints(
            "the record set was changed outside Terraform, and now contains 10.0.0.9 (TTL 30 s)",
        )
        .prints("Plan again");
    assert_eq!(bind.shows("api", "A"), "30: 10.0.0.9");
    at.run(&["destroy", "-auto-approve", "-refresh=false"])
        .fails()
        .prints("The DNS record was not removed");
    assert_eq!(at.attributes()["records"][0], "10.0.0.1");
    at.apply_until_clean();
    assert_eq!(bind.shows("api", "A"), "30: 10.0.0.2");
}
