//! Tests of importing an etcd cluster after its state was lost.

use std::fs;

use harness::local_etcd::Local;

use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    imports_from_any_host: terraform in ci, tofu in soak;
    explains_failed_import: terraform in ci, tofu in soak;
}

const ABC: [&str; 3] = ["a", "b", "c"];
const STATE: &str = "terraform.tfstate";

fn id(on: &Local, name: &str, node: &str) -> String {
    format!("{name}@local:{}", on.root(node).display())
}

fn imports_from_any_host(on: &Local) {
    // These durations are spelled differently in the hosts' record.
    let settings = "deletion_protection = false\n  on_destroy = \"purge\"\n  heartbeat_interval = \"0.1s\"\n  \
                    timeouts = { update = \"60m\" }\n  defragmentation = { schedule = \"@yearly\" }";
    on.spec(&ABC, settings);
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    let mut before = on.attributes();
    // The state still lists the steps of the create, and an import has none.
    before["planned_steps"] = serde_json::json!([]);
    fs::remove_file(on.path(STATE)).unwrap();

    // A create would put a second cluster on these hosts. It fails and prints the import command.
    let command = format!("terraform import ha_etcd_cluster.NAME {}", id(on, "prod", "a"));
    on.apply_fails().prints("belongs to the etcd_cluster \"prod\"").prints(&command);
    assert!(!on.path(STATE).exists() || on.is_empty());

    let pids = ABC.map(|it| on.processes(it, "etcd"));
    on.import(&id(on, "prod", "b")).prints("Import successful!");
    on.plan_is_empty();
    let mut after = on.attributes();
    assert_eq!(after["timeouts"]["update"], "1h");
    for text in [&mut before, &mut after] {
        for spelled in ["timeouts", "heartbeat_interval"] {
            text.as_object_mut().unwrap().remove(spelled);
        }
    }
    assert_eq!(after, before);
    if on.knows_identity() {
        let identity = on.identity();
        assert_eq!(identity["address"], on.address("b"));
        assert_eq!(identity["root"], on.root("b").to_str().unwrap());
    }

    let (address, root) = (on.address("c"), on.root("c"));
    let mut blocks = vec![format!("id = \"{}\"", id(on, "prod", "c"))];
    if on.knows_identity() {
        blocks.push(format!(
            "identity = {{ name = \"prod\", address = \"{address}\", transport = \"local\", root = \"{}\" }}",
            root.display()
        ));
    }
    for block in blocks {
        fs::remove_file(on.path(STATE)).unwrap();
        let text = format!("import {{\n  to = ha_etcd_cluster.this\n  {block}\n}}\n");
        fs::write(on.path("import.tf"), text).unwrap();
        on.apply_until_clean().prints("1 imported, 0 added, 0 changed, 0 destroyed");
        if on.knows_identity() {
            assert_eq!(on.identity()["address"], address);
        }
    }
    fs::remove_file(on.path("import.tf")).unwrap();
    assert_eq!(ABC.map(|it| on.processes(it, "etcd")), pids);

    // The imported cluster can be changed as usual. When the host of the identity is removed, the identity moves to another host.
    on.spec(&["a"], &format!("{settings}\n  quota_backend_bytes = 1073741824"));
    on.plan().prints("remove c from the cluster");
    on.apply_until_clean();
    assert_eq!(on.etcdctl("a", &["get", "fruit", "--print-value-only"]), "apple");
    if on.knows_identity() {
        assert_eq!(on.identity()["address"], on.address("a"));
    }
    on.destroy();
    assert!(!on.root("a").join("var/lib/etcd/prod").exists());
}

fn explains_failed_import(on: &Local) {
    on.spec(&["a"], "");
    let check = |id: &str, printed: &str| {
        on.import_fails(id).prints(printed);
    };
    let own = id(on, "prod", "a");
    check("prod", "\"prod\": the host is missing. Use `<name>@[user@]<address>[:port]`");
    check("prod@local:srv", "\"srv\" must be an absolute path");
    check(&own, "Cannot query the host to import the etcd_cluster \"prod\"");
    on.apply_until_clean();
    fs::remove_file(on.path(STATE)).unwrap();
    let absent = "the host has no record with that name; it has records of etcd_cluster \"prod\"";
    check(&id(on, "other", "a"), absent);

    let path = on.root("a").join("var/lib/ha-agent/records/etcd_cluster-prod");
    let text = fs::read_to_string(&path).unwrap();
    let change = |from: &str, to: &str, printed: &str| {
        let changed = text.replacen(from, to, 1);
        assert_ne!(changed, text, "{from}");
        fs::write(&path, changed).unwrap();
        check(&own, printed);
    };
    change(
        "format 1\n",
        "format 9\n",
        "it has format version 9, but this provider supports only up to 1: upgrade the provider",
    );
    change(
        "\"complete\": true",
        "\"complete\": false",
        "Do not import it. Apply a configuration with the same name and hosts to finish the creation",
    );
    change(
        "\"members\": {",
        "\"folks\": {",
        "The etcd_cluster \"prod\": the record lists no members",
    );
    change("{", "[", "the record cannot be read: its contents are malformed");
    fs::write(&path, &text).unwrap();
    on.import(&own).prints("Import successful!");
    on.plan_is_empty();
}
