//! The lifecycle of a DNS record: create, update, drift, import and destroy.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use harness::bind::{ALGORITHMS, Bind};
use harness::engine::Engine;
use harness::run::Run;
use serde_json::json;

use crate::dns::workspace::{Workspace, record};
use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    creates_updates_and_destroys_record: terraform in test, tofu in ci;
    changes_records_and_ttl_together: terraform in test, tofu in soak;
    ignores_other_spelling: terraform in test, tofu in soak;
    keeps_several_types_of_one_name: terraform in test, tofu in soak;
    reports_drift: terraform in test, tofu in soak;
    imports_record: terraform in test, tofu in soak;
    hides_tsig_key: terraform in test, tofu in soak;
    sends_large_sets_by_tcp: terraform in test, tofu in soak;
}

#[test]
fn signs_like_bind() {
    let Some(bind) = Bind::start() else { return };
    for (at, algorithm) in ALGORITHMS.iter().enumerate() {
        let address = format!("10.0.0.{at}");
        bind.put_signed(algorithm, "api", "A", &[&address]);
        assert_eq!(bind.shows("api", "A"), format!("30: {address}"), "{algorithm}");
    }
}

mod ci {
    use super::*;

    #[test]
    fn changes_target_and_ttl_of_cname() {
        let Some((at, bind)) = Workspace::with_bind(Engine::Terraform) else { return };
        for (target, ttl) in [("old.test", 30), ("new.test", 30), ("new.test", 60)] {
            at.record(&format!("type = \"CNAME\"\nrecords = [\"{target}\"]\nttl = {ttl}"));
            at.apply_until_clean();
            assert_eq!(bind.shows("api", "CNAME"), format!("{ttl}: {target}."));
        }
    }
}

fn creates_updates_and_destroys_record(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    at.record("records = [\"10.0.0.1\", \"10.0.0.2\"]");
    at.plan()
        .prints("+ id = \"example.test/api/a\"")
        .prints("+ fqdn = \"api.example.test\"")
        .prints("+ ttl = 30");
    at.apply_until_clean()
        .prints("1 added, 0 changed, 0 destroyed")
        .never_prints("Warning: An existing");
    assert_eq!(bind.shows("api", "A"), "30: 10.0.0.1 10.0.0.2");

    at.record("ttl = 60\nrecords = [\"10.0.0.2\", \"10.0.0.3\"]");
    at.apply_until_clean().prints("0 added, 1 changed, 0 destroyed");
    assert_eq!(bind.shows("api", "A"), "60: 10.0.0.2 10.0.0.3");

    at.record("ttl = 60\nrecords = [\"10.0.0.2\", \"10.0.0.3\"]\non_conflict = \"adopt\"");
    bind.freeze();
    // A change that affects only the state needs no server.
    at.run(&["apply", "-auto-approve", "-refresh=false"]).succeeds().prints("0 added, 1 changed");
    bind.thaw();
    at.plan_is_empty();

    at.destroy().prints("1 destroyed");
    assert_eq!(bind.shows("api", "A"), "-");
    assert_eq!(at.stored("api"), None);
}

fn changes_records_and_ttl_together(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    at.record("records = [\"10.0.0.1\", \"10.0.0.2\"]");
    at.apply();
    at.record("ttl = 60\nrecords = [\"10.0.0.2\", \"10.0.0.3\"]");
    let is_over = AtomicBool::new(false);
    let seen = std::thread::scope(|scope| {
        let reader = scope.spawn(|| watch(&bind, &is_over));
        let run = at.run(&["apply", "-auto-approve"]);
        is_over.store(true, Ordering::Relaxed);
        run.succeeds();
        reader.join().unwrap()
    });
    assert_eq!(seen, ["30: 10.0.0.1 10.0.0.2", "60: 10.0.0.2 10.0.0.3"]);
}

/// Queries the record until `is_over` is set, and returns the responses in order, without consecutive duplicates.
fn watch(bind: &Bind, is_over: &AtomicBool) -> Vec<String> {
    let mut seen = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        seen.push(bind.shows("api", "A"));
        seen.dedup();
    }
    seen.push(bind.shows("api", "A"));
    seen.dedup();
    seen
}

fn ignores_other_spelling(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    let spelled = "zone = \"Example.TEST.\"\nname = \"API\"\ntype = \"AAAA\"\nrecords = [\"2001:DB8:0::1\", \"::2\"]";
    at.config(&record("api", spelled));
    at.apply_until_clean();
    assert_eq!(bind.shows("api", "AAAA"), "30: 2001:db8::1 ::2");
    let stored = at.attributes();
    assert_eq!(stored["id"], "example.test/api/aaaa");
    assert_eq!(stored["records"], json!(["2001:DB8:0::1", "::2"]));

    at.record("type = \"AAAA\"\nrecords = [\"0::2\", \"2001:db8::1\"]");
    at.plan_is_empty();

    let alias = record("web", "type = \"CNAME\"\nrecords = [\"API.Example.Test.\"]");
    at.config(&alias);
    at.apply_until_clean();
    at.config(&alias.replace("API.Example.Test.", "api.example.test"));
    at.plan_is_empty();
}

