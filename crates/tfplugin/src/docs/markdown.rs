//! Helpers that format and escape Markdown.

/// Wraps text in a code span. The text may contain backticks.
pub(super) fn code(text: &str) -> String {
    let fence = "`".repeat(longest_run(text) + 1);
    let touches = text.starts_with('`') || text.ends_with('`');
    let pad = if touches { " " } else { "" };
    format!("{fence}{pad}{text}{pad}{fence}")
}

/// Wraps text in a fenced code block for `language`. The text may contain backticks.
pub(super) fn block(language: &str, text: &str) -> String {
    let fence = "`".repeat((longest_run(text) + 1).max(3));
    format!("{fence}{language}\n{}\n{fence}\n", text.trim_end())
}

fn longest_run(text: &str) -> usize {
    text.split(|it| it != '`').map(str::len).max().unwrap_or(0)
}

/// Escapes Markdown so that `<name>` renders as text instead of HTML. Links in `<…>` and code are left unchanged.
pub(super) fn clean(markdown: &str) -> String {
    let lines = markdown.trim().lines().map(str::trim_end);
    outside_code(&lines.collect::<Vec<_>>().join("\n"), is_html)
}

/// Converts the text of a rule, which also appears in diagnostics, to one line of Markdown. Code spans are kept, and everything else is
/// escaped to render literally.
pub(super) fn inline(text: &str) -> String {
    let words: Vec<_> = text.split_whitespace().collect();
    outside_code(&words.join(" "), |before, it, after| match it {
        '*' | '|' | '\\' => true,
        // An underscore inside a word does not start emphasis.
        '_' => !is_word(before) || !is_word(after.chars().next()),
        '[' => after.contains("]("),
        it => is_html(before, it, after),
    })
}

fn is_word(it: Option<char>) -> bool {
    it.is_some_and(char::is_alphanumeric)
}

/// Returns true if the character `it` would start an HTML tag.
fn is_html(before: Option<char>, it: char, after: &str) -> bool {
    let starts = after.starts_with(|it: char| it.is_ascii_alphabetic() || "/!?".contains(it));
    let is_link = ["http://", "https://", "mailto:"].iter().any(|it| after.starts_with(it));
    it == '<' && starts && !is_link && before != Some('\\')
}

/// Puts a backslash before each character outside code for which `escapes` returns true. `escapes` receives the previous character, the
/// character itself and the remaining text.
fn outside_code(text: &str, escapes: impl Fn(Option<char>, char, &str) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    let (mut rest, mut before) = (text, None);
    while let Some(it) = rest.chars().next() {
        let code = code_length(rest);
        if 0 < code {
            out.push_str(&rest[..code]);
            (rest, before) = (&rest[code..], Some('`'));
            continue;
        }
        let after = &rest[it.len_utf8()..];
        if escapes(before, it, after) {
            out.push('\\');
        }
        out.push(it);
        (rest, before) = (after, Some(it));
    }
    out
}

/// Returns the length of the code span or block at the start of `text`, including its backticks, or 0 if there is none.
fn code_length(text: &str) -> usize {
    let run = |text: &str| text.len() - text.trim_start_matches('`').len();
    let mark = run(text);
    let mut at = mark;
    while 0 < mark
        && let Some(next) = text[at..].find('`')
    {
        let closing = run(&text[at + next..]);
        at += next + closing;
        if closing == mark {
            return at;
        }
    }
    // Backticks that are never closed are plain text.
    mark
}

/// Returns the first paragraph as one line without markup, for the front matter.
pub(super) fn summary(markdown: &str) -> String {
    let first = markdown.trim().split("\n\n").next().unwrap_or_default();
    let words: Vec<_> = first.split_whitespace().collect();
    let text = words.join(" ").replace("**", "").replace('`', "");
    without_links(&text)
}

/// Replaces each `[text](target)` with `text`.
fn without_links(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, opened)) = rest.split_once('[') {
        out.push_str(before);
        let link = opened.split_once("](").and_then(|(shown, tail)| {
            let (_, tail) = tail.split_once(')')?;
            (!shown.contains(['[', ']'])).then_some((shown, tail))
        });
        let (shown, tail) = link.unwrap_or(("[", opened));
        out.push_str(shown);
        rest = tail;
    }
    out + rest
}

/// Appends a full stop unless the text already ends with punctuation.
pub(super) fn sentence(text: &str) -> String {
    let ends = text.ends_with(['.', '!', '?', ':']);
    format!("{text}{}", if ends { "" } else { "." })
}

/// Joins names as code spans in a phrase: `a`, `b` and `c`.
pub(super) fn listed(names: &[&str]) -> String {
    let names: Vec<_> = names.iter().map(|it| code(it)).collect();
    match names.as_slice() {
        [all @ .., last] if !all.is_empty() => format!("{} and {last}", all.join(", ")),
        other => other.concat(),
    }
}

/// Formats text as a list item with the bullet `mark`, indenting its continuation lines. An item whose bullet differs from the previous
/// item's starts a new list.
pub(super) fn item(mark: char, text: &str) -> String {
    let mut out = format!("{mark} ");
    for (index, line) in text.lines().enumerate() {
        if 0 < index && !line.is_empty() {
            out.push_str("  ");
        }
        out.push_str(line);
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_html() {
        let check = |text, wanted: &str| assert_eq!(clean(text), wanted);
        check("/var/lib/etcd/<name>, 1 < 2", "/var/lib/etcd/\\<name>, 1 < 2");
        check("`a <b>` ``c ` <d>`` <e", "`a <b>` ``c ` <d>`` \\<e");
        check("```\n<a>\n```\n<b>", "```\n<a>\n```\n\\<b>");
        check("<https://example.com/> \\<a> <!-- b", "<https://example.com/> \\<a> \\<!-- b");
        check("a lone ` and <b>", "a lone ` and \\<b>");
    }

    #[test]
    fn keeps_rule_texts() {
        let check = |text, wanted: &str| assert_eq!(inline(text), wanted);
        check("a*b*c or _d_ or e_f | `g*h*`", "a\\*b\\*c or \\_d\\_ or e_f \\| `g*h*`");
        check("[a](b)  or\n[c-z]", "\\[a](b) or [c-z]");
    }

    #[test]
    fn allows_backticks_in_code() {
        assert_eq!(code("a"), "`a`");
        assert_eq!(code("a`b"), "``a`b``");
        assert_eq!(code("`a``b"), "``` `a``b ```");
        assert_eq!(block("shell", "```\n"), "````shell\n```\n````\n");
    }

    #[test]
    fn summarizes_first_paragraph() {
        let text = "A [rack](https://a.example) of\n`books`, **all** [1] of them.\n\nMore.";
        assert_eq!(summary(text), "A rack of books, all [1] of them.");
        assert_eq!(summary(""), "");
    }
}
