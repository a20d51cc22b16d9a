//! The comparison of the states in which two runs have ended.

use tfplugin::value::{Datum, Set};

/// Formats a value with the elements of a set sorted, because an import may return them in another order than the configuration.
pub(super) fn plain(value: &Datum) -> String {
    let Datum::Set(Set(items)) = value else { return format!("{value:?}") };
    let mut items: Vec<_> = items.iter().map(|it| format!("{it:?}")).collect();
    items.sort();
    format!("{items:?}")
}

/// Asserts that two runs ended in the same state, and prints the lines that differ.
#[track_caller]
pub(crate) fn assert_same_state(
    reported: &str,
    found: &[String],
    expected: &[String],
    history: &str,
) {
    let only = |lines: &[String], others: &[String]| {
        let only = lines.iter().filter(|it| !others.contains(it));
        only.map(|it| format!("\n  {it}")).collect::<Vec<_>>().concat()
    };
    assert!(
        found == expected,
        "{reported}:\nonly in this run:{}\nonly in the undisturbed run:{}\n{history}",
        only(found, expected),
        only(expected, found)
    );
}

/// Masks IDs, digests, keys and certificates, which differ between runs.
pub(crate) fn mask_random_values(text: &str) -> String {
    let mut found = String::new();
    let mut parts = text.split("-----BEGIN ");
    found.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let rest = part.rsplit_once("-----").map_or("", |(_, rest)| rest);
        found.push_str("(PEM)");
        found.push_str(rest);
    }
    let (mut plain, mut run) = (String::new(), String::new());
    for character in found.chars().chain(['\n']) {
        if character.is_ascii_hexdigit() || (character == '-' && 8 <= run.len()) {
            run.push(character);
            continue;
        }
        plain.push_str(if 12 <= run.len() { "#" } else { &run });
        run.clear();
        plain.push(character);
    }
    plain
}
