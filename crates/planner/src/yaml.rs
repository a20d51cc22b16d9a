//! A reader of YAML and JSON by the rules of Kubernetes (ADR 0042), and a writer for generated configuration.

mod json;
mod tabs;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::iter::{once, repeat};

use granit_parser::{ErrorKind, Event, Parser, ScanError, StrInput, StructureStyle};

pub use self::json::{documents, to_json};
use self::tabs::LeadingTabs;

/// Maximum size of a document in bytes, also with its aliases expanded. A host's record, which holds the configured
/// documents, has the same limit.
pub const MAX_BYTES: usize = 1 << 20;

/// Maximum nesting of sequences and mappings.
pub const MAX_DEPTH: usize = 100;

/// A value of a generated document, whose scalars are all strings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// A scalar.
    Text(String),
    /// A sequence.
    List(Vec<Self>),
    /// A mapping, in the order of its fields.
    Map(Vec<(String, Self)>),
}

/// The reason why a text cannot be read as YAML.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum YamlError {
    /// This line is indented with a tab, which is allowed only between brackets.
    #[error("line {0} is indented with a tab: YAML requires spaces")]
    Tab(usize),
    /// The text is not valid YAML.
    #[error("line {line}, column {column}: {reason}")]
    Syntax {
        /// Line number, starting at 1.
        line: usize,
        /// Column number, starting at 1.
        column: usize,
        /// The parser's error message.
        reason: String,
    },
    /// The text uses a YAML construct that this module does not support.
    #[error("{0}")]
    Unsupported(&'static str),
    /// A syntax error by the YAML specification that Go's parser accepts, such as `"a"#comment`.
    #[error("{0}")]
    Nonstandard(Box<Self>),
    /// The text has this many bytes, which is more than [`MAX_BYTES`].
    #[error("the document has {0} bytes, and the limit is 1 MiB ({MAX_BYTES} bytes): shorten it")]
    TooLarge(usize),
    /// The nesting exceeds [`MAX_DEPTH`] in this line.
    #[error("line {0} is nested more than {MAX_DEPTH} levels deep: reduce the nesting")]
    TooDeep(usize),
    /// The alias in this line expands the document beyond [`MAX_BYTES`].
    #[error(
        "the alias in line {0} expands the document beyond the limit of 1 MiB: use fewer aliases"
    )]
    AliasExpansion(usize),
}

impl Node {
    /// Renders the node as a document. Scalar values are quoted, so that any content stays one string. Keys are not quoted.
    pub fn print(&self) -> String {
        self.lines().into_iter().flat_map(|it| [it, "\n".to_owned()]).collect()
    }

    fn lines(&self) -> Vec<String> {
        match self {
            Self::Text(text) => vec![quoted(text)],
            Self::List(items) => items.iter().flat_map(|it| it.lines_after("- ")).collect(),
            Self::Map(fields) => fields
                .iter()
                .flat_map(|(name, value)| match value {
                    Self::Text(text) => vec![format!("{name}: {}", quoted(text))],
                    _ => once(format!("{name}:")).chain(value.lines_after("  ")).collect(),
                })
                .collect(),
        }
    }

    /// Renders the lines with `first` before the first line, and two spaces before each other line.
    fn lines_after(&self, first: &'static str) -> Vec<String> {
        let starts = once(first).chain(repeat("  "));
        starts.zip(self.lines()).map(|(start, line)| format!("{start}{line}")).collect()
    }
}

/// Creates a scalar.
pub(crate) fn text(it: &str) -> Node {
    Node::Text(it.to_owned())
}

/// Creates a mapping, and omits the fields that are `None`.
pub(crate) fn map<const N: usize>(fields: [(&str, Option<Node>); N]) -> Node {
    Node::Map(fields.into_iter().filter_map(|(name, it)| Some((name.to_owned(), it?))).collect())
}

/// Creates a sequence, or returns `None` if there are no items.
pub(crate) fn list(items: impl Iterator<Item = Node>) -> Option<Node> {
    let items: Vec<_> = items.collect();
    (!items.is_empty()).then_some(Node::List(items))
}

/// Renders a double-quoted string that is valid in both YAML and JSON.
pub(crate) fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for sign in text.chars() {
        match sign {
            '"' | '\\' => quoted.extend(['\\', sign]),
            '\n' => quoted.push_str("\\n"),
            // YAML forbids these characters or treats them as line breaks.
            _ if sign.is_control() || "\u{2028}\u{2029}\u{feff}".contains(sign) => {
                // Writing to a string cannot fail.
                let _ = write!(quoted, "\\u{:04x}", u32::from(sign));
            }
            _ => quoted.push(sign),
        }
    }
    quoted.push('"');
    quoted
}

/// Checks only the size limit.
///
/// # Errors
/// The text is larger than [`MAX_BYTES`].
pub fn check_size(text: &str) -> Result<(), YamlError> {
    if MAX_BYTES < text.len() { Err(YamlError::TooLarge(text.len())) } else { Ok(()) }
}

