//! Validation and comparison of record values, which the state keeps in the user's spelling.

use std::collections::{BTreeMap, BTreeSet};

use planner::dns::{Data, Records, Type};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use super::DnsRecordModel;

/// The maximum total size of the records, in bytes. A DNS message holds 65535 bytes, including the names and the signature.
const MAX_RECORD_SET_BYTES: usize = 60_000;

/// Reports records that are invalid for their type or duplicated, a CNAME with several targets, and a set that is too large.
pub(super) fn check(config: &DnsRecordModel) -> Diagnostics {
    let mut reported = Diagnostics::new();
    let mut error = |summary: &str, detail: String| {
        reported.push(Diagnostic::error(summary, detail).at(Path::root("records")));
    };
    let ty = config.r#type.known().and_then(|it| it.parse::<Type>().ok());
    let (Some(ty), Some(texts)) = (ty, config.records.known()) else { return reported };
    let mut seen: BTreeMap<Data, &String> = BTreeMap::new();
    for text in texts {
        match Data::parse(ty, text) {
            Err(err) => {
                let mut detail = format!("{err}");
                if let Some(source) = std::error::Error::source(&err) {
                    detail = format!("{detail}: {source}");
                }
                error(&format!("Invalid record of type {ty}"), format!("{detail}."));
            }
            Ok(data) => {
                if let Some(other) = seen.insert(data, text) {
                    let detail = format!("{other:?} and {text:?} are the same record.");
                    error("Duplicate DNS record", format!("{detail} Remove one of them."));
                }
            }
        }
    }
    if ty == Type::Cname && 1 < texts.len() {
        let detail =
            format!("A CNAME must have exactly one target, but `records` has {}.", texts.len());
        error("A CNAME has several targets", detail);
    }
    let bytes: usize = texts.iter().map(String::len).sum();
    if MAX_RECORD_SET_BYTES < bytes {
        let detail =
            format!("The records total {bytes} bytes, but the maximum is {MAX_RECORD_SET_BYTES}.");
        error("The records do not fit into one DNS message", detail);
    }
    reported
}

/// Returns true if both sets contain the same records, however they are spelled. An unknown or invalid set equals nothing.
pub(super) fn are_same(
    ty: Type,
    one: &Value<BTreeSet<String>>,
    other: &Value<BTreeSet<String>>,
) -> bool {
    let read = |texts: &Value<BTreeSet<String>>| -> Option<BTreeSet<Data>> {
        texts.known()?.iter().map(|it| Data::parse(ty, it).ok()).collect()
    };
    read(one).is_some_and(|it| Some(it) == read(other))
}

/// Formats the observed records, using the spelling in `own` for each record that it contains.
pub(super) fn in_spelling_of(own: &BTreeSet<String>, seen: &Records, ty: Type) -> BTreeSet<String> {
    let own: BTreeMap<_, _> =
        own.iter().filter_map(|it| Some((Data::parse(ty, it).ok()?, it))).collect();
    let word = |data: &Data| own.get(data).map_or_else(|| data.to_string(), |it| (*it).clone());
    seen.data.iter().map(word).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(texts: &str) -> BTreeSet<String> {
        texts.split(' ').map(str::to_owned).collect()
    }

    fn check_of(ty: &str, texts: &str) -> Vec<String> {
        let config = DnsRecordModel {
            r#type: ty.into(),
            records: set(texts).into(),
            ..DnsRecordModel::default()
        };
        check(&config).iter().map(|it| it.detail().to_owned()).collect()
    }

    #[test]
    fn reports_each_invalid_record() {
        let check = |ty, texts: &str, wanted: &[&str]| {
            let reported = check_of(ty, texts);
            assert_eq!(reported.len(), wanted.len(), "{reported:?}");
            for (reported, wanted) in reported.iter().zip(wanted) {
                assert!(reported.contains(wanted), "{reported}");
            }
        };
        check("A", "10.0.0.1 10.0.0.2", &[]);
        check("A", "10.0.0.1 ::1 x", &["\"::1\" is not an IPv4", "\"x\" is not an IPv4"]);
        check("AAAA", "::1 0::1", &["\"0::1\" and \"::1\" are the same record"]);
        check("CNAME", "a.b A.b.", &["are the same", "`records` has 2"]);
        check("CNAME", "a_b..c", &["is not a valid DNS name: a label is empty"]);
        check("TXT", &"x".repeat(60_001), &["the maximum is 60000"]);
    }

    #[test]
    fn keeps_spelling_of_user() {
        let own = set("2001:DB8:0::1 ::2");
        let data = ["2001:db8::1", "::3"].map(|it| Data::parse(Type::Aaaa, it).unwrap());
        let seen = Records { ttl: 30, data: data.into() };
        assert_eq!(in_spelling_of(&own, &seen, Type::Aaaa), set("2001:DB8:0::1 ::3"));
    }

    #[test]
    fn equates_spellings() {
        let check = |ty, one: &str, other: &str, same: bool| {
            assert_eq!(are_same(ty, &set(one).into(), &set(other).into()), same, "{one} {other}");
        };
        check(Type::Aaaa, "::1 ::2", "0::2 0::1", true);
        check(Type::Aaaa, "::1", "::1 ::2", false);
        check(Type::Cname, "A.test.", "a.test", true);
        check(Type::Txt, "A", "a", false);
        assert!(!are_same(Type::A, &Value::Unknown, &Value::Unknown));
    }
}
