//! The top-level settings of containerd in a user's `config`. That text continues the table of the CRI plugin, which ignores them.

use std::collections::BTreeMap;

/// The keys and tables at the top of containerd's configuration (`Config` in `cmd/containerd/server/config`).
pub(super) const KEYS: [&str; 18] = [
    "cgroup",
    "debug",
    "disabled_plugins",
    "grpc",
    "imports",
    "metrics",
    "oom_score",
    "plugin_dir",
    "plugins",
    "proxy_plugins",
    "required_plugins",
    "root",
    "state",
    "stream_processors",
    "temp",
    "timeouts",
    "ttrpc",
    "version",
];

/// Returns the top-level keys before the first table of `config`, each with its value without spaces and comments. `version = 2` is left
/// out, because the pool sets the same.
pub fn top_level_keys(config: &str) -> BTreeMap<String, String> {
    let lines = config.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    let mut settings: Vec<(String, String)> = Vec::new();
    for line in lines.take_while(|line| !line.starts_with('[')) {
        let line: String = line.split_whitespace().collect();
        if let Some((key, value)) = line.split_once('=') {
            settings.push((key.to_owned(), value.to_owned()));
        } else if let Some((_, value)) = settings.last_mut() {
            value.push_str(&line);
        }
    }
    let is_ignored = |(key, value): &(String, String)| {
        let first = key.split('.').next().unwrap_or_default().trim_matches(['"', '\'']);
        KEYS.contains(&first) && (first, value.as_str()) != ("version", "2")
    };
    settings.into_iter().filter(is_ignored).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_keys_before_first_table() {
        let check = |config: &str, expected: &str| {
            let found = top_level_keys(config).into_iter().map(|it| format!("{}={}", it.0, it.1));
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{config}");
        };
        check("enable_cdi = true\n  root = '/data' # a disk", "root='/data'");
        check("\"state\"='/s'\ndebug.level = 'warn'", "\"state\"='/s' debug.level='warn'");
        check("imports = [\n  'a',\n]\nversion = 3", "imports=['a',] version=3");
        check("version = 2\n# root = '/data'\nroot_dir = '/x'\n[plugins.a]\nroot = '/x'", "");
    }
}
