//! The test that the advice for a refused flag can be followed.

use planner::etcd::{Files, RESERVED_FLAGS, render};

use super::*;

/// Returns a configuration that sets an attribute to another value than its default.
fn setting(attribute: &str) -> Json {
    let value = match attribute {
        "address" => {
            return json!({"members": {"a": {"host": {"address": "192.0.2.1"}, "address": "10.0.0.1"}}});
        }
        "auto_compaction_retention" => json!("1h"),
        "client_port" | "metrics_port" | "peer_port" => json!(3000),
        "data_dir" | "wal_dir" => json!("/srv/other"),
        "election_timeout" => json!("3s"),
        "heartbeat_interval" => json!("150ms"),
        "members" => members("d"),
        "metrics" => json!("node"),
        "quota_backend_bytes" => json!(1 << 30),
        _ => panic!("no value for the attribute {attribute}"),
    };
    json!({attribute: value})
}

/// Returns the first member's argument for a flag.
fn argument(flag: &str, edit: &Json) -> Option<String> {
    let desired = spec::desired(&applied(edit).0).unwrap().unwrap();
    let (name, placement) = desired.members.iter().next().unwrap();
    let (data_dir, wal_dir) = (desired.data_dir.clone(), desired.wal_dir.clone());
    let files = Files { data_dir, wal_dir, certificates: "/etc/etcd".parse().unwrap() };
    // Without a separate address for HTTP, etcd serves it where it serves its clients.
    let start = format!("--{}=", flag.replace("-http", ""));
    let arguments = render(&desired, name, *placement, desired.version, &files).arguments;
    arguments.into_iter().find(|it| it.starts_with(&start))
}

#[test]
fn advises_attributes_that_have_effect_of_flag() {
    for (flag, advice) in RESERVED_FLAGS {
        // `ca` changes the content of the file, which the tests of rotations check.
        for attribute in advice.split('`').skip(1).step_by(2).filter(|it| *it != "ca") {
            let changed = argument(flag, &setting(attribute));
            assert_ne!(changed, argument(flag, &json!({})), "--{flag}: {attribute}");
        }
    }
}
