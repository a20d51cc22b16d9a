//! Tests that read the kinds of files that the release `09c6cdf3` was the first to store. Its other files are like those in `later`.

use std::collections::BTreeSet;

use formats::backup::{Manifest, Settings};
use planner::node_pool::node::ENDPOINTS;
use planner::trial::Check;
use serde_json::{Value as Json, json};

use super::captured_lab::Release;
use crate::engine::record::Record;

const SIXTH: Release = Release("09c6cdf3");

/// Returns the text of a record or a note, without the line that has its format.
fn without_format(path: &str) -> String {
    SIXTH.text(path).strip_prefix("format 1\n").unwrap().to_owned()
}

#[test]
fn keeps_revision_of_record() {
    let text = without_format("hosts/a/var/lib/ha-agent/records/control_plane-prod");
    let record = Record::parse(1, text.as_bytes()).unwrap();
    assert_eq!(record.revision, 2);
    super::has_type(&record);
    assert_eq!(record.print().unwrap(), text);
}

#[test]
fn keeps_checks_of_trials() {
    for path in SIXTH.files("trials") {
        let stored: Json = without_format(&path).parse().unwrap();
        let passed: BTreeSet<Check> = serde_json::from_value(stored["passed"].clone()).unwrap();
        assert!(!passed.is_empty(), "{path}");
        assert_eq!(json!({ "passed": passed }), stored, "{path}");
    }
}

#[test]
fn keeps_backup_on_every_member_and_its_fingerprint() {
    let text = SIXTH.text("hosts/a/etc/etcd-backup/store_nightly.json");
    let (settings, _) = Settings::parse(text.as_bytes()).unwrap();
    assert_eq!(settings.every_member, Some(true));
    assert_eq!(settings.print().unwrap(), text);

    // With another fingerprint, each host would take its settings for superseded ones.
    let stored = SIXTH.parsed("backup-fingerprint.json");
    let (_cluster, fingerprint) = stored["value"].as_str().unwrap().split_once(' ').unwrap();
    assert_eq!(settings.fingerprint(), fingerprint);
}

#[test]
fn finds_manifest_of_copied_snapshot() {
    let text = std::fs::read_to_string(Manifest::path_of_copy(&SIXTH.fixture("copy"))).unwrap();
    let stored: Json = text.parse().unwrap();
    let manifest = Manifest::parse(text.as_bytes(), stored["name"].as_str().unwrap()).unwrap();
    assert_eq!(manifest.print().unwrap(), text);
}

#[test]
fn keeps_annotation_with_endpoint_of_node() {
    let nodes = SIXTH.parsed("nodes.json");
    let endpoint_of = |node: &Json| node["metadata"]["annotations"][ENDPOINTS].clone();
    let endpoints: Vec<_> = nodes["items"].as_array().unwrap().iter().map(endpoint_of).collect();
    assert_eq!(endpoints, ["10.77.0.200:6443"; 2]);
}
