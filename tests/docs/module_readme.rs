//! Generator for the tables of inputs and outputs in the README of the Terraform module. It reads the `.tf` files as text and relies on
//! the layout of `terraform fmt`.

use std::fs;

use tfplugin::docs::Page;

use crate::module::blocks;
use crate::{repository, tree};

const END_MARKER: &str = "<!-- End of generated section. -->";

#[test]
fn keeps_tables_current() {
    let dir = repository().join("modules/control-plane");
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    let source = |name: &str| format!("\n{}", read(name));
    let text =
        replace_section(&read("README.md"), "variables.tf", &inputs(&source("variables.tf")));
    let text = replace_section(&text, "outputs.tf", &outputs(&source("outputs.tf")));
    tree::compare("1", &dir, &[Page { path: "README.md".to_owned(), text }], |_| false);
}

#[test]
fn renders_types_defaults_and_descriptions() {
    let variables = r#"
## Heading

variable "a" {
  description = "Either \"x\" | \"y\"."
  type        = string

  validation {
    condition = true
  }
}

variable "b" {
  description = "Objects."
  type = map(object({
    c = object({ nested = string, other = number })

    default = optional(list(string), [])
  }))
  default   = {}
  ephemeral = true
}
"#;
    let expected = r#"### Heading

| name | type | default | description |
|---|---|---|---|
| `a` | `string` | required | Either "x" \| "y". |
| `b` | ephemeral `map(object)`: `c` (required), `default` | `{}` | Objects. |"#;
    assert_eq!(inputs(variables), expected);
}

/// Replaces the text between the markers of the section that is generated from `file`.
fn replace_section(readme: &str, file: &str, section: &str) -> String {
    let marker = format!("<!-- Generated from {file} by `make docs`. Do not edit. -->");
    let (before, rest) = readme.split_once(&marker).unwrap_or_else(|| panic!("missing: {marker}"));
    let (_, after) = rest.split_once(END_MARKER).unwrap_or_else(|| panic!("missing: {END_MARKER}"));
    format!("{before}{marker}\n\n{section}\n\n{END_MARKER}{after}")
}

/// Renders a heading and a table of variables for each `## Heading` comment in `text`.
fn inputs(text: &str) -> String {
    let mut sections = text.split("\n## ");
    let ungrouped = blocks(sections.next().unwrap(), "variable");
    assert!(ungrouped.is_empty(), "variables before the first `## Heading`: {ungrouped:?}");
    let tables = sections.map(|section| {
        let heading = section.lines().next().unwrap();
        let header = "| name | type | default | description |\n|---|---|---|---|";
        let rows: Vec<_> = blocks(section, "variable").into_iter().map(input_row).collect();
        format!("### {heading}\n\n{header}\n{}", rows.join("\n"))
    });
    tables.collect::<Vec<_>>().join("\n\n")
}

fn input_row((name, block): (&str, &str)) -> String {
    let is_ephemeral = argument(block, "ephemeral").is_some_and(|it| it == "true");
    let prefix = if is_ephemeral { "ephemeral " } else { "" };
    let summary = type_summary(&argument(block, "type").unwrap_or_else(|| "any".to_owned()));
    let default = argument(block, "default")
        .map_or_else(|| "required".to_owned(), |it| format!("`{}`", it.replace('\n', " ")));
    format!("| `{name}` | {prefix}{summary} | {default} | {} |", description(name, block))
}

fn outputs(text: &str) -> String {
    let row = |(name, block)| format!("| `{name}` | {} |", description(name, block));
    let rows: Vec<_> = blocks(text, "output").into_iter().map(row).collect();
    format!("| name | description |\n|---|---|\n{}", rows.join("\n"))
}

/// Returns the description of a block as the text of a Markdown table cell.
fn description(name: &str, block: &str) -> String {
    let literal = argument(block, "description").unwrap_or_default();
    let text = literal.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let text = text.unwrap_or_else(|| panic!("{name} needs a description in double quotes"));
    text.replace("\\\"", "\"").replace('|', "\\|")
}

/// Returns the source text of a block's own argument `name`, which can span several lines.
fn argument(block: &str, name: &str) -> Option<String> {
    let (_, rest) = block.split_once(&format!("\n  {name} "))?;
    let (_, rest) = rest.split_once("= ")?;
    // The value ends before the block's next argument, nested block or comment.
    let starts_item = |c: char| c.is_alphabetic() || c == '#';
    let continues =
        |line: &&str| !line.strip_prefix("  ").is_some_and(|it| it.starts_with(starts_item));
    let lines: Vec<_> = rest.lines().take_while(continues).map(str::trim).collect();
    Some(lines.join("\n").trim_end().to_owned())
}

/// Renders a type constraint. For an object, or a collection of objects, lists only the names of the top-level fields.
fn type_summary(constraint: &str) -> String {
    let Some((collection, body)) = constraint.split_once("object({") else {
        return format!("`{constraint}`");
    };
    let mut depth = 0;
    let ends_field = |c: char| {
        match c {
            '(' | '{' | '[' => depth += 1,
            ')' | '}' | ']' => depth -= 1,
            _ => (),
        }
        depth == 0 && matches!(c, ',' | '\n')
    };
    let fields = body.split(ends_field).filter(|it| !it.starts_with('#'));
    let fields = fields.filter_map(|it| it.split_once(" = ")).map(|(name, field_type)| {
        let note = if field_type.starts_with("optional(") { "" } else { " (required)" };
        format!("`{}`{note}", name.trim())
    });
    let closing = ")".repeat(collection.matches('(').count());
    format!("`{collection}object{closing}`: {}", fields.collect::<Vec<_>>().join(", "))
}
