//! Tests of the data source `ha_dns_lookup`.

use harness::bind::Bind;
use serde_json::{Value, json};

use crate::dns::workspace::{Workspace, dead_server};
use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    queries_each_server: terraform in ci, tofu in soak;
    servers_that_are_none_are_refused: terraform in ci, tofu in soak;
}

fn answers(at: &Workspace) -> Value {
    at.apply();
    let state = std::fs::read(at.path("terraform.tfstate")).unwrap();
    let state: Value = serde_json::from_slice(&state).unwrap();
    state["outputs"]["answers"]["value"].clone()
}

fn lookup(at: &Workspace, arguments: &str) {
    at.config(&format!(
        "data \"ha_dns_lookup\" \"api\" {{\n{arguments}\n}}\noutput \"answers\" {{ value = data.ha_dns_lookup.api.answers }}"
    ));
}

fn queries_each_server(at: &Workspace) {
    let (Some((at, bind)), Some(dead)) = (Workspace::with_bind(at.engine), Bind::start()) else {
        return;
    };
    bind.put("api", "A", 30, &["10.0.0.2", "10.0.0.1"]);
    let of_api = "name = \"api.example.test\"\ntype = \"A\"";
    let (one, other) = (bind.server.to_string(), dead.server.to_string());
    lookup(&at, of_api);
    let found = json!({ "records": ["10.0.0.1", "10.0.0.2"], "ttl": 30, "error": null });
    assert_eq!(answers(&at), json!({ &one: found }));

    dead.freeze();
    lookup(&at, &format!("{of_api}\nservers = [\"{one}\", \"{other}\"]"));
    let printed = answers(&at);
    assert_eq!(printed[&one], found);
    let error = printed[&other]["error"].as_str().unwrap();
    assert!(error.starts_with("no response within 500ms. Check that"), "{error}");
    assert_eq!(printed[&other]["records"], Value::Null);

    lookup(&at, "name = \"nothing.example.test\"\ntype = \"A\"");
    assert_eq!(answers(&at)[&one], json!({ "records": [], "ttl": null, "error": null }));
    lookup(&at, "name = \"elsewhere.test\"\ntype = \"A\"");
    let refused = &answers(&at)[&one]["error"];
    assert!(refused.as_str().unwrap().starts_with("the server returned REFUSED"), "{refused}");
}

fn servers_that_are_none_are_refused(at: &Workspace) {
    at.servers(&[&dead_server()], "key_name = \"ha\"\nkey_secret = \"c2VjcmV0\"");
    lookup(at, "name = \"api.example.test\"\ntype = \"A\"\nservers = [\"10.0.0.1:x\"]");
    at.run(&["validate"]).fails().prints("\"10.0.0.1:x\" is not a host name or an IP address");
}
