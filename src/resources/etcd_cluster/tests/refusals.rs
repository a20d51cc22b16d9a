//! Tests that each refusal of a plan names the attribute at fault and the remedy. No host is contacted.
//!
//! | configuration | test |
//! |---|---|
//! | a single invalid attribute | `names_attribute_of_each_refusal` |
//! | a new cluster | `requires_odd_size_and_safe_version` |
//! | attributes that cannot change after creation | `refuses_change_of_fixed_attributes` |
//! | `version` of an existing cluster | `limits_version_step` |
//! | `members` of an existing cluster | `keeps_quorum_while_members_move` |
//! | changes that only cause a warning | `warns_of_reduced_fault_tolerance` |
//! | values that are not known yet | `checks_known_values_early` |
//! | a destroy | `protects_from_destroy` |
//!
//! Refusals that need an observation (foreign data, no quorum, an unreachable host, two keys for one machine) are tested by the planner
//! cases in `crates/planner/cases/etcd`. The `hosts` module tests duplicate hosts, roots and connections.

use serde_json::{Value as Json, json};

use super::*;

async fn check(edit: Json, path: &str, words: &str) {
    expect(&plan_of(None, &edit).await, &edit, path, words);
}

async fn check_change(prior: Json, edit: Json, path: &str, words: &str) {
    expect(&plan_of(Some(&prior), &edit).await, &edit, path, words);
}

async fn passes(prior: Option<Json>, edit: Json) {
    let found = plan_of(prior.as_ref(), &edit).await;
    assert!(found.is_empty(), "{edit}: {found:?}");
}

