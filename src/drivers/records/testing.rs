//! Records for tests.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::engine::record::Record;

/// Returns a complete record of a resource with the name `prod`.
pub(crate) fn record(kind: &str, revision: u64, applied: &Json) -> Record {
    Record {
        kind: kind.to_owned(),
        name: "prod".to_owned(),
        id: format!("id-of-{kind}"),
        complete: true,
        applied: applied.as_object().unwrap().clone(),
        consumers: BTreeSet::new(),
        revision,
    }
}
