//! Variables of a process that are write-only: `environment_wo`, with `environment_wo_version` to send them again.

use std::collections::BTreeMap;
use std::fmt::Display;

use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use formats::service::Secrets;

/// Both attributes. A plan and a state have only the version.
pub(super) struct WriteOnly<'a> {
    pub(super) values: &'a Value<BTreeMap<String, String>>,
    pub(super) version: &'a Value<i64>,
    /// The variables next to them.
    pub(super) plain: &'a BTreeMap<String, String>,
}

/// What they mean. `at` gives where an attribute is written, `check` what is wrong with variables.
pub(super) fn secrets<E: Display>(
    write_only: &WriteOnly<'_>,
    at: impl Fn(&str) -> Path,
    check: impl Fn(BTreeMap<String, String>) -> Vec<(String, E)>,
    errors: &mut Diagnostics,
) -> Secrets {
    let WriteOnly { values, version, plain } = write_only;
    let values = values.known().cloned().unwrap_or_default();
    let number = version.known().copied().unwrap_or_default();
    if number < 1 && (version.is_known() || !values.is_empty() && version.is_null()) {
        let detail = "It has to be 1 or more when `environment_wo` is set.";
        let error = Diagnostic::error("Invalid `environment_wo_version`", detail);
        let hint = "Set it to 1, and raise it whenever there are new values.";
        errors.push(error.at(at("environment_wo_version")).hint(hint));
    }
    let wrong = |name: &str, detail: String| {
        Diagnostic::error("Invalid `environment_wo`", detail).at(at("environment_wo").key(name))
    };
    for (name, error) in check(values.clone()) {
        errors.push(wrong(&name, format!("{error}.")));
    }
    for name in values.keys().filter(|it| plain.contains_key(*it)) {
        errors.push(wrong(name, format!("{name} is in `environment` too; remove one of them.")));
    }
    Secrets { version: number, values }
}
