//! Detection of tabs that Go's YAML parser refuses between the nodes of a block: in blank lines, before comments and after
//! the dash of a list item.

use std::collections::{BTreeMap, BTreeSet};

use granit_parser::{Event, ScalarStyle, Span, StructureStyle};

use super::YamlError;

/// The tabs before the content of lines, and the parser state that decides whether Go accepts them.
#[derive(Default)]
pub(super) struct LeadingTabs {
    /// Column of the first tab, from 0, by line. A tab after a dash has column 0.
    columns: BTreeMap<usize, usize>,
    /// Lines that begin with a tab, which Go refuses even inside a block scalar.
    unindented: BTreeSet<usize>,
    /// Indentation of each open block; 0 where the events do not show it.
    blocks: Vec<usize>,
    /// After a scalar without quotes, Go accepts tabs to the right of this column.
    accepted_after: Option<usize>,
}

impl LeadingTabs {
    pub(super) fn new(text: &str) -> Self {
        let column = |line: &str| {
            let content = line.trim_start_matches(' ');
            if content.starts_with('\t') {
                return Some(line.len() - content.len());
            }
            content.strip_prefix('-')?.trim_start_matches(' ').starts_with('\t').then_some(0)
        };
        let columns =
            (1..).zip(text.lines()).filter_map(|(number, it)| Some((number, column(it)?)));
        let unindented = (1..).zip(text.lines()).filter(|it| it.1.starts_with('\t')).map(|it| it.0);
        Self { columns: columns.collect(), unindented: unindented.collect(), ..Self::default() }
    }

    /// Checks the lines from the end of the previous event to the start of an event outside brackets.
    pub(super) fn check(
        &mut self,
        event: &Event<'_>,
        span: &Span,
        previous_line: usize,
    ) -> Result<(), YamlError> {
        let is_refused = |column: usize| self.accepted_after.is_none_or(|it| column <= it);
        let skipped = self.columns.range(previous_line + 1..);
        let mut skipped = skipped.take_while(|it| *it.0 <= span.start.line());
        let mut refused = skipped.find(|it| is_refused(*it.1)).map(|it| *it.0);
        let mut is_in_block = !self.blocks.is_empty();
        match event {
            Event::SequenceStart { style, anchor_id, tag, .. }
            | Event::MappingStart { style, anchor_id, tag, .. } => {
                self.accepted_after = None;
                if *style != StructureStyle::Flow {
                    let is_mapping = matches!(event, Event::MappingStart { .. });
                    let starts_at_key = is_mapping && *anchor_id == 0 && tag.is_none();
                    self.blocks.push(if starts_at_key { span.start.col() } else { 0 });
                    is_in_block = true;
                }
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => drop(self.blocks.pop()),
            Event::Scalar { style: ScalarStyle::Plain { .. }, .. } => {
                self.accepted_after = self.blocks.last().copied();
            }
            Event::Scalar {
                style: ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. },
                ..
            } => {
                let first = self.unindented.range(previous_line + 1..).next().copied();
                refused = first.filter(|it| *it <= span.end.line());
                self.accepted_after = Some(0);
            }
            _ => self.accepted_after = None,
        }
        refused.filter(|_| is_in_block).map_or(Ok(()), |line| Err(YamlError::Tab(line)))
    }
}
