//! Tests of validation errors and warnings, and of the attributes that they point to. No server is queried.

use crate::dns::workspace::{Workspace, dead_server, record};
use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    refuses_invalid_configuration: terraform in test, tofu in soak;
    warns_of_unusual_settings: terraform in test, tofu in soak;
}

fn refuses_invalid_configuration(at: &Workspace) {
    at.servers(&[&dead_server()], "key_name = \"ha\"\nkey_secret = \"c2VjcmV0\"");
    let check = |arguments: &str, line: &str, printed: &str| {
        at.config(&record("api", arguments));
        at.run(&["validate"]).fails().prints(line).prints(printed);
    };
    let a = |records: &str| format!("records = [{records}]");
    check(&a("\"10.0.0.256\""), "records = [", "\"10.0.0.256\" is not an IPv4 address");
    check(
        &format!("type = \"MX\"\n{}", a("\"x\"")),
        "type = \"MX\"",
        "one of `A`, `AAAA`, `CNAME`, `TXT`",
    );
    check(
        &format!("type = \"AAAA\"\n{}", a("\"::1\", \"0::1\"")),
        "records = [",
        "are the same record",
    );
    check(
        &format!("type = \"CNAME\"\n{}", a("\"a.test\", \"b.test\"")),
        "records = [",
        "A CNAME has several targets",
    );
    check(
        &format!("name = \"@\"\ntype = \"CNAME\"\n{}", a("\"a.test\"")),
        "type = \"CNAME\"",
        "the zone apex cannot be a CNAME",
    );
    check(
        &format!("name = \"a..b\"\n{}", a("\"10.0.0.1\"")),
        "name = \"a..b\"",
        "`@`, or a DNS name",
    );
    check(
        &format!("zone = \"a b\"\n{}", a("\"10.0.0.1\"")),
        "zone = \"a b\"",
        "must be a DNS name",
    );
    check(&format!("ttl = -1\n{}", a("\"10.0.0.1\"")), "ttl = -1", "from 0 to 2147483647");
    check(
        &format!("on_conflict = \"merge\"\n{}", a("\"10.0.0.1\"")),
        "on_conflict = \"merge\"",
        "one of `fail`, `adopt`",
    );
    check(
        &format!("wait_for = \"me\"\n{}", a("\"10.0.0.1\"")),
        "wait_for = \"me\"",
        "one of `primary`, `all`",
    );
    // A mocked load balancer also has no addresses, so only the plan rejects an empty list, not `validate`.
    at.config(&record("api", &a("")));
    at.plan_fails().prints("records = []").prints("must be non-empty");
}

fn warns_of_unusual_settings(at: &Workspace) {
    at.servers(&[&dead_server()], "key_name = \"ha\"\nkey_secret = \"c2VjcmV0\"");
    let check = |arguments: &str, warning: Option<&str>| {
        at.config(&record("api", arguments));
        let run = at.run(&["validate"]).succeeds();
        match warning {
            Some(warning) => run.prints(&format!("Warning: {warning}")),
            // The development override of the provider always causes a warning, so check only for the record's own warnings.
            None => run.never_prints("A TTL of").never_prints("ends with its zone"),
        };
    };
    let a = "records = [\"10.0.0.1\"]";
    check(&format!("ttl = 4\n{a}"), Some("A TTL of 4 s is unusual for an address"));
    check(&format!("ttl = 301\n{a}"), Some("A TTL of 301 s is unusual for an address"));
    check(&format!("ttl = 5\n{a}"), None);
    check(&format!("ttl = 300\n{a}"), None);
    check("ttl = 3600\ntype = \"TXT\"\nrecords = [\"x\"]", None);
    check(
        &format!("name = \"api.example.test\"\n{a}"),
        Some("The name of a DNS record ends with its zone"),
    );
}
