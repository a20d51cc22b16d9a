//! Write-only environment variables of a service: `environment_wo`, and `environment_wo_version`, which triggers sending them again.

use std::collections::BTreeMap;
use std::fmt::Display;

use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::path::Path;
use tfplugin::value::Value;

use formats::service::Secrets;

/// The attributes `environment_wo` and `environment_wo_version`. Plans and states contain only the version.
pub(crate) struct WriteOnly<'a> {
    pub(crate) values: &'a Value<BTreeMap<String, String>>,
    pub(crate) version: &'a Value<i64>,
    /// The variables of the ordinary attribute `environment`.
    pub(crate) plain: &'a BTreeMap<String, String>,
}

/// Returns the write-only variables, and adds their validation errors to `errors`. `at` returns the path of an attribute. `check`
/// returns the invalid variables, each with the reason.
pub(crate) fn secrets<E: Display>(
    write_only: &WriteOnly<'_>,
    at: impl Fn(&str) -> Path,
    check: impl Fn(BTreeMap<String, String>) -> Vec<(String, E)>,
    errors: &mut Diagnostics,
) -> Secrets {
    let WriteOnly { values, version, plain } = write_only;
    let values = values.known().cloned().unwrap_or_default();
    let number = version.known().copied().unwrap_or_default();
    if number < 1 && (version.is_known() || !values.is_empty() && version.is_null()) {
        let detail = "`environment_wo_version` must be 1 or more when `environment_wo` is set.";
        let error = Diagnostic::error("Invalid `environment_wo_version`", detail);
        let hint = "Set it to 1, and increase it whenever the values of `environment_wo` change.";
        errors.push(error.at(at("environment_wo_version")).hint(hint));
    }
    let wrong = |name: &str, detail: String| {
        Diagnostic::error("Invalid `environment_wo`", detail).at(at("environment_wo").key(name))
    };
    for (name, error) in check(values.clone()) {
        errors.push(wrong(&name, format!("{error}.")));
    }
    for name in values.keys().filter(|it| plain.contains_key(*it)) {
        errors.push(wrong(
            name,
            format!(
                "{name} is also set in `environment`. Remove it from one of the two attributes."
            ),
        ));
    }
    Secrets { version: number, values }
}
