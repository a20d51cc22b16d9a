//! Tests that read the kinds of files that the release `febfdc63` was the first to store. The drivers test their own: the postponed work
//! and the records of trials.

use serde_json::{Value as Json, json};

use super::captured_lab::Release;
use crate::provider::inventory::Inventory;

const SEVENTH: Release = Release("febfdc63");

#[test]
fn keeps_previous_endpoints_in_inventory() {
    let known = Inventory::new(&SEVENTH.fixture("inventory"), Json::Null).all().unwrap();
    assert_eq!(known[0].access.previous_endpoints, ["old.example.test:6443"]);
    let files = SEVENTH.files("inventory/objects");
    assert_eq!(json!(known), files.iter().map(|it| SEVENTH.parsed(it)).collect::<Json>());
}