fn keeps_several_types_of_one_name(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    let text = "x".repeat(300);
    let all = [
        record("v4", "name = \"@\"\nrecords = [\"10.0.0.1\"]"),
        record("v6", "name = \"@\"\ntype = \"AAAA\"\nrecords = [\"::1\"]"),
        record(
            "text",
            &format!("name = \"@\"\ntype = \"TXT\"\nrecords = [\"{text}\", \"a \\\"b\\\"\", \"\"]"),
        ),
    ];
    at.config(&all.concat());
    at.apply_until_clean().prints("3 added");
    assert_eq!(bind.shows("@", "A"), "30: 10.0.0.1");
    assert_eq!(bind.shows("@", "AAAA"), "30: ::1");
    assert_eq!(bind.ask("@", "TXT").unwrap().data.len(), 3);
    at.config(&all[0]);
    at.apply_until_clean().prints("2 destroyed");
    assert_eq!(bind.shows("@", "A"), "30: 10.0.0.1");
    assert_eq!(bind.shows("@", "TXT"), "-");
}

fn reports_drift(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    at.record("records = [\"10.0.0.1\"]");
    at.apply();
    bind.put("api", "A", 300, &["10.0.0.1", "10.0.0.9"]);
    at.plan()
        .prints("- \"10.0.0.9\"")
        .prints("ttl = 300 -> 30")
        .prints("0 to add, 1 to change, 0 to destroy");
    at.apply_until_clean();
    assert_eq!(bind.shows("api", "A"), "30: 10.0.0.1");

    bind.put("api", "A", 0, &[]);
    at.plan().prints("1 to add, 0 to change, 0 to destroy");
    at.apply_until_clean();
    assert_eq!(bind.shows("api", "A"), "30: 10.0.0.1");

    // A wildcard answers for the deleted record. The apply creates the record again nevertheless.
    bind.put("*", "A", 300, &["10.0.0.8"]);
    bind.put("api", "A", 0, &[]);
    at.apply_until_clean();
    assert_eq!(bind.shows("api", "A"), "30: 10.0.0.1");
    at.destroy();
    assert_eq!(bind.shows("api", "A"), "300: 10.0.0.8");
}

fn imports_record(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    bind.put("api", "A", 120, &["10.0.0.1", "10.0.0.2"]);
    let text = record("api", "ttl = 120\nrecords = [\"10.0.0.1\", \"10.0.0.2\"]");
    at.config(&text);
    at.run(&["import", "ha_dns_record.api", "Example.test./API/a"])
        .succeeds()
        .prints("Import successful!");
    at.plan_is_empty();

    let mut blocks = vec!["id = \"example.test/api/A\""];
    if at.engine.knows_identity() {
        blocks.push("identity = { zone = \"example.test\", name = \"api\", type = \"A\" }");
    }
    for block in blocks {
        fs::remove_file(at.path("terraform.tfstate")).unwrap();
        at.config(&format!("import {{\n  to = ha_dns_record.api\n  {block}\n}}\n{text}"));
        at.apply_until_clean().prints("1 imported, 0 added, 0 changed, 0 destroyed");
    }
    fs::remove_file(at.path("terraform.tfstate")).unwrap();
    let missing = |id: &str, printed: &str| {
        at.run(&["import", "ha_dns_record.api", id]).fails().prints(printed);
    };
    missing("example.test/api/AAAA", "The DNS record to import does not exist");
    missing("api.example.test", "is not of the form `<zone>/<name>/<type>`");
}

fn hides_tsig_key(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    at.record("records = [\"10.0.0.1\"]");
    let log = at.path("trace.log");
    for verb in
        [&["plan", "-out=plan.out"][..], &["apply", "plan.out"], &["destroy", "-auto-approve"]]
    {
        let mut command = at.command(verb);
        command.env("TF_LOG", "TRACE").env("TF_LOG_PATH", &log);
        let run = Run::new(&verb.join(" "), &command.output().unwrap()).succeeds();
        run.never_prints(&bind.secret);
        if verb[0] == "plan" {
            at.run(&["show", "-json", "plan.out"]).succeeds().never_prints(&bind.secret);
        }
    }
    let trace = fs::read_to_string(&log).unwrap();
    assert!(trace.contains("example.test/api/a"), "the log does not mention the record");
    for file in ["trace.log", "terraform.tfstate", "terraform.tfstate.backup"] {
        let text = fs::read_to_string(at.path(file)).unwrap();
        assert!(!text.contains(&bind.secret), "{file}");
    }
}

fn sends_large_sets_by_tcp(at: &Workspace) {
    let Some((at, bind)) = Workspace::with_bind(at.engine) else { return };
    let arguments = |count: u32| {
        let addresses: Vec<_> = (0..count).map(|it| format!("\"10.0.1.{it}\"")).collect();
        format!("timeouts = {{ create = \"5s\" }}\nrecords = [{}]", addresses.join(", "))
    };
    // The maximum that BIND accepts (`max-records-per-type`). The message exceeds 1232 bytes.
    at.record(&arguments(100));
    at.apply_until_clean();
    assert_eq!(bind.ask("api", "A").unwrap().data.len(), 100);
    at.servers(&[&bind.server], "transport = \"tcp\"");
    at.record(&arguments(3));
    at.apply_until_clean();
    assert_eq!(bind.shows("api", "A"), "30: 10.0.1.0 10.0.1.1 10.0.1.2");
}