#[tokio::test]
async fn names_attribute_of_each_refusal() {
    passes(None, json!({})).await;
    let name = "1 to 40 lower-case letters, digits and `-`, with no `-` at either end";
    check(json!({"name": "Prod"}), "name", name).await;
    check(json!({"name": "-a"}), "name", name).await;
    check(json!({"name": "a".repeat(41)}), "name", name).await;
    check(json!({"version": "v3.6.16"}), "version", "a version such as `3.6.16`").await;
    let known = "use a release of 3.5, 3.6 or 3.7";
    check(json!({"version": "3.4.40"}), "version", known).await;
    check(json!({"version": "3.8.0"}), "version", known).await;

    check(json!({"members": {}}), "members", "destroy the resource to remove the cluster").await;
    check(
        json!({"members": members("a b c d e f g h i")}),
        "members",
        "remove some from `members`",
    )
    .await;
    let named = json!({"a b": {"host": {"address": "192.0.2.1"}}});
    check(json!({"members": named}), "members[\"a b\"]", "is not a valid host name").await;

    let ports = "must be three different ports, and none may be 0";
    check(json!({"client_port": 2380}), "client_port", ports).await;
    check(json!({"peer_port": 2379}), "peer_port", ports).await;
    check(json!({"metrics_port": 2380}), "metrics_port", ports).await;
    check(json!({"peer_port": 0}), "peer_port", ports).await;
    check(json!({"client_port": 65_536}), "client_port", "65535").await;

    let dir = "an absolute path of letters, digits, `-`, `_`, `.` and `/`";
    for path in ["etcd", "/a/../b", "/a b", "/a%b", "/"] {
        check(json!({"data_dir": path}), "data_dir", dir).await;
        check(json!({"wal_dir": path}), "wal_dir", dir).await;
    }
    check(json!({"wal_dir": "/var/lib/etcd/prod"}), "wal_dir", "omit `wal_dir`").await;

    let election = "election_timeout";
    check(json!({"election_timeout": "499ms"}), election, "or lower `heartbeat_interval`").await;
    check(json!({"heartbeat_interval": "201ms"}), election, "raise it").await;
    check(json!({"election_timeout": "50001ms"}), election, "the maximum is 50s: lower it").await;
    check(json!({"election_timeout": "1000500us"}), election, "a whole number").await;
    check(json!({"heartbeat_interval": "0s"}), "heartbeat_interval", "at least `1ms`").await;

    let heartbeat = json!({"heartbeat_interval": "100s"});
    check(heartbeat, "heartbeat_interval", "for 100 milliseconds write `100ms`").await;

    let quota = "must be between 65536 and 8589934592";
    check(json!({"quota_backend_bytes": 8_589_934_593_u64}), "quota_backend_bytes", quota).await;
    check(json!({"quota_backend_bytes": 0}), "quota_backend_bytes", quota).await;
    let meant = "for 8 GiB write 8589934592";
    check(json!({"quota_backend_bytes": 8}), "quota_backend_bytes", meant).await;
    passes(None, json!({"quota_backend_bytes": 8_589_934_592_u64})).await;
    let tiny = json!({"quota_backend_bytes": 16384});
    check(tiny.clone(), "quota_backend_bytes", "at least 65536 bytes").await;
    // A cluster that was created with it can still be read and repaired.
    assert!(spec::desired(&applied(&tiny).0).unwrap().is_ok());
    passes(Some(tiny), json!({"quota_backend_bytes": 65536})).await;

    let minutes = json!({"timeouts": {"create": "30ms"}});
    check(minutes, "timeouts.create", "creating the etcd cluster takes longer than a second").await;

    let retention = "auto_compaction_retention";
    check(json!({"auto_compaction_retention": "1500ms"}), retention, "or `0s` to let").await;

    let argument = async |text: &str, words: &str| {
        check(json!({"extra_args": ["--max-txn-ops=256", text]}), "extra_args[1]", words).await;
    };
    argument("--max-wals", "must have the form `--flag=value`").await;
    argument("--data-dir=/x", "use `data_dir`").await;
    argument("--wal-dir=/x", "use `wal_dir`").await;
    argument("--name=x", "use the member's key in `members`").await;
    argument("--initial-cluster=x", "follows from the cluster").await;
    argument("--listen-client-urls=x", "use `client_port`").await;
    argument("--listen-peer-urls=x", "use `peer_port`").await;
    argument("--listen-metrics-urls=x", "set `metrics`").await;
    argument("--heartbeat-interval=1", "use `heartbeat_interval`").await;
    argument("--election-timeout=1", "use `election_timeout`").await;
    argument("--quota-backend-bytes=1", "use `quota_backend_bytes`").await;
    argument("--auto-compaction-retention=1", "use `auto_compaction_retention`").await;
    argument("--cert-file=x", "issues and renews that file").await;
    argument("--strict-reconfig-check=false", "it is always enabled").await;
    argument("--unsafe-no-fsync=true", "not allowed because it puts the data at risk").await;
    argument("--unsafe-anything=true", "puts the data at risk").await;
    argument("--force-new-cluster=true", "puts the data at risk").await;
    argument("--max-txn-ops=1", "given twice").await;
    argument("--enable-v2=true", "--enable-v2 is not a supported flag for etcd 3.6").await;

    let variable = async |name: &str, words: &str| {
        let path = format!("environment[\"{name}\"]");
        check(json!({"environment": {name: "x"}}), &path, words).await;
    };
    variable("ETCD_UNSAFE_NO_FSYNC", "use `extra_args`").await;
    variable("A-B", "is not a valid variable name").await;

    let certificates = async |edit: Json, path: &str, words: &str| {
        check(json!({"certificates": edit}), &format!("certificates.{path}"), words).await;
    };
    certificates(json!({"validity": "5m"}), "validity", "between 10 minutes and 100 years").await;
    certificates(
        json!({"ca_validity": "23h", "validity": "1h"}),
        "ca_validity",
        "must be valid for at least `24h`",
    )
    .await;
    certificates(json!({"ca_validity": "8759h"}), "ca_validity", "no less than `validity`").await;
    certificates(json!({"extra_sans": ["a", "b_c"]}), "extra_sans[1]", "Remove the entry").await;
    certificates(json!({"key_algorithm": "rsa-2048"}), "key_algorithm", "`ecdsa-p256`").await;

    check(json!({"on_destroy": "delete"}), "on_destroy", "one of `keep`, `purge`").await;
}

#[tokio::test]
async fn requires_odd_size_and_safe_version() {
    for names in ["a b", "a b c d", "a b c d e f"] {
        check(json!({"members": members(names)}), "members", "needs 1, 3, 5 or 7 members").await;
    }
    for names in ["a", "a b c d e", "a b c d e f g"] {
        passes(None, json!({"members": members(names)})).await;
    }
    check(json!({"version": "3.5.32"}), "version", "use 3.5.33 or later").await;
    check(json!({"version": "3.6.13"}), "version", "use 3.6.14 or later").await;
    check(json!({"version": "3.7.0"}), "version", "use 3.7.1 or later").await;
    for version in ["3.5.33", "3.6.14", "3.7.1"] {
        passes(None, json!({"version": version})).await;
    }
}

