//! The warning about fields that a program ignores in a document of the user.

use planner::control_plane::UnknownField;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

/// The number of unknown fields that a warning lists.
const SHOWN: usize = 10;

/// Returns the warning for the document at this attribute, if it has unknown fields.
pub(crate) fn unknown_fields_warning(at: Path, fields: &[UnknownField]) -> Option<Diagnostic> {
    if fields.is_empty() {
        return None;
    }
    let mut lines: Vec<_> = fields.iter().take(SHOWN).map(ToString::to_string).collect();
    lines.extend((SHOWN < fields.len()).then(|| format!("and {} more", fields.len() - SHOWN)));
    let warning = Diagnostic::warning(format!("`{at}` has unknown fields"), lines.join("\n"))
        .hint("Such a field has no effect, and a rule without it may match more than you intend. Correct its name and its place, or remove it.");
    Some(warning.at(at))
}
