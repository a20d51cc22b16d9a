//! Conversion of YAML to JSON by the rules of `sigs.k8s.io/yaml`, which Kubernetes applies before it decodes a file.

use std::collections::{BTreeMap, BTreeSet};

use formats::text::decode;
use granit_parser::{Event, ScalarStyle, Tag};
use serde_json::{Map, Value};

use super::{MAX_BYTES, MAX_DEPTH, Reader, YamlError, check_size, spaced_lines};

const TRUE: [&str; 11] = ["y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"];
const FALSE: [&str; 11] =
    ["n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"];
const NULL: [&str; 5] = ["", "~", "null", "Null", "NULL"];

/// Reads the first document as Kubernetes does: scalars have the types of YAML 1.1, aliases and merge keys are expanded, and
/// the last of two equal keys wins. An empty text is null.
///
/// # Errors
/// The text is not valid YAML, or exceeds [`MAX_BYTES`] or [`MAX_DEPTH`] with its aliases expanded.
pub fn to_json(text: &str) -> Result<Value, YamlError> {
    Ok(read(text, Extent::Effective)?.pop().unwrap_or_default())
}

/// Reads all documents like [`to_json`], for a caller that must not overlook any value.
///
/// # Errors
/// The text is not valid YAML, exceeds the limits of [`to_json`], or has a mapping with a duplicate key.
pub fn documents(text: &str) -> Result<Vec<Value>, YamlError> {
    read(text, Extent::Complete)
}

/// The part of a text that is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// The first document, and the last of two equal keys.
    Effective,
    /// All documents. Two equal keys are an error.
    Complete,
}

fn read(text: &str, extent: Extent) -> Result<Vec<Value>, YamlError> {
    check_size(text)?;
    let text = decode(text).replace("\r\n", "\n").replace('\r', "\n");
    let spaced = spaced_lines(&text);
    let reader = Reader::new(&text, &spaced);
    let mut converter = Converter { reader, extent, anchors: BTreeMap::new(), size: 0, deepest: 0 };
    let mut documents = Vec::new();
    while extent == Extent::Complete || documents.is_empty() {
        match converter.reader.next()? {
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {
            }
            Event::StreamEnd { .. } => break,
            event => documents.push(converter.value(event)?),
        }
    }
    Ok(documents)
}

/// A value that aliases can refer to.
struct Anchored {
    value: Value,
    size: usize,
    depth: usize,
}

struct Converter<'a> {
    reader: Reader<'a>,
    extent: Extent,
    anchors: BTreeMap<usize, Anchored>,
    /// Expanded size so far: the bytes of all scalars, and at least one byte for each value.
    size: usize,
    /// Deepest nesting inside the current value, counted from the root of the document.
    deepest: usize,
}

