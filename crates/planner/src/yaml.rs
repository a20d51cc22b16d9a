//! YAML that people write, as far as it is needed to find out what a file holds, and YAML for binaries. JSON is YAML.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::iter::{once, repeat};

use granit_parser::{Event, Parser, ScanError, Span, StructureStyle};

/// A value. Without tags and types: a number is its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Node {
    /// A scalar.
    Text(String),
    /// A sequence.
    List(Vec<Self>),
    /// A mapping, in the order of its fields.
    Map(Vec<(String, Self)>),
}

/// Why a text was not read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum YamlError {
    /// Only between brackets may a line begin so.
    #[error("line {0} is indented with a tab: YAML takes spaces")]
    Tab(usize),
    /// It is not YAML.
    #[error("line {line}, column {column}: {reason}")]
    Syntax {
        /// From 1.
        line: usize,
        /// From 1.
        column: usize,
        /// In the words of the parser.
        reason: String,
    },
    /// It is YAML that is not understood here.
    #[error("{0}")]
    Unsupported(&'static str),
}

impl Node {
    /// Whether nothing is written there.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Text(it) if ["", "~", "null"].contains(&it.as_str()))
    }

    /// The value of a field, if this is a mapping that has it.
    pub fn field(&self, name: &str) -> Option<&Self> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|it| it.0 == name).map(|it| &it.1)
    }

    /// The items, if this is a sequence.
    pub fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { &[] }
    }

    /// The text, if this is a scalar.
    pub fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// A document. Each scalar is in quotes, so that it stays one text, whatever is in it; names of fields are not.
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

    /// Indented, the first one by this.
    fn lines_after(&self, first: &'static str) -> Vec<String> {
        let starts = once(first).chain(repeat("  "));
        starts.zip(self.lines()).map(|(start, line)| format!("{start}{line}")).collect()
    }
}

/// A scalar.
pub(crate) fn text(it: &str) -> Node {
    Node::Text(it.to_owned())
}

/// A mapping, without the fields that have no value.
pub(crate) fn map<const N: usize>(fields: [(&str, Option<Node>); N]) -> Node {
    Node::Map(fields.into_iter().filter_map(|(name, it)| Some((name.to_owned(), it?))).collect())
}

/// A sequence. None: it would be empty.
pub(crate) fn list(items: impl Iterator<Item = Node>) -> Option<Node> {
    let items: Vec<_> = items.collect();
    (!items.is_empty()).then_some(Node::List(items))
}

/// In double quotes, as YAML and JSON read it.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for sign in text.chars() {
        match sign {
            '"' | '\\' => quoted.extend(['\\', sign]),
            '\n' => quoted.push_str("\\n"),
            // YAML has no place for them, or ends a line there.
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

/// All documents of a text.
///
/// # Errors
/// Where it is not YAML, or has what is not understood here.
pub fn parse(text: &str) -> Result<Vec<Node>, YamlError> {
    // The parser takes tabs here and there. Binaries in Go take them between brackets, and nowhere else: so it sees spaces,
    // and lines are judged by what begins in them.
    let spaced: String = text.split_inclusive('\n').map(spaced).collect();
    let events = Parser::new_from_str(&spaced);
    let mut reader = Reader { events, tabbed: tabbed(text), flow: 0 };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            Event::StreamEnd { .. } => return Ok(documents),
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {
            }
            event => documents.push(reader.node(event)?),
        }
    }
}

/// The indentation of a line, and the rest.
fn indentation(line: &str) -> (&str, &str) {
    line.split_at(line.len() - line.trim_start_matches([' ', '\t']).len())
}

/// Indented with spaces alone.
fn spaced(line: &str) -> String {
    let (blanks, content) = indentation(line);
    blanks.replace('\t', "        ") + content
}

/// Lines whose indentation has a tab, from 1.
fn tabbed(text: &str) -> BTreeSet<usize> {
    let is_tabbed = |line: &str| {
        let (blanks, content) = indentation(line);
        blanks.contains('\t') && !content.trim().is_empty()
    };
    (1..).zip(text.lines()).filter(|(_, it)| is_tabbed(it)).map(|(number, _)| number).collect()
}

struct Reader<Events> {
    events: Events,
    tabbed: BTreeSet<usize>,
    /// How many brackets are open.
    flow: usize,
}

impl<'a, Events: Iterator<Item = Result<(Event<'a>, Span), ScanError>>> Reader<Events> {
    fn next(&mut self) -> Result<Event<'a>, YamlError> {
        let next = self.events.next().ok_or(YamlError::Unsupported("it ends early"))?;
        let (event, span) = next.map_err(|error| {
            let at = error.marker();
            // Of a text that continues in the next line, the beginning is named.
            if let Some(line) = self.tabbed.range(at.line()..=at.line() + 1).next() {
                return YamlError::Tab(*line);
            }
            YamlError::Syntax { line: at.line(), column: at.col() + 1, reason: error.info() }
        })?;
        let line = span.start.line();
        let is_node = matches!(
            event,
            Event::Scalar { .. } | Event::SequenceStart { .. } | Event::MappingStart { .. }
        );
        if self.flow == 0 && is_node && self.tabbed.contains(&line) {
            return Err(YamlError::Tab(line));
        }
        match &event {
            Event::SequenceStart { style, .. } | Event::MappingStart { style, .. }
                if self.flow != 0 || *style == StructureStyle::Flow =>
            {
                self.flow += 1;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                self.flow = self.flow.saturating_sub(1);
            }
            _ => {}
        }
        Ok(event)
    }

    fn node(&mut self, event: Event<'a>) -> Result<Node, YamlError> {
        match event {
            Event::Scalar { value, .. } => Ok(Node::Text(value.into_owned())),
            Event::SequenceStart { .. } => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        Event::SequenceEnd { .. } => return Ok(Node::List(items)),
                        event => items.push(self.node(event)?),
                    }
                }
            }
            Event::MappingStart { .. } => {
                let mut entries: Vec<(String, Node)> = Vec::new();
                loop {
                    let key = match self.next()? {
                        Event::MappingEnd { .. } => return Ok(Node::Map(entries)),
                        event => self.node(event)?,
                    };
                    let Node::Text(key) = key else {
                        return Err(YamlError::Unsupported("the name of a field is not a text"));
                    };
                    if entries.iter().any(|it| it.0 == key) {
                        return Err(YamlError::Unsupported("a mapping has a field twice"));
                    }
                    let event = self.next()?;
                    entries.push((key, self.node(event)?));
                }
            }
            _ => Err(YamlError::Unsupported(
                "it has an alias (`*name`): write out what it stands for",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_it_prints() {
        let text = |it: &str| Node::Text(it.to_owned());
        let inner = Node::Map(vec![
            ("a".to_owned(), text("x: \"y\" \\ # z\n\t\u{85}\u{2028}é")),
            ("b".to_owned(), Node::List(vec![text("1"), text("")])),
        ]);
        let node = Node::Map(vec![("c".to_owned(), Node::List(vec![inner.clone(), inner]))]);
        assert_eq!(parse(&node.print()), Ok(vec![node]));
    }
}
