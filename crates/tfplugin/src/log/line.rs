//! Formatting of a log line. It does no I/O.

use std::time::SystemTime;

use jiff::Timestamp;
use serde_json::{Map, Value};
use tracing::Level;

/// The maximum size of a line. go-plugin cuts lines at 64 KiB, and a cut line is invalid JSON and loses its level.
pub(super) const LIMIT: usize = 60 << 10;
/// The size to which each string field is truncated when a line is too long.
const FIELD_LIMIT: usize = 1 << 10;
const CUT: &str = "… (cut)";

/// One log record.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) at: SystemTime,
    pub(super) level: Level,
    pub(super) module: String,
    /// The source location, as `file:line`.
    pub(super) caller: Option<String>,
    pub(super) message: String,
    pub(super) fields: Map<String, Value>,
}

impl Line {
    /// Renders the record as a JSON object followed by a line feed, in at most [`LIMIT`] bytes.
    ///
    /// The message, level and timestamp are always strings, because go-plugin panics otherwise. The timestamp always has six fractional
    /// digits, because go-plugin otherwise treats the whole line as raw text.
    pub(super) fn render(mut self) -> String {
        let text = self.object();
        if text.len() < LIMIT {
            return text + "\n";
        }
        let message = std::mem::take(&mut self.message);
        shorten(&mut self.fields);
        if LIMIT / 2 < self.object().len() {
            self.fields.clear();
        }
        self.message = cut(&message, LIMIT - 1 - self.object().len());
        self.object() + "\n"
    }

    fn object(&self) -> String {
        // Names that start with `@` are reserved for hclog, so such fields are dropped.
        let fields = self.fields.iter().filter(|(name, _)| !name.starts_with('@'));
        let mut all: Map<_, _> = fields.map(|(name, it)| (name.clone(), it.clone())).collect();
        all.insert("@level".to_owned(), level(self.level).into());
        all.insert("@message".to_owned(), self.message.clone().into());
        all.insert("@module".to_owned(), self.module.clone().into());
        all.insert("@timestamp".to_owned(), timestamp(self.at).into());
        if let Some(caller) = &self.caller {
            all.insert("@caller".to_owned(), caller.clone().into());
        }
        Value::Object(all).to_string()
    }
}

fn level(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        Level::DEBUG => "debug",
        Level::TRACE => "trace",
    }
}

fn timestamp(at: SystemTime) -> String {
    format!("{:.6}", Timestamp::try_from(at).unwrap_or_default())
}

/// Formats a timestamp without fractional seconds, for human readers.
pub(super) fn timestamp_in_seconds(at: SystemTime) -> String {
    format!("{:.0}", Timestamp::try_from(at).unwrap_or_default())
}

fn shorten(fields: &mut Map<String, Value>) {
    for field in fields.values_mut() {
        if let Value::String(text) = field {
            *text = cut(text, FIELD_LIMIT);
        }
    }
}

/// Truncates `text` so that it takes at most `limit` bytes inside a JSON string, including the truncation marker.
fn cut(text: &str, limit: usize) -> String {
    let mut left = limit.saturating_sub(CUT.len());
    let mut whole = limit;
    let mut end = 0;
    for (at, char) in text.char_indices() {
        let size = escaped(char);
        if size <= left {
            left -= size;
            end = at + char.len_utf8();
        } else {
            left = 0;
        }
        let Some(rest) = whole.checked_sub(size) else { return format!("{}{CUT}", &text[..end]) };
        whole = rest;
    }
    text.to_owned()
}

fn escaped(char: char) -> usize {
    match char {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        '\0'..='\u{1f}' => 6,
        _ => char.len_utf8(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    fn line(message: &str, fields: &Value) -> Line {
        Line {
            at: SystemTime::UNIX_EPOCH + Duration::from_micros(1_700_000_000_000_042),
            level: Level::WARN,
            module: "ha".to_owned(),
            caller: Some("src/a.rs:7".to_owned()),
            message: message.to_owned(),
            fields: fields.as_object().unwrap().clone(),
        }
    }

    fn parsed(text: &str) -> Value {
        assert!(text.len() <= LIMIT, "{} bytes", text.len());
        assert_eq!(text.find('\n'), Some(text.len() - 1));
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn writes_hclog_line() {
        let fields = json!({ "tf_rpc": "Read", "n": 3, "ok": true, "@level": 5 });
        assert_eq!(
            line("two\nlines", &fields).render(),
            "{\"@caller\":\"src/a.rs:7\",\"@level\":\"warn\",\"@message\":\"two\\nlines\",\"@module\":\"ha\",\
             \"@timestamp\":\"2023-11-14T22:13:20.000042Z\",\"n\":3,\"ok\":true,\"tf_rpc\":\"Read\"}\n"
        );
    }

    #[test]
    fn truncates_long_message() {
        for letter in ["a", "ü", "\"", "\u{1}"] {
            let text = line(&letter.repeat(100_000), &json!({ "kept": "x" })).render();
            assert!(LIMIT - 16 < text.len(), "{letter:?} leaves {} bytes", text.len());
            let parsed = parsed(&text);
            assert!(parsed["@message"].as_str().unwrap().ends_with(CUT));
            assert_eq!(parsed["kept"], "x");
        }
    }

    #[test]
    fn truncates_fields_first() {
        let text = line("short", &json!({ "state": "x".repeat(100_000) })).render();
        let parsed = parsed(&text);
        assert_eq!(parsed["@message"], "short");
        assert_eq!(parsed["state"].as_str().unwrap().len(), FIELD_LIMIT);
    }

    #[test]
    fn omits_surplus_fields() {
        let fields: Map<_, _> =
            (0..100).map(|at| (format!("f{at}"), json!("x".repeat(2000)))).collect();
        let text = line("short", &Value::Object(fields)).render();
        assert_eq!(parsed(&text)["@message"], "short");
    }

    #[test]
    fn keeps_whole_fields() {
        assert_eq!(cut("short", 5), "short");
        assert_eq!(cut("0123456789abcdef", 12), format!("012{CUT}"));
    }
}