/// Replaces tabs in the indentation with spaces. The parser accepts such tabs in more places than Go's parser, which accepts
/// them only between brackets. So the parser sees spaces, and [`Reader`] checks the lines that had tabs.
fn spaced_lines(text: &str) -> String {
    text.split_inclusive('\n').map(spaced).collect()
}

/// Splits a line into its indentation and its content.
fn indentation(line: &str) -> (&str, &str) {
    line.split_at(line.len() - line.trim_start_matches([' ', '\t']).len())
}

/// Replaces each tab in a line's indentation with spaces.
fn spaced(line: &str) -> String {
    let (blanks, content) = indentation(line);
    blanks.replace('\t', "        ") + content
}

/// Returns the numbers, starting at 1, of the non-blank lines whose indentation has a tab.
fn tabbed(text: &str) -> BTreeSet<usize> {
    let is_tabbed = |line: &str| {
        let (blanks, content) = indentation(line);
        blanks.contains('\t') && !content.trim().is_empty()
    };
    (1..).zip(text.lines()).filter(|(_, it)| is_tabbed(it)).map(|(number, _)| number).collect()
}

/// Parser events, checked for tabs and for the nesting limit.
struct Reader<'a> {
    text: &'a str,
    events: Parser<'a, StrInput<'a>>,
    /// Lines in which no node may begin outside brackets.
    tabbed: BTreeSet<usize>,
    /// Tabs in other lines.
    leading_tabs: LeadingTabs,
    /// Number of open brackets.
    flow: usize,
    /// Number of open sequences and mappings.
    depth: usize,
    /// Line in which the previous event ended.
    line: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader of `spaced`, which is the result of [`spaced_lines`] for `text`.
    fn new(text: &str, spaced: &'a str) -> Self {
        Self {
            text: spaced,
            events: Parser::new_from_str(spaced),
            tabbed: tabbed(text),
            leading_tabs: LeadingTabs::new(text),
            flow: 0,
            depth: 0,
            line: 0,
        }
    }

    fn next(&mut self) -> Result<Event<'a>, YamlError> {
        let next =
            self.events.next().ok_or(YamlError::Unsupported("the document ends unexpectedly"))?;
        let (event, span) = next.map_err(|error| self.explain(&error))?;
        let line = span.start.line();
        let is_node = matches!(
            event,
            Event::Scalar { .. } | Event::SequenceStart { .. } | Event::MappingStart { .. }
        );
        if self.flow == 0 && is_node && self.tabbed.contains(&line) {
            return Err(YamlError::Tab(line));
        }
        if self.flow == 0 {
            self.leading_tabs.check(&event, &span, self.line)?;
        }
        match &event {
            Event::StreamStart { .. } | Event::DocumentStart { .. } => return Ok(event),
            Event::SequenceStart { style, .. } | Event::MappingStart { style, .. } => {
                self.depth += 1;
                self.flow += usize::from(self.flow != 0 || *style == StructureStyle::Flow);
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                self.depth = self.depth.saturating_sub(1);
                self.flow = self.flow.saturating_sub(1);
            }
            _ => {}
        }
        self.line = span.end.line();
        if MAX_DEPTH < self.depth { Err(YamlError::TooDeep(line)) } else { Ok(event) }
    }

    fn explain(&self, error: &ScanError) -> YamlError {
        let at = error.marker();
        // The scanner reads ahead, and can reach its own, higher limit first.
        if matches!(error.kind(), ErrorKind::RecursionLimitExceeded) {
            return YamlError::TooDeep(at.line());
        }
        let syntax =
            YamlError::Syntax { line: at.line(), column: at.col() + 1, reason: error.info() };
        let is_accepted_by_go = match error.kind() {
            ErrorKind::CommentNotSeparated | ErrorKind::PlainScalarStartsWithDashFlowIndicator => {
                true
            }
            ErrorKind::UnknownQuotedScalarEscape => self.text.contains("\\'"),
            _ => false,
        };
        if is_accepted_by_go {
            return YamlError::Nonstandard(Box::new(syntax));
        }
        // For a scalar that continues in the next line, the parser reports the line in which it begins.
        if let Some(line) = self.tabbed.range(at.line()..=at.line() + 1).next() {
            return YamlError::Tab(*line);
        }
        syntax
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_it_prints() {
        let odd = "x: \"y\" \\ # z\n\t\u{85}\u{2028}é";
        let inner = map([("a", Some(text(odd))), ("b", list(["1", ""].into_iter().map(text)))]);
        let node = map([("c", Some(Node::List(vec![inner.clone(), inner])))]);
        let inner = serde_json::json!({"a": odd, "b": ["1", ""]});
        assert_eq!(documents(&node.print()), Ok(vec![serde_json::json!({"c": [inner, inner]})]));
    }
}