#[tokio::test]
async fn refuses_change_of_fixed_attributes() {
    let alternative =
        "Revert the change, or create a second resource next to this one and migrate to it.";
    let fixed = async |prior: Json, edit: Json, path: &str| {
        check_change(prior, edit, path, alternative).await;
    };
    fixed(json!({}), json!({"name": "other"}), "name").await;
    fixed(json!({}), json!({"client_port": 1}), "client_port").await;
    fixed(json!({}), json!({"peer_port": 1}), "peer_port").await;
    fixed(json!({}), json!({"metrics_port": 1}), "metrics_port").await;
    fixed(json!({}), json!({"data_dir": "/data"}), "data_dir").await;
    fixed(json!({"data_dir": "/data"}), json!({}), "data_dir").await;
    fixed(json!({}), json!({"wal_dir": "/wal"}), "wal_dir").await;
    fixed(json!({"wal_dir": "/wal"}), json!({}), "wal_dir").await;
    let certificates = |edit: Json| json!({"certificates": edit});
    let longer = certificates(json!({"ca_validity": "99999h"}));
    fixed(json!({}), longer, "certificates.ca_validity").await;
    let local = |transport: Json, root: Json| {
        let host = json!({"address": "127.0.0.2", "transport": transport, "root": root});
        json!({"members": {"a": {"host": host, "address": "127.0.0.2"}}})
    };
    let at = |what: &str| format!("members[\"a\"].host.{what}");
    let host = json!({"address": "h"});
    let by_ssh = json!({"members": {"a": {"host": host, "address": "192.0.2.1"}}});
    let found = plan_of(Some(&by_ssh), &local(json!("local"), json!("/a"))).await;
    let paths: Vec<_> = found.iter().map(|it| it.path().to_string()).collect();
    assert!(paths.contains(&at("transport")), "{paths:?}");
    fixed(local(json!("local"), json!("/a")), local(json!("local"), json!("/b")), &at("root"))
        .await;
    // The same duration in another unit is not a change.
    passes(Some(json!({})), certificates(json!({"ca_validity": "5256000m"}))).await;
}

#[tokio::test]
async fn limits_version_step() {
    let from_to = async |from: &str, to: &str, words: &str| {
        let version = |it: &str| json!({"version": it});
        check_change(version(from), version(to), "version", words).await;
    };
    from_to("3.7.1", "3.5.35", "go back to 3.6 before 3.5.35").await;
    from_to("3.5.33", "3.7.1", "upgrade to 3.6 before 3.7.1").await;
    from_to("3.5.31", "3.6.16", "upgrade to 3.5.32 or later before 3.6.16").await;
    from_to("3.6.10", "3.7.1", "upgrade to 3.6.11 or later before 3.7.1").await;
    from_to("3.5.33", "3.6.13", "use 3.6.14 or later").await;
    from_to("3.5.30", "3.5.32", "use 3.5.33 or later").await;
    let found = plan_of(Some(&json!({})), &json!({"version": "3.7.1"})).await;
    assert!(!found.has_errors(), "{found:?}");
}

#[tokio::test]
async fn keeps_quorum_while_members_move() {
    let change = async |from: &str, to: Json, path: &str, words: &str| {
        let from = json!({"members": members(from)});
        check_change(from, json!({"members": to}), path, words).await;
    };
    change(
        "a b c",
        members("d e f"),
        "members",
        "keep one of them, apply, and remove it in a second apply",
    )
    .await;
    change(
        "a",
        members("d"),
        "members",
        "keep one of them, apply, and remove it in a second apply",
    )
    .await;
    change("a b c", members("a b c d e f g h"), "members", "remove some from `members`").await;
    let at = |name: &str, address: &str| {
        let mut all = members("a b c");
        all[name]["address"] = address.into();
        all
    };
    let path = |name: &str| format!("members[\"{name}\"].address");
    change("a b c", at("c", "192.0.2.1"), &path("c"), "Use a different value for each host").await;
    change(
        "a b c",
        at("c", "127.0.0.1"),
        &path("c"),
        "allowed only if every host has `transport = \"local\"`",
    )
    .await;
    change("a b c", at("c", "0.0.0.0"), &path("c"), "at which the other hosts reach this host")
        .await;
    change("a b c", at("c", "node-c"), &path("c"), "is not an IP address").await;
    let mut swapped = at("a", "192.0.2.2");
    swapped["b"]["address"] = "192.0.2.1".into();
    let between = "move one of them to a temporary address first";
    change("a b c", swapped, &path("b"), between).await;
    let mut moved = members("a b");
    moved["b"]["address"] = "198.51.100.2".into();
    change("a b", moved, &path("b"), "first add a third member or remove one").await;
}

