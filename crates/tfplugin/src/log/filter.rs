//! The filter that selects the events to log. It does no I/O.

use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata};

use crate::serve::About;

/// The name of this crate, whose events are filtered like the provider's own.
const LIBRARY: &str = env!("CARGO_CRATE_NAME");

/// The log level for the provider's events. Other crates log only warnings and errors, because the HTTP/2 library traces very verbosely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) level: LevelFilter,
    /// The crates of the provider.
    pub(super) crates: &'static [&'static str],
}

impl Filter {
    /// Reads the level from the most specific environment variable that is set and not empty.
    pub(super) fn new(about: &About, environment: impl Fn(&str) -> Option<String>) -> Self {
        let own = format!("TF_LOG_PROVIDER_{}", about.name.to_uppercase().replace('-', "_"));
        let level = [own.as_str(), "TF_LOG_PROVIDER", "TF_LOG"]
            .into_iter()
            .find_map(|variable| environment(variable).filter(|it| !it.is_empty()))
            .map_or(LevelFilter::OFF, |it| level(&it));
        Self { level, crates: about.crates }
    }

    pub(super) fn wants(self, metadata: &Metadata<'_>) -> bool {
        self.passes(*metadata.level(), metadata.target())
    }

    fn passes(self, level: Level, target: &str) -> bool {
        level <= self.level && (self.is_ours(target) || level <= Level::WARN)
    }

    /// Returns true if `target` is this library, one of the provider's crates, or a module in one of them.
    pub(super) fn is_ours(self, target: &str) -> bool {
        let name = target.split("::").next().unwrap_or(target);
        name == LIBRARY || self.crates.contains(&name)
    }
}

/// Parses a log level. `JSON` means trace. So does an unrecognised value, as in Terraform, which warns and then logs everything.
fn level(text: &str) -> LevelFilter {
    match text.to_uppercase().as_str() {
        "OFF" => LevelFilter::OFF,
        "ERROR" => LevelFilter::ERROR,
        "WARN" => LevelFilter::WARN,
        "INFO" => LevelFilter::INFO,
        "DEBUG" => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABOUT: About = About {
        address: "example.com/terraform-ha/my-ha",
        name: "my-ha",
        version: "1.2.3",
        crates: &["terraform_provider_ha"],
    };

    #[track_caller]
    fn check(variables: &[(&str, &str)], level: LevelFilter) {
        let read = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        assert_eq!(Filter::new(&ABOUT, read).level, level, "{variables:?}");
    }

    #[test]
    fn prefers_specific_variable() {
        check(&[], LevelFilter::OFF);
        check(&[("TF_LOG", "")], LevelFilter::OFF);
        check(&[("TF_LOG", "info")], LevelFilter::INFO);
        check(&[("TF_LOG", "JSON")], LevelFilter::TRACE);
        check(&[("TF_LOG", "loud")], LevelFilter::TRACE);
        check(&[("TF_LOG", "trace"), ("TF_LOG_PROVIDER", "off")], LevelFilter::OFF);
        check(&[("TF_LOG", "trace"), ("TF_LOG_PROVIDER", "")], LevelFilter::TRACE);
        check(
            &[("TF_LOG_PROVIDER", "warn"), ("TF_LOG_PROVIDER_MY_HA", "Debug")],
            LevelFilter::DEBUG,
        );
        check(&[("TF_LOG_PROVIDER_OTHER", "debug")], LevelFilter::OFF);
    }

    #[test]
    fn keeps_only_warnings_of_libraries() {
        let filter = Filter { level: LevelFilter::TRACE, crates: ABOUT.crates };
        assert!(filter.passes(Level::TRACE, "tfplugin::serve"));
        assert!(filter.passes(Level::TRACE, "terraform_provider_ha::engine"));
        assert!(!filter.passes(Level::INFO, "terraform_provider_hard"));
        assert!(filter.passes(Level::WARN, "h2"));
        assert!(!filter.passes(Level::INFO, "h2::codec"));
        assert!(!Filter { level: LevelFilter::ERROR, ..filter }.passes(Level::WARN, "h2"));
    }
}
