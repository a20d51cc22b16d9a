//! A line format with tab-separated fields. It is human-readable, preserves any text, and lets a reader detect torn lines. Does no I/O.

/// Joins `fields` with tabs and appends a line feed. Escapes backslashes and control characters.
pub(crate) fn render(fields: &[&str]) -> String {
    let mut line = fields.iter().map(|it| escape(it)).collect::<Vec<_>>().join("\t");
    line.push('\n');
    line
}

/// Splits a line, given without its line feed, into fields. Returns `None` if there are not `N` fields or an escape is malformed.
pub(crate) fn parse<const N: usize>(line: &str) -> Option<[String; N]> {
    let fields: Option<Vec<_>> = line.split('\t').map(unescape).collect();
    fields?.try_into().ok()
}

fn escape(field: &str) -> String {
    let mut text = String::with_capacity(field.len());
    for sign in field.chars() {
        if sign == '\\' || sign.is_control() {
            text.extend(sign.escape_unicode());
        } else {
            text.push(sign);
        }
    }
    text
}

fn unescape(text: &str) -> Option<String> {
    let mut parts = text.split('\\');
    let mut field = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.strip_prefix("u{")?.split_once('}')?;
        field.push(char::from_u32(u32::from_str_radix(code, 16).ok()?)?);
        field.push_str(rest);
    }
    Some(field)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn round_trips_any_text(a in any::<String>(), b in ".*[\\\\\\t\\n\\r\\x00].*") {
            let line = render(&[&a, &b]);
            prop_assert_eq!(line.matches('\n').count(), 1);
            prop_assert_eq!(parse::<2>(line.trim_end_matches('\n')), Some([a, b]));
        }
    }

    #[test]
    fn refuses_foreign_line() {
        for line in ["", "a", "a\tb\tc", "a\t\\", "a\t\\u{110000}", "a\t\\n", "a\t\\u{zz}"] {
            assert_eq!(parse::<2>(line), None, "{line:?}");
        }
    }
}