impl<'a> Converter<'a> {
    fn value(&mut self, event: Event<'a>) -> Result<Value, YamlError> {
        let (size_before, deepest_before) = (self.size, self.deepest);
        self.deepest = self.reader.depth;
        let (anchor, value) = match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                self.size += value.len();
                (anchor_id, scalar(&value, style, tag.as_deref()))
            }
            Event::SequenceStart { anchor_id, .. } => (anchor_id, self.sequence()?),
            Event::MappingStart { anchor_id, .. } => (anchor_id, self.mapping()?),
            Event::Alias { anchor_id, .. } => (0, self.alias(anchor_id)?),
            _ => return Err(YamlError::Unsupported("the document ends unexpectedly")),
        };
        self.size = self.size.max(size_before + 1);
        // The parser numbers anchors from 1.
        if anchor != 0 {
            let (size, depth) = (self.size - size_before, self.deepest - self.reader.depth);
            self.anchors.insert(anchor, Anchored { value: value.clone(), size, depth });
        }
        self.deepest = self.deepest.max(deepest_before);
        Ok(value)
    }

    /// Checks the limits before it copies the value, so that nested aliases cannot exhaust memory.
    fn alias(&mut self, anchor: usize) -> Result<Value, YamlError> {
        let anchored = self.anchors.get(&anchor);
        let anchored = anchored.ok_or(YamlError::Unsupported("an alias refers to itself"))?;
        self.size += anchored.size;
        self.deepest += anchored.depth;
        if MAX_BYTES < self.size {
            return Err(YamlError::AliasExpansion(self.reader.line));
        }
        if MAX_DEPTH < self.deepest {
            return Err(YamlError::TooDeep(self.reader.line));
        }
        Ok(anchored.value.clone())
    }

    fn sequence(&mut self) -> Result<Value, YamlError> {
        self.size += 1;
        let mut items = Vec::new();
        loop {
            match self.reader.next()? {
                Event::SequenceEnd { .. } => return Ok(Value::Array(items)),
                event => items.push(self.value(event)?),
            }
        }
    }

    fn mapping(&mut self) -> Result<Value, YamlError> {
        self.size += 1;
        let mut fields = Map::new();
        let mut keys = BTreeSet::new();
        loop {
            let event = self.reader.next()?;
            let is_merge = match &event {
                Event::MappingEnd { .. } => return Ok(Value::Object(fields)),
                Event::Scalar { value, style: ScalarStyle::Plain { .. }, .. } => value == "<<",
                _ => false,
            };
            let key = match self.value(event)? {
                Value::String(key) => key,
                Value::Array(_) | Value::Object(_) => {
                    return Err(YamlError::Unsupported("a mapping key is not a string"));
                }
                key => key.to_string(),
            };
            if self.extent == Extent::Complete && !keys.insert(key.clone()) {
                return Err(YamlError::Unsupported("a mapping has a duplicate key"));
            }
            let event = self.reader.next()?;
            match self.value(event)? {
                // Earlier mappings of a list take precedence.
                Value::Array(all) if is_merge => {
                    all.into_iter().rev().try_for_each(|it| merge(&mut fields, it))?;
                }
                value if is_merge => merge(&mut fields, value)?,
                value => drop(fields.insert(key, value)),
            }
        }
    }
}