#[tokio::test]
async fn warns_of_reduced_fault_tolerance() {
    let check = async |from: &str, to: &str, expected: &[&str]| {
        let (from, to) = (json!({"members": members(from)}), json!({"members": members(to)}));
        let found = plan_of(Some(&from), &to).await;
        let reduced = found.iter().filter(|it| it.summary().starts_with("Reduced"));
        assert_eq!(reduced.map(Diagnostic::detail).collect::<Vec<_>>(), expected);
        assert!(!found.has_errors());
    };
    check("a b c", "a b c", &[]).await;
    check("a b c", "a b c d", &["4 members are no safer than a cluster of 3."]).await;
    check("a b c", "a b", &["2 members are no safer than a cluster of 1."]).await;
    check(
        "a b c",
        "a",
        &["Scaling from 3 members to 1: if that member fails, the cluster is lost."],
    )
    .await;
}

#[tokio::test]
async fn checks_known_values_early() {
    let later = |names: &str| {
        let mut all = members(names);
        for member in all.as_object_mut().unwrap().values_mut() {
            member["host"]["address"] = "?".into();
        }
        all
    };
    let with = |edit: Json| {
        let mut with = edit;
        with["members"] = later("a b c");
        // The protection would also refuse a change to unknown addresses.
        with["deletion_protection"] = false.into();
        with
    };
    passes(None, with(json!({}))).await;
    passes(None, json!({"members": "?"})).await;
    check(
        with(json!({"quota_backend_bytes": 9_000_000_000_u64})),
        "quota_backend_bytes",
        "between",
    )
    .await;
    check(
        with(json!({"extra_args": ["--name=x"]})),
        "extra_args[0]",
        "the member's key in `members`",
    )
    .await;
    check(with(json!({"version": "3.6.13"})), "version", "use 3.6.14 or later").await;
    check(json!({"members": later("a b")}), "members", "needs 1, 3, 5 or 7 members").await;
    check(json!({"members": "?", "election_timeout": "60s"}), "election_timeout", "lower it").await;
    let (newest, oldest) = (json!({"version": "3.7.1"}), with(json!({"version": "3.5.35"})));
    check_change(newest, oldest, "version", "go back to 3.6").await;
    let owned = json!({"version": "?", "extra_args": ["--name=x"]});
    check(owned, "extra_args[0]", "the member's key in `members`").await;
    // Checks that depend on an unknown value are skipped.
    let newest = ["--feature-gates=PriorityRequest=true"];
    passes(None, json!({"version": "?", "extra_args": newest})).await;
    passes(None, json!({"version": "?", "extra_args": ["--experimental-corrupt-check-time=1h"]}))
        .await;
    passes(None, json!({"heartbeat_interval": "?", "election_timeout": "60s"})).await;
    passes(None, json!({"client_port": "?", "peer_port": 2379})).await;
    passes(None, json!({"data_dir": "?", "wal_dir": "/var/lib/etcd/prod"})).await;
    passes(None, json!({"name": "?"})).await;
    let mut half = members("a b c");
    half["b"]["host"] = "?".into();
    half["c"]["host"]["transport"] = "?".into();
    passes(None, json!({"members": half})).await;
}

#[test]
fn protects_from_destroy() {
    let found = protects::<EtcdCluster>(&applied(&json!({})).0);
    expect(
        &found,
        &json!({}),
        "deletion_protection",
        "set `deletion_protection = false` and apply, then destroy again.",
    );
    let found = protects::<EtcdCluster>(&applied(&json!({"deletion_protection": false})).0);
    assert!(found.is_empty());
}
