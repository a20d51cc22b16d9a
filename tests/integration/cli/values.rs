//! Round trips of exact numbers and dynamically typed values.

use harness::workspace::{Workspace, thing};
use serde_json::json;

use crate::engines::for_each_engine;

for_each_engine! {
    with Workspace::new;
    numbers_stay_exact: terraform in test, tofu in ci;
    changes_type_of_dynamic_attribute: terraform in test, tofu in ci;
}

fn numbers_stay_exact(at: &Workspace) {
    // Most of these numbers have no exact representation as a float or a 64-bit integer.
    let numbers = [
        "0.1",
        "1.1234567890123456789012345678901234567891",
        "1000000000000000000000000000000",
        "9223372036854775808",
        "-123456789012345678901234567890.5",
        "0.000000000000000000000000000001",
        "0",
    ];
    let mut things = String::new();
    for (index, number) in numbers.iter().enumerate() {
        let rules = format!("rules = [{{ match = \"x\", weight = {number} }}]");
        let arguments = format!("ratio = {number}\n{rules}\nanything = [{number}]");
        things += &thing(&format!("n{index}"), &arguments);
    }
    at.config(&things);
    at.apply_until_clean();
    for (index, number) in numbers.iter().enumerate() {
        let stored = at.stored(&format!("n{index}")).unwrap()["attributes"].clone();
        let found =
            [&stored["ratio"], &stored["rules"][0]["weight"], &stored["anything"]["value"][0]];
        assert_eq!(found.map(ToString::to_string), [*number; 3]);
    }
}

fn changes_type_of_dynamic_attribute(at: &Workspace) {
    let values = [
        "\"text\"",
        "12",
        "true",
        "[1, \"two\"]",
        r#"{ a = [1, "two", true, null], b = { c = toset(["x"]) } }"#,
        "tomap({ a = 1 })",
        "null",
    ];
    // Each thing gets one of the values in the first round, and the next value in the second.
    for round in 0..2 {
        let mut things = String::new();
        for (index, value) in values.iter().cycle().skip(round).take(values.len()).enumerate() {
            things += &thing(&format!("d{index}"), &format!("anything = {value}"));
        }
        at.config(&things);
        at.apply_until_clean();
    }
    let stored = |name: &str| at.stored(name).unwrap()["attributes"]["anything"].clone();
    assert_eq!(stored("d0"), json!({ "value": 12, "type": "number" }));
    assert!(stored("d5").is_null());
    assert_eq!(stored("d6"), json!({ "value": "text", "type": "string" }));
}