fn merge(fields: &mut Map<String, Value>, other: Value) -> Result<(), YamlError> {
    let Value::Object(other) = other else {
        return Err(YamlError::Unsupported("the value of `<<` is not a mapping"));
    };
    fields.extend(other);
    Ok(())
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Value {
    let is_string = match tag {
        Some(tag) => !matches!(tag.core_suffix(), Some("int" | "float" | "bool" | "null")),
        None => !matches!(style, ScalarStyle::Plain { .. }),
    };
    match text {
        _ if is_string => text.into(),
        _ if NULL.contains(&text) => Value::Null,
        _ if TRUE.contains(&text) => true.into(),
        _ if FALSE.contains(&text) => false.into(),
        _ => number(text).unwrap_or_else(|| text.into()),
    }
}

/// Parses a number of YAML 1.1, such as `5_000`, `0x10`, `010` or `1e3`.
fn number(text: &str) -> Option<Value> {
    if !text.starts_with(|it: char| it.is_ascii_digit() || "+-.".contains(it)) {
        return None;
    }
    let text = text.replace('_', "").to_ascii_lowercase();
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let mut prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter();
    let (digits, radix) =
        prefixes.find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)))?;
    match i64::from_str_radix(digits, radix) {
        Ok(number) if !digits.starts_with(['+', '-']) => {
            Some(Value::from(if text.starts_with('-') { -number } else { number }))
        }
        // Go writes a float without a fraction as an integer, and so does `Display`.
        _ => text.parse::<f64>().ok().filter(|it| it.is_finite())?.to_string().parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn types_scalars_like_kubernetes() {
        for (texts, expected) in [
            (&["50", "+50", "5_0", "0x32", "062", "50.0", "5e1", "!!int '50'"][..], json!(50)),
            (&["'50'", "\"50\"", "!!str 50", "|-\n  50"], json!("50")),
            (&["0", "00"], json!(0)),
            (&["-1"], json!(-1)),
            (&["0.5", ".5"], json!(0.5)),
            (&["true", "yes", "On"], json!(true)),
            (&["false", "NO", "n"], json!(false)),
            (&["", "~", "null"], json!(null)),
        ] {
            for text in texts {
                assert_eq!(to_json(&format!("a: {text}")).unwrap()["a"], expected, "{text}");
            }
        }
        for text in ["50s", "1.2.3", "2026-01-01", "-inf", "0x", "tRUE", "--1"] {
            assert_eq!(to_json(&format!("a: {text}")).unwrap()["a"], text);
        }
    }

    #[test]
    fn expands_aliases_and_merge_keys() {
        let text =
            "a: &a {x: 1, z: 1}\nb: {<<: *a, z: 2}\nc: {<<: [{x: 3}, *a]}\nd: 1\nd: *a\n---\n[";
        let a = json!({"x": 1, "z": 1});
        let expected = json!({"a": a, "b": {"x": 1, "z": 2}, "c": {"x": 3, "z": 1}, "d": a});
        assert_eq!(to_json(text), Ok(expected));
        assert_eq!(to_json("# Nothing.\n"), Ok(Value::Null));
        assert!(to_json("a: &a [*a]").is_err());
    }

    #[test]
    fn overlooks_no_value_of_documents() {
        assert_eq!(documents("a: 1\n---\na: 2\n"), Ok(vec![json!({"a": 1}), json!({"a": 2})]));
        let duplicate = YamlError::Unsupported("a mapping has a duplicate key");
        assert_eq!(documents("a: 1\na: 2\n"), Err(duplicate));
    }

    #[test]
    fn refuses_tabs_where_kubernetes_does() {
        for (text, line) in [
            ("a:\n\tb: 1\n", 2),
            ("a:\r\tb: 1\r", 2),
            ("\u{feff}\ta: 1\n", 1),
            ("a: 1\n\t\nb: 2\n", 2),
            ("a: 1\n\t# Comment.\nb: 2\n", 2),
            ("a: 'x'\n\t\n", 2),
            ("\t\na: 1\n", 1),
            ("a:\n  b: 1\n  \t\nc: 2\n", 3),
            ("a:\n-\tb\n", 2),
            ("a: |\n  x\n\tb: 1\n", 3),
        ] {
            assert_eq!(to_json(text), Err(YamlError::Tab(line)), "{text:?}");
        }
        for text in [
            "a:\t1\t# Comment.\n",
            "{\n\t\"a\": 1\n\t\n}\n",
            "a: [\n\t1,\n\t]\nb: 2\n",
            "a: 'x\n\ty'\nb: 2\n",
            "a: 1\n \t\nb: 2\n",
            "a: |\n  -\tx\nb: 2\n",
            "a: |\n  x\n  \ty\nb: 2\n",
        ] {
            assert!(to_json(text).is_ok(), "{text:?}: {:?}", to_json(text));
        }
    }

    #[test]
    fn enforces_limits() {
        let comment = |bytes: usize| "#".repeat(bytes);
        assert_eq!(to_json(&comment(MAX_BYTES)), Ok(Value::Null));
        assert_eq!(to_json(&comment(MAX_BYTES + 1)), Err(YamlError::TooLarge(MAX_BYTES + 1)));

        let nested = |depth: usize, it: &str| "[".repeat(depth) + it + &"]".repeat(depth);
        assert!(to_json(&nested(MAX_DEPTH, "")).is_ok());
        for text in [nested(MAX_DEPTH + 1, ""), nested(100_000, ""), "- ".repeat(100_000)] {
            assert_eq!(to_json(&text), Err(YamlError::TooDeep(1)));
        }
        let aliased = |depth| format!("a: &a {}\nb: {}", nested(50, "1"), nested(depth, "*a"));
        assert!(to_json(&aliased(MAX_DEPTH - 51)).is_ok());
        assert_eq!(to_json(&aliased(MAX_DEPTH - 50)), Err(YamlError::TooDeep(2)));

        let mut laughs = "a0: &a0 laugh\n".to_owned();
        for level in 1..10 {
            let items = format!("*a{}, ", level - 1).repeat(10);
            writeln!(laughs, "a{level}: &a{level} [{items}]").unwrap();
        }
        assert_eq!(to_json(&laughs), Err(YamlError::AliasExpansion(7)));
    }

    proptest! {
        #[test]
        fn reads_json_unchanged(
            fields in prop::collection::btree_map("[a-z<~]{0,3}", ("[ -~]{0,8}", any::<i32>()), 0..4),
        ) {
            let value = json!(fields);
            prop_assert_eq!(to_json(&format!("{value:#}")), Ok(value));
        }

        #[test]
        fn survives_any_text(text in "([a1 \t\n:,#'\\[\\]{}|-]|&a |\\*a |<<: ){0,30}") {
            let _ = to_json(&text);
        }
    }
}
