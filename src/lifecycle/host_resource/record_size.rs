//! The check that a configuration fits into the record that hosts store.

use formats::size::Size;
use serde_json::json;
use tfplugin::diagnostics::Diagnostic;
use tfplugin::model::Model;
use tfplugin::path::Path;

use crate::lifecycle::recorded_config::applied;

/// The size of the largest record that an agent stores.
const LIMIT: u64 = 1 << 20;
/// The room for the other fields of a record.
const RESERVE: u64 = 2048;

/// Refuses a configuration that is too large. Terraform plans again when all values are known, before the apply changes anything.
pub(super) fn check<M: Model>(planned: &M) -> Option<Diagnostic> {
    let applied = applied(planned);
    let size = format!("{:#}", json!({ "applied": applied })).len() as u64 + RESERVE;
    if size <= LIMIT {
        return None;
    }
    let (largest, _) = applied.iter().max_by_key(|(_, value)| format!("{value:#}").len())?;
    let detail = format!(
        "Hosts store the configuration in a record of at most {}, and this one needs {}. Its largest attribute is `{largest}`.",
        Size(LIMIT),
        Size(size)
    );
    let hint =
        if largest == "nodes" { "Split the nodes into several pools." } else { "Shorten it." };
    let error = Diagnostic::error("The configuration is too large", detail);
    Some(error.hint(hint).at(Path::root(largest)))
}
